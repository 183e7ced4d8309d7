"""With the manual's commands, a real InfluxDB stores every reading with its value, or the message becomes a dead letter."""

import base64
import contextlib
import json
import os
import random
import time
from collections.abc import Iterator

import pytest
from integration import WAIT
from recipes import Page
from servers.influxdb import InfluxDb
from source import Broker, new_api
from transforms import create

from support.cluster import LONG

PAGE = Page("influxdb.md")
UNTYPED = '.payload = influx_line("readings"; {topic}; .payload; .timestamp_ns; {typed_keys: false})'
# By topic: a payload in the shape of that firmware, and its fields.
DEVICES = {
    "tasmota": ({"Time": "2026-01-01T10:00:00", "ENERGY": {"Total": 3.185, "Power": 61, "Current": [0.27, 0]}, "POWER": "ON"},
                {"Time_str": "2026-01-01T10:00:00", "ENERGY_Total": 3.185, "ENERGY_Power": 61, "ENERGY_Current_0": 0.27,
                 "ENERGY_Current_1": 0, "POWER_str": "ON"}),
    "tasmota/LWT": (b"Online", {"value_str": "Online"}),
    "esphome/status": (b"online", {"value_str": "online"}),
    "esphome/temp/state": (b"21.5", {"value": 21.5}),
    "esphome/failed/state": (b"nan", {"value_str": "nan"}),
    "esphome/debug": (b"\x1b[0;36m[D][sensor]: two\nlines", {"value_str": "\x1b[0;36m[D][sensor]: two\\nlines"}),
    "esphome/light/state": ({"state": "ON", "color": {"r": 255}}, {"state_str": "ON", "color_r": 255}),
    "shelly": ({"src": "plug-1", "params": {"ts": 1767225600.25, "switch:0": {"output": True, "aenergy": {"by_minute": [1.5]}}}},
               {"src_str": "plug-1", "params_ts": 1767225600.25, "params_switch:0_output_bool": True,
                "params_switch:0_aenergy_by_minute_0": 1.5}),
    "zigbee": ({"battery": 97, "action": None, "state": True, "update": {"state": "idle"}, "time": 5, "topic": 1},
               {"battery": 97, "state_bool": True, "update_state_str": "idle", "time_": 5, "topic_": 1}),
    "zigbee/other": ({"battery": "unavailable", "state": 2, "battery_str": 3, "state_bool": "x"},
                     {"battery_str": "unavailable", "state": 2, "battery_str_num": 3, "state_bool_str": "x"}),
    "owntracks": ({"_type": "location", "_id": 7, "lat": 52.5, "tst": 1767225600, "inregions": ["home"], "eui": 1},
                  {"field_type_str": "location", "field_id": 7, "lat": 52.5, "tst": 1767225600, "inregions_0_str": "home",
                   "eui": 1}),
    "things": ({"uplink_message": {"decoded_payload": {"temp": -5.3}, "rx_metadata": [{"rssi": -91}]}, "eui": 2**63 - 25},
               {"uplink_message_decoded_payload_temp": -5.3, "uplink_message_rx_metadata_0_rssi": -91, "eui_int": 2**63 - 25}),
    "a b,c=d": ({"is open": True, "note": '"x", y\\'}, {"is open_bool": True, "note_str": '"x", y\\'}),
    "bare": (b"true", {"value_bool": True}),
}


@pytest.fixture(scope="module")
def server() -> Iterator[InfluxDb]:
    with contextlib.closing(InfluxDb()) as server:
        server.start()
        yield server


@pytest.fixture
def influxdb(server):
    server.query("DROP DATABASE telemetry")
    server.query("CREATE DATABASE telemetry")
    return server


def points(influxdb, measurement):
    found = influxdb.query(f"SELECT * FROM {measurement}", "telemetry")
    return [{name: value for name, value in point.items() if value is not None} for point in found]


def passes_test(integration):
    return new_api(integration.cluster).good("POST", f"{integration.path}:test", {}).get("delivered", False)


def test_every_recipe_has_a_test():
    assert PAGE.with_commands() == ["InfluxDB", "A gateway's batch", "Lines from Telegraf"]


