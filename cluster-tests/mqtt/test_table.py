"""The tables of the conformance pages in `node/docs` are those of these tests."""

import pytest

import table

pytestmark = pytest.mark.parametrize("standard", table.STANDARDS.values(), ids=list(table.STANDARDS))


def test_every_statement_has_a_test_or_a_reason(standard):
    assert list(table.problems(standard, table.tests(standard))) == []


def test_the_page_has_the_table_of_these_tests(standard):
    """Else run `table.py`."""
    assert table.split(standard.page.read_text())[1] == table.block(standard, table.tests(standard))
