"""Writes the table "statement, test" into the `conformance.md` of each MQTT version, from the docstrings of the tests.

    python cluster-tests/mqtt/table.py            writes it
    python cluster-tests/mqtt/table.py --check    says whether it is as it should be
"""

import ast
import pathlib
import re
import sys
from typing import NamedTuple

import statements
import statements5

HERE = pathlib.Path(__file__).resolve().parent
BEGIN, END = "<!-- written by cluster-tests/mqtt/table.py: begin -->\n", "<!-- end -->\n"


class Standard(NamedTuple):
    folder: pathlib.Path
    page: pathlib.Path
    statements: dict
    untested: dict


STANDARDS = {
    "3.1.1": Standard(HERE, HERE / "conformance.md", statements.STATEMENTS, statements.UNTESTED),
    "5": Standard(HERE / "v5", HERE / "v5/conformance.md", statements5.STATEMENTS, statements5.UNTESTED),
}


def tests(standard):
    """Statement by statement, the tests that name it: file and function."""
    found = {}
    for path in sorted(standard.folder.glob("test_*.py")):
        for node in ast.parse(path.read_text()).body:
            if isinstance(node, ast.FunctionDef) and node.name.startswith("test_"):
                for number in re.findall(r"\[MQTT-([\d.]+-\d+)\]", ast.get_docstring(node) or ""):
                    found.setdefault(number, []).append((path.name, node.name))
    return found


def problems(standard, found):
    """What keeps the table from being whole."""
    for number in found:
        if number not in standard.statements:
            yield f"{found[number]}: the standard has no {number}"
    for number in standard.statements:
        if (number in found) == (number in standard.untested):
            yield f"{number} needs a test or a reason, and not both"


def block(standard, found):
    """The table. Beside each statement stand its tests, by file."""
    lines = ["| statement | what it says | tests |", "| --- | --- | --- |"]
    for number, words in standard.statements.items():
        files = {}
        for file, test in found.get(number, []):
            files.setdefault(file, []).append(f"`{test.removeprefix('test_')}`")
        shown = "; ".join(f"`{file}`: {', '.join(names)}" for file, names in files.items())
        lines.append(f"| {number} | {words} | {shown or 'none: ' + standard.untested[number]} |")
    return "\n".join(lines) + "\n"


def split(page):
    """The page before, within and after the block."""
    before, rest = page.split(BEGIN)
    within, after = rest.split(END)
    return before, within, after


def main():
    for standard in STANDARDS.values():
        found = tests(standard)
        wrong = list(problems(standard, found))
        if wrong:
            sys.exit("\n".join(wrong))
        before, within, after = split(standard.page.read_text())
        if "--check" not in sys.argv:
            standard.page.write_text(before + BEGIN + block(standard, found) + END + after)
        elif within != block(standard, found):
            sys.exit(f"{standard.page} is not as this would write it")


if __name__ == "__main__":
    main()
