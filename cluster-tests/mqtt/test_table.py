"""The table in `node/docs/conformance.md` is that of these tests."""

import table


def test_every_statement_has_a_test_or_a_reason():
    assert list(table.problems(table.tests())) == []


def test_the_page_has_the_table_of_these_tests():
    """Else run `table.py`."""
    assert table.split(table.PAGE.read_text())[1] == table.block(table.tests())
