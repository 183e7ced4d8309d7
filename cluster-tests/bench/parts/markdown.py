"""Markdown tables, and the marked blocks of a page that hold them."""

import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from .machine import Failed

BLOCK = re.compile(r"(<!--bench:([a-z-]+)-->\n).*?(<!--/bench-->)", re.DOTALL)


def fill(path: Path, texts: Mapping[str, str]) -> str:
    text = path.read_text()
    if sorted(found[2] for found in BLOCK.finditer(text)) != sorted(texts):
        raise Failed(f"{path} must have one block `<!--bench:NAME-->` to `<!--/bench-->` for each of: {' '.join(texts)}")
    return BLOCK.sub(lambda found: f"{found[1]}\n{texts[found[2]]}\n\n{found[3]}", text)


def table(heads: Sequence[str], rows: Iterable[Sequence[object]], labels: int = 1) -> str:
    """The columns after the first `labels` are right-aligned."""
    head, *body = ("| " + " | ".join(map(str, cells)) + " |" for cells in (heads, *rows))
    return "\n".join([head, "|" + "---|" * labels + "---:|" * (len(heads) - labels), *body])
