"""The conformance tables, and the manual's list of untested statements, match these tests."""

import re

import pytest

import table

pytestmark = pytest.mark.parametrize("standard", table.STANDARDS.values(), ids=list(table.STANDARDS))


def test_every_statement_has_a_test_or_a_reason(standard):
    assert list(table.problems(standard, table.tests(standard))) == []


def test_the_page_has_the_table_of_these_tests(standard):
    """Else run `table.py`."""
    assert table.split(standard.page.read_text())[1] == table.block(standard, table.tests(standard))


def test_the_manual_lists_the_untested_statements(standard: table.Standard) -> None:
    page = (table.HERE.parents[1] / "node/docs/reference/conformance.md").read_text()
    header, _, *rows = (line.split("|") for line in page.split("## Untested statements")[1].splitlines() if line.startswith("|"))
    (column,) = (header.index(f" MQTT {version} ") for version, other in table.STANDARDS.items() if other is standard)
    assert sorted(number for row in rows for number in re.findall(r"[\d.]+-\d+", row[column])) == sorted(standard.untested)
