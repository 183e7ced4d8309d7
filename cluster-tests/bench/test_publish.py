"""The manual shows what results.json holds, and a run stores and resumes only comparable rows. Nothing is measured here."""

from pathlib import Path
from typing import Any

import pytest

from bench.parts import markdown, page, publish, record
from bench.parts.bench import Bench, Result
from bench.parts.load import ONCE
from bench.parts.machine import Failed

NOW = {"date": "2099-01-01", "mainstay": "9.0.0", "sha256": "b", "mosquitto": "2.1.2", "flashmq": "1.26.2"}


def result(**runs: list[dict[str, Any]]) -> Result:
    cells = {name: {"lost": 0, "discarded": 0, "results": results} for name, results in runs.items()}
    return Result("q0", "", 1.0, None, data={"cells": cells})


def test_page_charts_and_readme_match_the_stored_run() -> None:
    assert record.FILE.exists(), "run cluster-tests/bench/run --publish"
    run = record.load(record.FILE)
    assert publish.missing(run) == []
    stale = [path.name for path, text in page.files(run).items() if not path.exists() or path.read_text() != text]
    assert stale == [], "run cluster-tests/bench/run --render"


@pytest.mark.parametrize(("values", "text"), [
    ([0.5, 0.437, 0.401], "0.44 (0.40–0.50)"),
    ([9.96, 99.7, 128_400], "100 (10–128,000)"),
    ([83.1, 83.2], "83"),
])
def test_a_figure_is_its_median_and_range(values: list[float], text: str) -> None:
    run: record.Record = {"setup": {}, "runs": {}, "results": {"q0": {"Mainstay": {"cost": values}}}}
    assert str(record.figure(run, "q0", "Mainstay", "cost")) == text


def test_a_row_is_stored_only_if_every_broker_has_a_round() -> None:
    ours = [{"dlv_per_s": 1}, {"dlv_per_s": 2}]
    assert publish.stored([result(Mainstay=ours)]) == {"q0": {"Mainstay": {"lost": 0, "discarded": 0, "dlv_per_s": [1, 2]}}}
    assert publish.stored([result(Mainstay=ours, mosquitto=[])]) == {}


def test_no_published_figure_is_from_an_outdated_mosquitto() -> None:
    run = record.load(record.FILE)
    versions = {run["runs"][record.row_of(name)].get("mosquitto", "0")
                for name, cells in run["results"].items() if "mosquitto" in cells}
    assert [version for version in versions if not publish.is_current_mosquitto(version)] == []


@pytest.mark.parametrize(("output", "error"), [
    ("mosquitto version 2.0.22", "is Mosquitto 2.0.22, but --publish needs 2.1 or later"),
    ("FlashMQ Version 1.26.2", "expected a version of mosquitto"),
])
def test_another_program_or_an_outdated_one_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, output: str, error: str
) -> None:
    for name, text in {"mosquitto": output, "flashmq": "FlashMQ Version 1.26.2", "nats-server": "nats-server: v2.15.3"}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\necho '{text}'\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(Failed, match=error):
        publish.peer_versions(tmp_path / "mosquitto", tmp_path / "flashmq")


class Publisher:
    """Runs `publish` on a copy of the published results, in which a row's measurement returns its published rounds."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.before = record.load(record.FILE)
        self.machine, self.now = self.before["setup"], NOW
        monkeypatch.setattr(record, "FILE", directory / "results.json")
        monkeypatch.setattr(publish, "PROGRESS", directory / "progress.json")
        monkeypatch.setattr(publish, "setup", lambda _: self.machine)
        monkeypatch.setattr(publish, "this_run", lambda *_: self.now)
        monkeypatch.setattr(publish, "stored", lambda results: results[0].data)
        monkeypatch.setattr(page, "write", page.files)
        record.save(record.FILE, self.before)

    def run(self, *named: str, failing: str = "") -> list[str]:
        """Returns the rows that it measured."""
        measured = []

        def measure(_: Bench, row: str) -> list[Result]:
            measured.append(row)
            return [Result(row, "", 1, None, data={} if row == failing else publish.only(self.before, [row])["results"])]

        publish.publish(Bench({}, 1, 1, ONCE), {}, measure, {}, named)
        return measured

    def new_rows(self) -> set[str]:
        return {row for row, run in record.load(record.FILE)["runs"].items() if run["sha256"] == self.now["sha256"]}


@pytest.fixture
def publisher(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Publisher:
    return Publisher(tmp_path, monkeypatch)


def test_named_rows_replace_only_themselves_and_the_page_names_their_run(publisher: Publisher) -> None:
    assert publisher.run("q0", "stream") == ["q0", "stream"]
    assert publisher.run("q0") == ["q0"]
    assert publisher.new_rows() == {"q0", "stream"}
    run = record.load(record.FILE)
    blocks, new = page.blocks(run), f"run {len(page.runs(run))} (Mainstay 9.0.0)"
    assert blocks["stream"].endswith(f"From {new}.")
    assert blocks["cpu"].endswith(f"; {new} for `q0`.")
    assert "From run" in blocks["stored"]
    assert new not in blocks["stored"]


def test_a_run_resumes_on_another_day_but_not_with_another_binary(publisher: Publisher) -> None:
    with pytest.raises(Failed, match="not measured: storm;"):
        publisher.run(failing="storm")
    assert publisher.new_rows() == set(publish.ROWS) - {"storm"}
    publisher.now = NOW | {"date": "2099-01-02"}
    assert publisher.run() == ["storm"]
    publisher.now = NOW | {"sha256": "c"}
    assert publisher.run() == publish.ROWS


def test_another_machine_replaces_all_rows_or_none(publisher: Publisher) -> None:
    publisher.machine = publisher.machine | {"cores": 1_000}
    with pytest.raises(Failed, match="publish all rows"):
        publisher.run("q0")
    with pytest.raises(Failed, match="not measured"):
        publisher.run(failing="storm")
    assert record.load(record.FILE) == publisher.before
    publisher.run()
    assert publisher.new_rows() == set(publish.ROWS)


def test_the_readme_shows_the_best_peer_and_no_line_without_one() -> None:
    run = record.load(record.FILE)
    costs = {"Mainstay": 3, "mosquitto": 9, "flashmq": 2}
    run["results"]["q1"] = {broker: {page.CPU: [cost]} for broker, cost in costs.items()}
    run["results"]["rate"] = {"Mainstay": {page.CPU: [3]}}
    rates = zip(page.CLUSTERED, (900, 200, 100), strict=True)
    run["results"]["nats in bulk"] = {broker: {page.RATE: [rate]} for broker, rate in rates}
    text = page.headline(run)
    assert "| 3.0 µs | FlashMQ: 2.0 µs |" in text
    assert "| 900/s | NATS: 200/s |" in text
    assert "10,000/s" not in text


def test_only_losses_of_mainstay_are_published_as_such() -> None:
    run: record.Record = {"setup": {}, "runs": {}, "results": {"q0": {"Mainstay": {"lost": 2}, "mosquitto": {"lost": 5}}}}
    assert page.losses(run) == "**Mainstay lost 2 messages or connects.**"


def test_a_page_without_its_markers_is_an_error(tmp_path: Path) -> None:
    file = tmp_path / "page.md"
    file.write_text("before\n<!--bench:a-->\nold\n<!--/bench-->\nafter\n")
    assert markdown.fill(file, {"a": "new"}) == "before\n<!--bench:a-->\n\nnew\n\n<!--/bench-->\nafter\n"
    with pytest.raises(Failed, match="each of: a b"):
        markdown.fill(file, {"a": "", "b": ""})
