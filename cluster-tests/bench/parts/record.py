"""The published results: the machine, the run that measured each row, and the value of each figure in each round."""

import dataclasses
import json
import math
import re
import statistics
from pathlib import Path
from typing import Any, TypedDict

FILE = Path(__file__).resolve().parents[1] / "results.json"


class Record(TypedDict):
    # The machine, and the number and length of the rounds.
    setup: dict[str, Any]
    # By row: the date, the build of Mainstay and the versions of the peers.
    runs: dict[str, dict[str, str]]
    # By result and broker: the counts `lost` and `discarded`, and for each figure a list with one value per round.
    results: dict[str, dict[str, dict[str, Any]]]


@dataclasses.dataclass(frozen=True)
class Figure:
    median: float
    low: float
    high: float

    def __str__(self) -> str:
        median, low, high = map(number, (self.median, self.low, self.high))
        return median if low == high else f"{median} ({low}–{high})"


def number(value: float) -> str:
    """Two significant digits, or three from 100 on: the noise of a run exceeds any further digit."""
    if value == 0:
        return "0"
    rounded = float(f"{value:.3g}" if abs(value) >= 100 else f"{value:.2g}")
    return f"{rounded:,.{max(0, 1 - math.floor(math.log10(abs(rounded))))}f}"


def row_of(result: str) -> str:
    """A row can have several results, such as `nats in bulk`."""
    return result.split()[0]


def has(record: Record, result: str, broker: str, key: str) -> bool:
    return key in record["results"][result].get(broker, {})


def figure(record: Record, result: str, broker: str, key: str, unit: float = 1) -> Figure:
    values = [value / unit for value in record["results"][result][broker][key]]
    return Figure(statistics.median(values), min(values), max(values))


def ratio(record: Record, result: str, over: str, under: str, key: str) -> Figure:
    """The median and range of the rounds' own ratios, which cancels slow drift of the machine."""
    cells = record["results"][result]
    each = [a / b for a, b in zip(cells[over][key], cells[under][key], strict=False)]
    return Figure(statistics.median(each), min(each), max(each))


def load(file: Path) -> Record:
    record: Record = json.loads(file.read_text())
    return record


def save(file: Path, record: Record) -> None:
    """Replaces the file atomically, so that an interrupted run can resume from it."""
    text = re.sub(r"\[[^][]*\]", lambda values: json.dumps(json.loads(values[0])), json.dumps(record, indent=1))
    file.parent.mkdir(parents=True, exist_ok=True)
    temporary = file.with_suffix(".tmp")
    temporary.write_text(text + "\n")
    temporary.replace(file)
