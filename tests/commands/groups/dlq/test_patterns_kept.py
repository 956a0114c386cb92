"""The pattern of a dead letter is found once, however often it is asked for."""

import pytest

from felixresp.engine.groups.dlq.reasons import masked
from tests.support.replies import as_dict

COUNT = 120


def maskings():
    return sum(masked.cache_info()[:2])


@pytest.mark.parametrize("key", ["s", "copy"])
def test_counts_and_filters_mask_no_reason_again(driver, key):
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    for n in range(1, COUNT + 1):
        driver.script(f"XADD s {n}-0 f v\n XREADGROUP GROUP g c STREAMS s >")
        reason = b"No order %d" % n if n % 3 else b"Duplicate\nDETAIL: key %d" % n
        driver.run([*(b"XNACK s g FATAL IDS 1 %d-0 REASON" % n).split(), reason])
    driver.script("COPY s copy\n XDLQ REASONS copy g BYPATTERN")
    before = maskings()

    rows = map(as_dict, driver.show(f"XDLQ REASONS {key} g BYPATTERN"))
    chosen = driver.show(f"XDLQ DISCARD {key} g ALL PATTERN Duplicate DRYRUN")

    assert [(row["pattern"], row["count"], row["varies"]) for row in rows] == [
        ("No order *", 80, 1),
        ("Duplicate", 40, 0),
    ]
    assert chosen == 40
    assert maskings() - before < COUNT // 4  # Those of the sample.