@pytest.mark.parametrize("order", ["as listed", "reversed", 1, 2])
def test_the_readings_of_common_firmware_are_stored_in_any_order(broker: Broker, influxdb, order):
    integration, before = PAGE.follow(broker, "InfluxDB", influxdb.address), time.time()
    shuffled = random.Random(order).sample(list(DEVICES), len(DEVICES))
    names = {"as listed": DEVICES, "reversed": reversed(DEVICES)}.get(order, shuffled)
    for name in names:
        payload = DEVICES[name][0]
        broker.publish(f"sensors/{name}", [payload if isinstance(payload, bytes) else json.dumps(payload)])
        integration.wait_drained()
    assert integration.wait_drained().delivered == len(DEVICES), integration.dead_letters()
    found = points(influxdb, "readings")
    assert all(before - WAIT < point.pop("time") / 1e9 < time.time() + WAIT for point in found)
    assert {point.pop("topic"): point for point in found} == {f"sensors/{name}": fields for name, (_, fields) in DEVICES.items()}


def test_a_burst_keeps_its_points_and_a_repeat_adds_none(broker: Broker, influxdb):
    """InfluxDB stores the good lines of the request with the wrong type, and they are sent again."""
    integration = PAGE.follow(broker, "InfluxDB", influxdb.address)
    integration.cli("update", "--transform", UNTYPED)
    sent = [b'{"n": %d}' % number for number in range(200)]
    broker.publish("sensors/burst", sent[:1])
    integration.wait_drained()
    broker.publish("sensors/burst", [*sent[1:100], b'{"n": "wrong"}', *sent[100:]])
    integration.wait_drained()
    assert ["field type conflict" in letter["error"] for letter in integration.dead_letters()] == [True]
    assert [point["n"] for point in points(influxdb, "readings")] == list(range(200))

    integration.cli("update", "--transform", '.payload = influx_line("readings"; {topic}; {n: 99.5})')
    new_api(broker.cluster).good("POST", f"{integration.path}/deadLetters:replay", {})
    integration.wait("the dead letter is delivered", lambda status: status.delivered == 201)
    assert [point["n"] for point in points(influxdb, "readings")] == [*range(100), 99.5, *range(100, 200)]


def test_one_text_keeps_no_number_out(broker: Broker, influxdb):
    lines = {"webhook": {"url": f"http://{influxdb.address}/write?db=telemetry", "format": "LINES"}}
    integration = create(broker, '.payload = influx_line("readings"; {topic}; .payload)', lines)
    broker.publish("status", ["online"])
    integration.wait_drained()
    broker.publish("temp", ["21.5"] * 5)
    assert integration.wait_drained().dead_letters == 0
    assert [point.get("value_str") or point["value"] for point in points(influxdb, "readings")] == ["online", *[21.5] * 5]


def test_a_line_that_influxdb_would_ignore_becomes_a_dead_letter(broker: Broker, influxdb):
    lines = {"webhook": {"url": f"http://{influxdb.address}/write?db=telemetry", "format": "LINES"}}
    integration = create(broker, "", lines)
    broker.publish("t", ["", " \n", " #m n=1 1", "m n=2 2"])
    status = integration.wait_drained()
    assert points(influxdb, "m") == [{"time": 2, "n": 2}]
    assert (status.delivered, status.dead_letters) == (1, 3)


def test_without_typed_keys_fields_keep_their_names_and_types(broker: Broker, influxdb):
    integration = PAGE.follow(broker, "InfluxDB", influxdb.address)
    integration.cli("update", "--transform", UNTYPED)
    fields = {"on": True, "state": "idle", "a_str": 1, "eui": 2**63 - 25, **{f"n{number}": number for number in range(300)}}
    broker.publish("sensors/a", [json.dumps(fields)])
    assert integration.wait_drained().delivered == 1
    assert [point | {"time": 0} for point in points(influxdb, "readings")] == [{"time": 0, "topic": "sensors/a", **fields}]


