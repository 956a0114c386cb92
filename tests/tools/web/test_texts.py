"""Values of fields stay what they are, and a page shows no more than it can."""

from __future__ import annotations

from felixresp.tools.web.widgets.field_values import read_value


def test_numbers_and_names_stay_as_they_were_written() -> None:
    found = read_value(b'{"price": 1.10, "price": 1E400}')

    assert found.text == '{\n  "price": 1.10,\n  "price": 1E400\n}'
    assert found.kind == "JSON, 31 bytes"


def test_what_is_no_text_is_shown_in_hex() -> None:
    found = read_value(b"\x89PNG" + bytes(2044))

    assert found.text.startswith("89 50 4e 47 00")
    assert found.text.endswith(" …")
    assert found.kind == "not text, 2,048 bytes"


def test_a_long_value_is_cut_between_characters() -> None:
    found = read_value(b"x" + "ä".encode() * 100_000)

    assert found.text == "x" + "ä" * 32_767
    assert found.kind == "the first 65,536 of 200,001 bytes"


def test_json_that_is_too_deep_is_shown_as_it_is() -> None:
    deep = b"[" * 50_000

    assert read_value(deep).text == deep.decode()
