"""`python -m tests.released.record VERSION` writes the folder of a release.

`__main__.py` unpacks the release's commit, and runs `folder.py` there. So for that
module and its children, `felixresp` is the release, and `tests` is the checkout's.

If a release stores something new, write it in `contents.py` and read it in `state.py`.
A new kind of job goes into `shop.py`, `unfinished.py` and `test_unfinished.py`, and a
new tool or route into `interface.py`.
"""
