"""Build the compiled core: the modules in felixresp/compiled.txt, compiled by mypyc.

Their source remains the Python that is read, tested and debugged, and runs as it is
without the core. FELIX_CORE=python skips compilation; FELIX_CORE=compiled fails if it
is impossible. This package is not installed. A build runs in the checkout's root:

1. pip asks backend.py what the build needs: mypy, unless there is nothing to compile.
2. setuptools runs commands.py, which calls install.py.
3. Unless cache.py has the libraries, compiler.py makes them: generate.py writes the C,
   and the commands of toolchain.py compile it, as many at once as machine.py allows.
4. install.py puts all libraries into the package, or else one of reasons.py.

publish.py publishes a release: release_files.py builds and checks its files, and
index_page.py writes its description.
"""
