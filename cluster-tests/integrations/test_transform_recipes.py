"""The manual's recipes for transforms, as they are written."""

import contextlib
import json
import re
from collections.abc import Iterator

import pytest
from integration import Integration
from recipes import Page
from servers.postgres import USER, Postgres
from source import Broker

PAGE = Page("transform-recipes.md")


@pytest.fixture(scope="module")
def postgres() -> Iterator[Postgres]:
    with contextlib.closing(Postgres()) as server:
        server.start()
        yield server


def republished(broker: Broker, recipe: str, sent: dict[str, bytes], results: str, count: int) -> list[tuple[str, bytes]]:
    integration, subscriber, publisher = PAGE.follow(broker, recipe), broker.client(), broker.client()
    subscriber.subscribe(results)
    for topic, payload in sent.items():
        publisher.publish(topic, payload)
    assert integration.wait_drained().dead_letters == 0
    return [(message.topic, message.payload) for message in subscriber.receive(count)]


def stored(broker: Broker, postgres: Postgres, recipe: str, sql: str) -> Integration:
    (password,) = re.findall(r"--password (\S+)", PAGE.block(recipe, "sh"))
    postgres.sql(f"{sql}; ALTER USER {USER} PASSWORD '{password}'")
    return PAGE.follow(broker, recipe, f"127.0.0.1:{postgres.port}")


def test_every_recipe_has_a_test() -> None:
    assert PAGE.with_commands() == ["Alert", "Renamed topic", "Split array", "Binary payload", "Typed columns", "TimescaleDB"]


def test_alert(broker: Broker) -> None:
    sent = {"sensors/text": b'{"temp": "12"}', "sensors/cellar": b'{"temp": 30}', "sensors/attic": b'{"temp": 31.5}'}
    assert republished(broker, "Alert", sent, "alerts/#", 1) == [("alerts/attic", b'{"temp": 31.5}')]


def test_renamed_topic(broker: Broker) -> None:
    assert republished(broker, "Renamed topic", {"legacy/hall/door": b"\xff"}, "home/#", 1) == [("home/hall/door", b"\xff")]


def test_split_array(broker: Broker) -> None:
    found = republished(broker, "Split array", {"batches/hall": b'[{"temp": 20}, {"temp": 21}]'}, "readings/#", 2)
    assert found == [("readings/hall", b'{"temp":20}'), ("readings/hall", b'{"temp":21}')]


def test_binary_payload(broker: Broker) -> None:
    sent = {"frames/warm": b"\x07\xe8\x37", "frames/cold": b"\xfd\xee\x80", "frames/digits": b"007"}
    assert [json.loads(payload) for _, payload in republished(broker, "Binary payload", sent, "readings/#", 3)] == [
        {"temp": 20.24, "humidity": 55}, {"temp": -5.3, "humidity": 128}, {"temp": 123.36, "humidity": 55},
    ]


def test_typed_columns(broker: Broker, postgres: Postgres) -> None:
    integration = stored(broker, postgres, "Typed columns", PAGE.block("Typed columns", "sql"))
    broker.publish("sensors/attic", [b'{"temp": 31.5}', b'{"temp": 35, "unit": "\xb0C"}'])
    broker.publish("sensors/burst", [b'{"temp": %d}' % number for number in range(200)])
    assert integration.wait_drained().delivered == 202
    rows = postgres.sql("SELECT sensor, temp, abs(extract(epoch FROM now() - time)) < 600 FROM readings ORDER BY 1, 2")
    assert rows == [["attic", "31.5", "t"], ["attic", "35", "t"], *(["burst", str(number), "t"] for number in range(200))]


def test_timescaledb(broker: Broker, postgres: Postgres) -> None:
    """A partitioned table stands in for the hypertable."""
    partition = " PARTITION BY RANGE (time); CREATE TABLE all_samples PARTITION OF samples DEFAULT;"
    sql, replaced = re.subn(r";\nSELECT create_hypertable.*;", partition, PAGE.block("TimescaleDB", "sql"))
    integration = stored(broker, postgres, "TimescaleDB", sql)
    readings = [{"sensor": f"s{number % 7}", "ts": 1_767_225_600 + number, "temp": number + 0.25} for number in range(5_000)]
    broker.publish("gateways/north", [json.dumps(readings, separators=(",", ":"))])
    assert replaced == 1 and integration.wait_drained().delivered == 1
    rows = postgres.sql("SELECT sensor, extract(epoch FROM time)::bigint, temp FROM samples ORDER BY time")
    assert rows == [[str(value) for value in reading.values()] for reading in readings]

    times = [1_800_000_000.25, 1_800_000_000_500, "2027-01-15T08:00:00.75Z", 1_800_000_000_875_001]
    broker.publish("gateways/north", [json.dumps([{"sensor": "fine", "ts": one, "temp": 0} for one in times])])
    assert integration.wait_drained().delivered == 2
    rows = postgres.sql("SELECT extract(epoch FROM time) - 1800000000 FROM samples WHERE sensor = 'fine' ORDER BY time")
    assert [float(fraction) for (fraction,) in rows] == [0.25, 0.5, 0.75, 0.875001]
