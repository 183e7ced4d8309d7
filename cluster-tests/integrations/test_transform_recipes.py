"""The recipes of the manual's page on transforms, as they are written."""

import contextlib
import re
import shlex
import time
from pathlib import Path

from integration import WAIT, Integration
from servers.influxdb import InfluxDb
from servers.postgres import USER, Postgres
from source import Broker

from support.spaces import cli

PAGE = (Path(__file__).parents[2] / "node/docs/integrate/transforms.md").read_text()
RECIPES = dict(re.findall(r"^### (.*?)\n(.*?)(?=^##|\Z)", PAGE.partition("\n## Recipes\n")[2], re.DOTALL | re.MULTILINE))


def block(recipe: str, language: str) -> str:
    (text,) = re.findall(rf"^```{language}\n(.*?)^```", RECIPES[recipe], re.DOTALL | re.MULTILINE)
    return str(text)


def follow(broker: Broker, recipe: str, address: str = "") -> Integration:
    """Runs the recipe's command, with `address` in place of its example host."""
    command = re.sub(r"\w+\.example\.org(:\d+)?", address, block(recipe, "sh").replace("\\\n", " "))
    _, *words = shlex.split(command)
    broker.integrations.append(Integration(broker.cluster, cli(broker.cluster, *words, "--broker", broker.id)["id"]))
    return broker.integrations[-1]


def republished(broker: Broker, recipe: str, sent: dict[str, bytes], results: str, count: int) -> list[tuple[str, bytes]]:
    integration, subscriber, publisher = follow(broker, recipe), broker.client(), broker.client()
    subscriber.subscribe(results)
    for topic, payload in sent.items():
        publisher.publish(topic, payload)
    assert integration.wait_drained().dead_letters == 0
    return [(message.topic, message.payload) for message in subscriber.receive(count)]


def test_every_recipe_has_a_test() -> None:
    assert list(RECIPES) == ["Alert", "Renamed topic", "Split array", "InfluxDB", "Typed columns"]


def test_alert(broker: Broker) -> None:
    sent = {"sensors/text": b'{"temp": "12"}', "sensors/cellar": b'{"temp": 30}', "sensors/attic": b'{"temp": 31.5}'}
    assert republished(broker, "Alert", sent, "alerts/#", 1) == [("alerts/attic", b'{"temp": 31.5}')]


def test_renamed_topic(broker: Broker) -> None:
    assert republished(broker, "Renamed topic", {"legacy/hall/door": b"\xff"}, "home/#", 1) == [("home/hall/door", b"\xff")]


def test_split_array(broker: Broker) -> None:
    found = republished(broker, "Split array", {"batches/hall": b'[{"temp": 20}, {"temp": 21}]'}, "readings/#", 2)
    assert found == [("readings/hall", b'{"temp":20}'), ("readings/hall", b'{"temp":21}')]


def test_influxdb(broker: Broker) -> None:
    with contextlib.closing(InfluxDb()) as influxdb:
        influxdb.start()
        integration, before = follow(broker, "InfluxDB", influxdb.address), time.time()
        broker.publish("sensors/a b,c=d", [b'{"temp": 31.5, "is open": true, "note": "\\"x\\", y", "no": null, "list": [1]}'])
        integration.wait_error("database not found")
        influxdb.query("CREATE DATABASE telemetry")
        assert integration.wait_drained().delivered == 1
        assert broker.cluster.run("integration", "test", "influx", "--broker", broker.id)[0] == 0
        # The field has another type.
        broker.publish("sensors/other", [b'{"temp": "warm"}'])
        integration.wait_drained()
        assert ["field type conflict" in letter["error"] for letter in integration.dead_letters()] == [True]

        (point,) = influxdb.query("SELECT * FROM readings", "telemetry")
        assert before - WAIT < point.pop("time") / 1e9 < time.time() + WAIT
        assert point == {"topic": "sensors/a b,c=d", "temp": 31.5, "is open": True, "note": '"x", y'}


def test_typed_columns(broker: Broker) -> None:
    with contextlib.closing(Postgres()) as postgres:
        postgres.start()
        (password,) = re.findall(r"--password (\S+)", block("Typed columns", "sh"))
        postgres.sql(block("Typed columns", "sql"))
        postgres.sql(f"ALTER USER {USER} PASSWORD '{password}'")
        integration = follow(broker, "Typed columns", f"127.0.0.1:{postgres.port}")
        broker.publish("sensors/attic", [b'{"temp": 31.5}'])
        assert integration.wait_drained().delivered == 1
        rows = postgres.sql("SELECT sensor, temp, abs(extract(epoch FROM now() - time)) < 600 FROM readings")
        assert rows == [["attic", "31.5", "t"]]
