#!/usr/bin/env python3
"""Builds the manual as a book with search. Needs mdBook 0.5.

The book keeps the repository's layout and includes every file that a page links to, so no link is rewritten.
Its table of contents is generated from the manual's index, node/docs/README.md.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
FRONT_PAGE = Path("README.md")
INDEX = Path("node/docs/README.md")
CODE_BLOCK = re.compile(r"```.*?```", re.DOTALL)
# A link to a file: without a scheme, and not only an anchor.
LINK = re.compile(r"\]\(([^):#]+)(?:#[^)]*)?\)")
INDEX_ENTRY = re.compile(r"( *)- \[(.+?)\]\((.+?)\)")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", nargs="?", type=Path, default=ROOT / "target/book", help="default: target/book")
    output = parser.parse_args().directory.resolve() / "html"
    if not shutil.which("mdbook"):
        sys.exit("mdbook not found; install it with `cargo install --locked mdbook`")
    files = linked_files()
    with tempfile.TemporaryDirectory() as directory:
        source = Path(directory, "src")
        for file in files:
            (source / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / file, source / file)
        (source / "SUMMARY.md").write_text(summary(files), encoding="utf-8")
        for name in ["book.toml", "book.css"]:
            shutil.copy(HERE / name, directory)
        return subprocess.run(["mdbook", "build", "--dest-dir", output, directory], check=False).returncode


def linked_files() -> list[Path]:
    """The front page and all that can be reached from it, relative to the repository."""
    files = [FRONT_PAGE]
    for page in files:
        if page.suffix != ".md":
            continue
        for link in LINK.findall(CODE_BLOCK.sub("", read(page))):
            file = resolve(page, link)
            if not (ROOT / file).is_file():
                sys.exit(f"{page} links to {link}, which is not a file")
            if file not in files:
                files.append(file)
    return files


def summary(files: list[Path]) -> str:
    """A part for each section of the index, and a last one for the pages that it does not list."""
    lines = [f"[Introduction]({FRONT_PAGE})", f"[Contents]({INDEX})"]
    listed = {FRONT_PAGE, INDEX}
    for line in read(INDEX).splitlines():
        if line.startswith("## "):
            lines += ["", line.removeprefix("#"), ""]
        elif entry := INDEX_ENTRY.match(line):
            indent, title, link = entry.groups()
            page = resolve(INDEX, link)
            listed.add(page)
            lines.append(f"{indent}- [{title}]({page})")
    lines += ["", "# In the source tree", ""]
    for page in sorted(file for file in files if file.suffix == ".md" and file not in listed):
        title = read(page).partition("\n")[0].removeprefix("# ")
        lines.append(f"- [{title}]({page})")
    return "\n".join(lines) + "\n"


def read(page: Path) -> str:
    return (ROOT / page).read_text(encoding="utf-8")


def resolve(page: Path, link: str) -> Path:
    return Path(os.path.normpath(page.parent / link))


if __name__ == "__main__":
    sys.exit(main())
