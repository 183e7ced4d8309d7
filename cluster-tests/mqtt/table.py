"""Writes the table "statement, test" into `node/docs/conformance.md`, from the docstrings of the tests.

    python cluster-tests/mqtt/table.py            writes it
    python cluster-tests/mqtt/table.py --check    says whether it is as it should be
"""

import ast
import pathlib
import re
import sys

from statements import STATEMENTS, UNTESTED

HERE = pathlib.Path(__file__).resolve().parent
PAGE = HERE.parent.parent / "node" / "docs" / "conformance.md"
BEGIN, END = "<!-- written by cluster-tests/mqtt/table.py: begin -->\n", "<!-- end -->\n"


def tests():
    """Statement by statement, the tests that name it: file and function."""
    found = {}
    for path in sorted(HERE.glob("test_*.py")):
        for node in ast.parse(path.read_text()).body:
            if isinstance(node, ast.FunctionDef) and node.name.startswith("test_"):
                for number in re.findall(r"\[MQTT-([\d.]+-\d+)\]", ast.get_docstring(node) or ""):
                    found.setdefault(number, []).append((path.name, node.name))
    return found


def problems(found):
    """What keeps the table from being whole."""
    for number in found:
        if number not in STATEMENTS:
            yield f"{found[number]}: the standard has no {number}"
    for number in STATEMENTS:
        if (number in found) == (number in UNTESTED):
            yield f"{number} needs a test or a reason, and not both"


def block(found):
    """The table. Beside each statement stand its tests, by file."""
    lines = ["| statement | what it says | tests |", "| --- | --- | --- |"]
    for number, words in STATEMENTS.items():
        files = {}
        for file, test in found.get(number, []):
            files.setdefault(file, []).append(f"`{test.removeprefix('test_')}`")
        shown = "; ".join(f"`{file}`: {', '.join(names)}" for file, names in files.items())
        lines.append(f"| {number} | {words} | {shown or 'none: ' + UNTESTED[number]} |")
    return "\n".join(lines) + "\n"


def split(page):
    """The page before, within and after the block."""
    before, rest = page.split(BEGIN)
    within, after = rest.split(END)
    return before, within, after


def main():
    found = tests()
    wrong = list(problems(found))
    if wrong:
        sys.exit("\n".join(wrong))
    before, within, after = split(PAGE.read_text())
    if "--check" in sys.argv:
        sys.exit(within != block(found) and f"{PAGE} is not as this would write it")
    PAGE.write_text(before + BEGIN + block(found) + END + after)


if __name__ == "__main__":
    main()