def test_integers_are_written_on_request_and_a_wide_point_is_refused(broker: Broker, influxdb):
    lines = {"webhook": {"url": f"http://{influxdb.address}/write?db=telemetry", "format": "LINES"}}
    program = """.payload = if .topic == "line" then .payload
        else influx_line("air"; {}; .payload; .timestamp_ns; {integers: ["co2"]}) end"""
    integration = create(broker, program, lines)
    broker.publish("line", ["air co2=732i 1"])
    integration.wait_drained()
    broker.publish("t", ['{"co2": 733.0, "temp": 21}', '{"co2": 1.5}', json.dumps({"samples": [0] * 600})])
    assert integration.wait_drained().delivered == 2
    assert [point["co2"] for point in points(influxdb, "air")] == [732, 733]
    first, second = (letter["error"] for letter in integration.dead_letters())
    assert "expected a whole number" in first and "more than 250 fields" in second


def test_a_batch_of_5000_readings(broker: Broker, influxdb):
    integration = PAGE.follow(broker, "A gateway's batch", influxdb.address)
    readings = [{"sensor": f"s{number % 7}", "ts": 1_767_225_600 + number, "temp": number / 4} for number in range(5_000)]
    broker.publish("gateways/north", [json.dumps(readings, separators=(",", ":"))])
    assert integration.wait_drained().delivered == 1, integration.dead_letters()[0]["error"]
    assert points(influxdb, "samples") == [
        {"time": one["ts"] * 10**9, "gateway": "north", "sensor": one["sensor"], "temp": one["temp"]} for one in readings
    ]


def test_lines_from_telegraf(broker: Broker, influxdb):
    integration = PAGE.follow(broker, "Lines from Telegraf", influxdb.address)
    broker.publish("telegraf/host", ["".join(f"cpu idle={number} {number}\n" for number in range(500))])
    assert integration.wait_drained().delivered == 1
    assert points(influxdb, "cpu") == [{"time": number, "idle": number} for number in range(500)]


def test_an_unfinished_line_swallows_no_other(broker: Broker, influxdb):
    lines = {"webhook": {"url": f"http://{influxdb.address}/write?db=telemetry", "format": "LINES"}}
    integration = create(broker, "", lines, batchSize=12, batchCutoff="60s")
    broker.publish("t", ['m note="', *(f"m n={number} {number}\n" for number in range(10)), '" 99'])
    assert integration.wait_drained().dead_letters == 2
    assert points(influxdb, "m") == [{"time": number, "n": number} for number in range(10)]


def test_random_text_is_read_back_or_becomes_a_dead_letter(broker: Broker, influxdb):
    seed = int(os.environ.get("MAINSTAY_SEED", random.randrange(2**32)))
    print(f"MAINSTAY_SEED={seed}")
    rng = random.Random(seed)

    def text():
        return "".join(rng.choices([*'ab ,="\'é😀', *"\\\n\t\r_"], [5] * 9 + [1] * 5, k=rng.randint(0, 6)))

    integration, client = PAGE.follow(broker, "InfluxDB", influxdb.address), broker.client()
    integration.cli("update", "--transform", UNTYPED)
    # MQTT forbids control characters in a topic.
    topics = ["sensors/" + "".join(filter(str.isprintable, text())) for _ in range(2_000 if LONG else 300)]
    sent = [(topic, {"n": number, text(): text()}) for number, topic in enumerate(topics)]
    for topic, payload in sent:
        client.publish(topic, json.dumps(payload))
    status = integration.wait_drained()
    letters = integration.dead_letters()
    # Nearly half of the random texts cannot be written, and their number varies with the seed.
    assert len(letters) == status.dead_letters < len(sent) * 2 / 3
    assert all("influx_line" in letter["error"] for letter in letters), letters
    refused = {json.loads(base64.b64decode(letter["payload"]))["n"] for letter in letters}
    stored = [{name: value for name, value in point.items() if name != "time"} for point in points(influxdb, "readings")]
    assert stored == [{"topic": topic, **payload} for topic, payload in sent if payload["n"] not in refused]


def test_the_test_fails_where_messages_would(broker: Broker, influxdb):
    integration = PAGE.follow(broker, "InfluxDB", influxdb.address)
    assert passes_test(integration) and len(points(influxdb, "mainstay_test")) == 1
    for query in "db=missing", "db=telemetry&precision=ms":
        integration.cli("update", "--webhook", f"http://{influxdb.address}/write?{query}")
        assert not passes_test(integration), query
