"""Transforms on a real node: their input and results, their workers, republishing, and the formats for stores."""

import base64
import contextlib
import datetime
import json
import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from integration import WAIT, Integration
from servers.postgres import USER, Postgres
from servers.received import unavailable
from servers.webhook import Webhook
from source import PASSWORD, Broker, Registry, Source, new_api, unique
from transforms import INTEGRATIONS, REPUBLISH, create, request, workers

from support.client import Mqtt
from support.client5 import Client5
from support.cluster import Cluster
from support.packets import PUBACK, Login
from support.polling import until
from support.processes import ProcessGroup, has_ended
from support.spaces import cli

SECRET = "never-shown-7f3a"
LOOP, RECURSION = "def f: f; f", "def f: 1 + f; f"


@pytest.fixture
def hook() -> Iterator[Webhook]:
    with contextlib.closing(Webhook()) as hook:
        hook.start()
        yield hook


@pytest.fixture(scope="module")
def postgres() -> Iterator[Postgres]:
    with contextlib.closing(Postgres()) as server:
        server.start()
        yield server


def to(hook: Webhook, **fields: str) -> dict[str, Any]:
    return {"webhook": {"url": hook.url, **fields}}


def payloads(hook: Webhook) -> list[bytes]:
    return [message.payload for message in hook.received()]


def errors(integration: Integration) -> dict[bytes, str]:
    """Those of the dead letters by payload, once the backlog is empty."""
    integration.wait_drained()
    return {base64.b64decode(letter.get("payload", "")): letter["error"] for letter in integration.dead_letters()}


def assert_errors(integration: Integration, expected: dict[bytes, str]) -> None:
    found = errors(integration)
    assert found.keys() == expected.keys(), found
    assert all(expected[payload] in error for payload, error in found.items()), found


def edit(integration: Integration, program: str) -> None:
    new_api(integration.cluster).good("PATCH", integration.path, {"updateMask": "transform", "transform": program})


def replay(integration: Integration) -> None:
    new_api(integration.cluster).good("POST", f"{integration.path}/deadLetters:replay", {})


def subscriber(source: Source, topic: str) -> Mqtt:
    client = source.client()
    assert client.subscribe(topic) == [1]
    return client


# --- Input and results


def test_the_input_describes_the_message_and_its_publisher(cluster: Cluster, broker: Broker, hook: Webhook) -> None:
    integration = create(broker, "{payload: .}", to(hook))
    cli(cluster, "user", "add", "anna", "--password", PASSWORD, "--broker", broker.id)
    client, before = Client5(cluster.nodes[0]["mqtt"], Login(f"{broker.id}/anna", PASSWORD)), time.time()
    client.connect("pump")
    client.publish("a//ü", b'{"t": 1}', qos=2, retain=True, user=[("site", "north"), ("line", "7")])
    client.publish("t", b"not json")
    client.publish("t", b"\xff")
    client.disconnect()
    integration.wait_drained()

    first, text, binary = map(json.loads, payloads(hook))
    milliseconds = first.pop("timestamp")
    assert first.pop("timestamp_ns") // 1_000_000 == milliseconds
    assert before - WAIT < milliseconds / 1000 < time.time() + WAIT
    assert first.pop("received_at") == first["time"]
    assert datetime.datetime.fromisoformat(first.pop("time")).timestamp() == pytest.approx(milliseconds / 1000, abs=0.002)
    assert first == {
        "id": hook.received()[0].id, "event": "message", "topic": "a//ü", "levels": ["a", "", "ü"], "client_id": "pump",
        "device_id": "", "username": "anna", "qos": 2, "retain": True, "user_properties": {"site": "north", "line": "7"},
        "payload": {"t": 1}, "payload_base64": base64.b64encode(b'{"t": 1}').decode(),
    }
    assert (text["payload"], binary["payload"], binary["payload_base64"]) == ("not json", "\ufffd", "/w==")


@pytest.mark.parametrize("program", ['.topic = "new"', '{topic: "new", payload}', '.payload |= . | .topic = "new"'])
def test_an_unchanged_payload_keeps_its_bytes(broker: Broker, hook: Webhook, program: str) -> None:
    integration = create(broker, program, to(hook), batchSize=100)
    sent = [b'{ "b": 1.10, "a": 1e2 }\n', b"123456789012345678901234567890", b'"quoted"', b"text", b"\xff\0", b"", b"null",
            b"NaN", b"[NaN]", b'""', b"5\r\n", b"1 2", b"1e999", b'"\\ud800"', b"[" * 50_000 + b"]" * 50_000]
    broker.publish("old", sent)
    assert errors(integration) == {}
    assert [(one.topic, one.payload) for one in hook.received()] == [("new", payload) for payload in sent]


@pytest.mark.parametrize(("program", "payload", "sent"), [
    ("select(.payload.temp > 30) | .payload |= {temp}", b'{"temp": 20, "pin": "4711"}', []),
    ('{topic, payload: .payload.public} | with_entries(select(.value != null))', b'{"public": 1, "pin": "4711"}', [b"1"]),
    ("{topic, payload} | with_entries(.)", b"\xff", [b"\xff"]),
    ("del(.user_properties.a.b)", b"\xff", [b"\xff"]),
    ('if .payload | type == "object" then del(.payload.pin) else .payload = null end', b"4711\xff", [b"null"]),
    ('.payload |= if type == "object" then .temp end', b"\xff", [b"\xff"]),
    ('select(.payload | type == "object") | del(.. | .pin?)', b"4711\xff", []),
    (".payload |= tonumber", b"-05.3", [b"-5.3"]),
    (".payload |= .[0]", b"4711\xff", [b"52"]),
    (".payload |= {temp}", b'{"temp":007}', [b'{"temp":7}']),
    ("del(.payload.user.pin)", b'{"user":{"pin":"4711"},"user":null}', [b'{"user":null}']),
    (".payload |= {user}", b'{"user":"4711","user":1}', [b'{"user":1}']),
    ('.topic = "a"', b'{"a":1,"a":2}', [b'{"a":1,"a":2}']),
    ("select(.payload.a)", b'{ "a": "\\":" }', [b'{ "a": "\\":" }']),
    (".payload |= {temp}", b'{"temp":nan}', [b'{"temp":null}']),
    ("{payload: null}", b"4711", [b"null"]),
    (".payload.n |= round", b'{"n": 21.0}', [b'{"n":21}']),
    ("del(.payload.pin)", b'{"pin": 4711, "unit": "\xb0C"}', ['{"unit":"\ufffdC"}'.encode()]),
    ("{payload: .payload.temp}", b'\xef\xbb\xbf{"temp": 35, "a": NaN, "b": nan}', [b"35"]),
])
def test_nothing_is_sent_that_the_program_removed(broker, hook, program, payload, sent):
    integration = create(broker, program, to(hook))
    broker.publish("t", [payload])
    status = integration.wait_drained()
    assert (payloads(hook), status.filtered, status.dead_letters) == (sent, 1 - len(sent), 0)


@pytest.mark.parametrize("program", [
    "del(.payload.pin)", ".payload |= del(.pin)", "del(.. | .pin?)", "strict | del(.. | .pin?)", "del(.payload.pin?)",
    "try del(.. | .pin?) catch empty", "del(.. | .pin?)? // .", "(.payload.pin? | values) |= empty",
])
def test_a_deletion_in_a_binary_payload_makes_a_dead_letter(broker, hook, program):
    integration = create(broker, program, to(hook))
    binary = [b"\xa1cpind4711", b'{"pin": "4711"}\xff', b'{"pin": "4711", "unit": "\xb0C"}\0']
    broker.publish("t", [*binary, b'{"pin": "4711", "a": 1}'])
    assert errors(integration).keys() == set(binary) and payloads(hook) == [b'{"a":1}']


def tried(broker, program, payload):
    request = {"brokerId": broker.id, "topic": "t", "transform": program, "payload": base64.b64encode(payload).decode()}
    status, response = new_api(broker.cluster).call("POST", f"{INTEGRATIONS}:tryTransform", request)
    assert status == 200, response
    sent = [base64.b64decode(one.get("payload", "")) for one in response.get("results", [])]
    return response.get("error") or sent, response.get("warnings", [])


@pytest.mark.parametrize("start", ["", "strict | "])
@pytest.mark.parametrize("payload", [b'{ "pin": "4711" }', b"4711\xff", b"text", b"null", b""])
def test_a_result_is_sent_with_its_payload_and_fails_without_one(broker, start, payload):
    for program in '.topic = "a"', "{topic, payload}", "del(.payload_base64)", "with_entries(.)", "{payload: [.payload][0]}":
        assert tried(broker, start + program, payload) == ([payload], []), program
    rebuilt = "{topic, payload} | tojson | fromjson | {topic}"
    for program in '{topic: "a"}', "del(.payload)", "{topic, payload_base64}", "{}", rebuilt:
        assert "has no payload" in tried(broker, start + program, payload)[0], program
    assert tried(broker, start + ".payload = null", payload) == ([b"null"], [])
    assert tried(broker, start + 'def bytes: "/w==" | @base64d; {payload: bytes}', payload) == ([b"\xff"], [])
    assert "cannot set payload_base64" in tried(broker, start + '.payload_base64 = "eA=="', payload)[0]


@pytest.mark.parametrize("program", [
    '{topic: "public/a", temp: .payload.temp}', '{topic: "public/a", data: {temp: .payload.temp}}',
    '{topic: "public/a", payload: .payload.public} | with_entries(select(.value != null) | .key |= ascii_downcase)',
])
def test_a_payload_that_a_result_leaves_out_is_not_published(broker, program):
    integration, client = create(broker, program, REPUBLISH, "in"), subscriber(broker, "public/#")
    broker.publish("in", [secret := b'{"temp": 31, "pin": "4711"}'])
    assert_errors(integration, {secret: "a result has no payload"})
    client.expect_quiet()


@pytest.mark.parametrize(("program", "given", "sent"), [
    (".payload |= ascii_downcase", [b'"ON"', b'"on"', b"on"], b"on"),
    ('.payload |= ltrimstr("x")', [b'"xon"', b'"on"'], b"on"),
    ('{payload: (.payload | sub("x"; ""))}', [b'"xon"', b'"on"'], b"on"),
    (".payload |= .[:2]", [b'"only"', b'"on"'], b"on"),
    (".payload |= trim", [b'" "', b'""'], b""),
    (".payload |= floor", [b"5.5\r\n", b"5\r\n", b"\xef\xbb\xbf5"], b"5"),
    (".payload |= {a}", [b'{"a": 1, "b": 2}', b'{"a": 1}'], b'{"a":1}'),
    (".payload |= del(.b)", [b'{"a": 1, "b": 2}', b'{"a": 1}'], b'{"a":1}'),
])
def test_equal_results_give_equal_bytes(broker, program, given, sent):
    assert [tried(broker, program, payload)[0] for payload in given] == [[sent]] * len(given)


def test_a_payload_keeps_its_bytes_where_the_program_does_not_assign_it(broker):
    assert tried(broker, "(.payload |= ascii_downcase), ., {payload: .payload}", b'"on"')[0] == [b"on", b'"on"', b'"on"']


def test_reading_a_field_that_messages_lack_is_an_error(broker):
    integration = create(broker, "select(.temp > 30)", REPUBLISH)
    broker.publish("t", [payload := b'{"temp": 31}'])
    assert_errors(integration, {payload: ".payload.temp"})
    for program in [
        "strict | select(.temp > 30)", "select(.temp? == null)", "try select(.temp > 30) catch empty", "{payload: (.temp // 0)}",
        "{payload: {temp}}", "del(.temp)", r'.topic = "a" | select(.qos < 2) | .topic += "/\(.temp)"', ".payload = .temp * 2",
        '.topic as $t | if .["temp"] then . else empty end', '.payload = influx_line("m"; {}; .temp)',
    ]:
        assert ".payload.temp" in tried(broker, program, payload)[0], program
    for program in [
        ".temp = .payload.temp | {payload: .temp}", ".payload |= .temp", ".payload | {payload: .temp}",
        "{payload: first(.. | .temp? | numbers)}", 'if .topic == "t" then {payload: 31} else {payload: .temp} end',
        "if .retain then .skip = true end | select(.skip | not) | {payload: 31}",
    ]:
        assert tried(broker, program, payload)[0] == [b"31"], program


@pytest.mark.parametrize("program", [
    '.pin = "***"', ".pin |= empty", '.pin += "x"', ". + {pin: null}", '.pin = "***" | .payload.unit = "C"', '.username = "***"',
])
def test_an_edit_that_misses_the_payload_is_an_error(broker, program):
    error, _ = tried(broker, program, b'{"temp":31,"pin":"4711","username":"ann"}')
    assert ".payload" in error and "4711" not in error


def test_a_field_beside_the_payload_may_hold_an_intermediate_value(broker):
    for program, sent in (".temp = .payload.temp | select(.temp > 30)", b"31"), (".temp = 5 | .payload.temp += .temp", b"36"):
        assert tried(broker, program, b'{"temp":31}')[0] == [b'{"temp":%s}' % sent]


@pytest.mark.parametrize("program", [
    "del(.payload.pin)? // .", "try del(.payload.pin) catch empty", '(.payload.pin = "***")? // .',
    'delpaths([["payload", "pin"]])? // .', 'setpath(["payload", "pin"]; 0)? // .',
])
def test_a_program_cannot_catch_the_edit_of_a_binary_payload(broker, program):
    assert "neither JSON nor text" in tried(broker, program, b"\xa1cpind4711")[0]


PAIRS = [("token", "s3cret"), ("site", "north"), ("site", "south")]


@pytest.mark.parametrize(("program", "user"), [
    (".", PAIRS), ("{payload, user_properties}", PAIRS), ("del(.user_properties) | .payload |= {temp}", None),
    ("{payload}", None), ("del(.user_properties.token)", [("site", "south")]),
    ('.user_properties = {unit: "C"}', [("unit", "C")]),
])
def test_a_result_is_sent_with_the_user_properties_that_it_has(cluster, broker, program, user):
    create(broker, program + ' | .topic = "out"', REPUBLISH, "in")
    client = Client5(cluster.nodes[0]["mqtt"], broker.login)
    client.connect("five")
    client.subscribe("out")
    client.publish("in", b'{"temp":31}', user=PAIRS, response_topic="reply", message_expiry=3600)
    properties = client.message().properties
    assert 0 < properties.pop("message_expiry") <= 3600
    assert properties == ({"user": user, "response_topic": "reply"} if user else {})
    client.disconnect()


def test_invalid_user_properties_are_an_error(broker):
    problems = {"[]": "an object", "{a: 1}": "a string", r'{a: "\u0000"}': "user_properties", '{a: ("x" * 65535)}': "exceed"}
    for value, problem in problems.items():
        assert problem in tried(broker, f".user_properties = {value}", b"1")[0], value


def test_a_constant_regular_expression_that_does_not_compile_is_a_warning(cluster, broker):
    program, name = 'select(.topic == "never" and (.payload | test("a(")))', unique("applied")
    assert ['"a("' in warning for warning in tried(broker, program, b"x")[1]] == [True]
    flags = ["--broker", broker.id, "--topic", "t", "--republish", "--transform", program]
    code, _, error = cluster.run("integration", "add", name, *flags)
    assert code == 0 and 'warning: transform: every message that reaches "a("' in error, error
    cli(cluster, "integration", "delete", name, "--broker", broker.id)
    table = f"[[broker.integration]]\nname = 'hot'\nmqtt_topics = ['#']\ntarget.republish = {{}}\ntransform = '{program}'\n"
    (file := cluster.folder / "regex.toml").write_text(f"folder = '{cluster.folder_id}'\n[[broker]]\nname = '{name}'\n{table}")
    code, _, error = cluster.run("apply", file, "--dry-run")
    assert code == 0 and re.search(r"warning: line 8: .*every message that reaches", error), error


def test_a_payload_is_a_number_only_if_it_is_standard_json(broker, hook):
    texts = ["0012345678", "00E5", "+4917012345", "nan", "Infinity", ".5", "007"]
    others = {b"21.50\r\n": 21.5, b"-1e2": -100, b"\xef\xbb\xbf5": 5, b"[007]": [7], b"true": True}
    integration = create(broker, "{payload: {tag: .payload}}", to(hook))
    broker.publish("t", [*map(str.encode, texts), *others])
    assert errors(integration) == {}
    assert [json.loads(one)["tag"] for one in payloads(hook)] == [*texts, *others.values()]


def test_a_failure_or_an_invalid_result_makes_the_original_a_dead_letter(broker: Broker, hook: Webhook) -> None:
    program = """
        if .payload == "error" then ., error("no such sensor") elif .payload == "many" then {payload: range(10001)}
        elif .payload == "large" then {payload: ("x" * 5000000)} else .payload end
    """
    integration = create(broker, program, to(hook), batchSize=100)
    bad = {
        b"error": "no such sensor", b"many": "more than 10000 results", b"large": "exceed 4 MiB", b"7": "a result is a number",
        b'{"temp":1}': "has no payload", b'{"topic":"a/#","payload":1}': "without wildcards",
        b'{"topic":1,"payload":1}': "expected a string", b'{"retain":1,"payload":1}': "expected true or false",
        b'{"payload_base64":"/w=="}': "cannot set payload_base64",
    }
    broker.publish("t", [b'{"payload":"text"}', *bad, b'{"payload":{"a": [1]}}'])
    assert_errors(integration, bad)
    assert payloads(hook) == [b"text", b'{"a":[1]}']


def test_a_dead_letter_among_filtered_messages_is_only_a_warning(cluster: Cluster, broker: Broker) -> None:
    integration = create(broker, "select(.payload.temp > 30)", REPUBLISH)
    broker.publish("t", [b'{"temp":20}', b"text"])
    assert errors(integration).keys() == {b"text"}

    def severities() -> list[str]:
        items = cluster.apis[0].get("/mainstay/v1/attention").get("items", [])
        return [item["severity"] for item in items if item.get("integrationId") == integration.id]

    until("it needs attention", severities, WAIT)
    assert severities() == ["WARNING"]


def test_several_results_keep_their_ids_in_a_replay(broker: Broker, hook: Webhook) -> None:
    hook.behave(reject=[b"c"])
    integration = create(broker, "{payload: .payload[]}", to(hook))
    broker.publish("t", [b'["a","b","c"]'])
    assert_errors(integration, {b'["a","b","c"]': "422"})
    (letter,) = integration.dead_letters()
    hook.behave()
    replay(integration)
    assert errors(integration) == {}
    received = hook.received()
    assert [one.payload for one in received] == [b"a", b"b", b"a", b"b", b"c"]
    assert received[:2] == received[2:4] and len({one.id for one in received}) == 3 and received[0].id == letter["eventId"]


# --- Programs that are refused, or that end their worker


@pytest.mark.parametrize("call", ["env", "$ENV", "now", "input", "inputs", "debug", "stderr", "halt", "halt_error", "localtime",
                                  'strflocaltime("%H")', "no_such_function"])
def test_a_program_cannot_reach_beyond_its_message(cluster: Cluster, broker: Broker, call: str) -> None:
    code, body = cluster.apis[0].call("POST", INTEGRATIONS, request(broker, f".\n| .payload = {call}", REPUBLISH))
    assert code == 400 and f"transform: line 2, column 14: {call.partition('(')[0]} is not" in body["message"], body


def test_a_program_that_does_not_compile_is_refused_everywhere(cluster: Cluster, broker: Broker) -> None:
    integration, api = create(broker, ".", REPUBLISH), cluster.apis[0]
    refused = {
        "select(.a >)": "line 1, column 12: expected", '# a comment\n import "a" as a; .': "line 2, column 2: import",
        'include "a"; .': "line 1, column 1: import, include",
        "." + " " * 16_384: "16384", "": "required for target.republish",
    }
    for program, problem in refused.items():
        update = {"updateMask": "transform", "transform": program}
        creation = request(broker, program, REPUBLISH)
        for code, body in api.call("POST", INTEGRATIONS, creation), api.call("PATCH", integration.path, update):
            assert code == 400 and problem in body["message"], body
    assert [one["transform"] for one in api.get(INTEGRATIONS, brokerId=broker.id)["integrations"]] == ["."]

    name, file = unique("applied"), cluster.folder / "transform.toml"
    table = "[[broker.integration]]\nname = 'hot'\nmqtt_topics = ['#']\ntarget.republish = {}\ntransform = '.payload = now'\n"
    file.write_text(f"[[broker]]\nname = '{name}'\n\n{table}")
    code, _, error = cluster.run("apply", file)
    assert code != 0 and re.search(r"line [48]\b.*transform: line 1, column 12: now is not available", error), error
    assert name not in json.dumps(cluster.iot("broker", "list", "--folder-id", cluster.folder_id))


def test_harmful_programs_disturb_nobody_and_lose_nothing(cluster: Cluster, broker: Broker, hook: Webhook) -> None:
    # Whether the huge array first exceeds the time or the memory depends on the machine.
    harmful = {LOOP: "1 s of CPU time", RECURSION: "recursed too deeply", "{payload: [range(1e9)]}": "exceeded its limit",
               '{payload: ("x" * 1000000000)}': "MiB of memory"}
    integrations = {program: create(broker, program, to(hook), f"t/{at}", batchSize=100) for at, program in enumerate(harmful)}
    sent = [b"%d" % number for number in range(12)]
    with Source(cluster, "broker", cluster.apis[0].broker("other-tenant", unique("broker"), password=PASSWORD)["id"]) as other:
        create(other, '{topic: "out", payload: (.payload + 1)}', REPUBLISH, "in")
        results, looping = subscriber(other, "out"), integrations[LOOP]
        for at in range(len(harmful)):
            broker.publish(f"t/{at}", sent)
        other.publish("in", [b"1"])
        assert [message.payload for message in results.receive()] == [b"2"]
        assert looping.status().dead_letters < 10, "the other tenant waited until the loop had stalled"

    for program, integration in integrations.items():
        integration.wait(f"{program} makes a dead letter", lambda status: status.dead_letters)
        assert harmful[program] in integration.dead_letters()[0]["error"]
    stalled = integrations[RECURSION].wait_error("crashed on 10 messages in a row")
    assert (stalled.dead_letters, stalled.backlog_messages) == (10, 2)

    for integration in integrations.values():
        edit(integration, ".")
    for at, integration in enumerate(integrations.values()):
        integration.wait_drained()
        replay(integration)
        assert errors(integration) == {}
        assert sorted(one.payload for one in hook.received() if one.topic == f"t/{at}") == sorted(sent)


def test_a_crash_costs_only_its_own_message(broker: Broker, hook: Webhook) -> None:
    integration = create(broker, f"if .payload == 2 then {RECURSION} else . end", to(hook), batchSize=100)
    broker.publish("t", [b"0", b"1", b"2", b"3", b"4"])
    assert_errors(integration, {b"2": "recursed too deeply"})
    assert payloads(hook) == [b"0", b"1", b"3", b"4"]


def test_a_worker_is_confined_and_ends_with_the_last_transform(cluster: Cluster, broker: Broker, hook: Webhook) -> None:
    node = cluster.nodes[0]
    until("the workers of other tests end", lambda: not workers(node), WAIT)
    integration = create(broker, ".", to(hook))
    broker.publish("t", [b"x"])
    integration.wait_drained()
    (pid,) = workers(node)
    process = Path(f"/proc/{pid}")
    assert ((process / "comm").read_text(), (process / "environ").read_bytes()) == ("mainstay-jq\n", b"")
    limits = (process / "limits").read_text()
    assert re.search(r"Max open files +0 +0 ", limits) and re.search(r"Max core file size +0 +0 ", limits), limits
    assert (memory := re.search(r"Max data size +(\d+) +\1 ", limits)) and int(memory[1]) <= 256 << 20, limits
    descriptors = [os.readlink(one) for one in (process / "fd").iterdir()]
    assert all(one.startswith("pipe:") for one in descriptors), descriptors

    edit(integration, "")
    until("the worker is gone, and no zombie", lambda: not process.exists(), WAIT)


def system_calls(name: str) -> set[str]:
    """Those of one of systemd's sets, such as `@system-service`."""
    if not name.startswith("@"):
        return {name}
    done = subprocess.run(["systemd-analyze", "syscall-filter", name], capture_output=True, text=True, check=True)
    return {call for member in re.findall(r"^ +([@\w-]+)$", done.stdout, re.MULTILINE) for call in system_calls(member)}


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd-analyze")
def test_the_systemd_unit_allows_the_system_calls_of_transforms(cluster: Cluster, broker: Broker, tmp_path: Path) -> None:
    unit = (Path(__file__).parents[2] / "deploy/mainstay.service").read_text()
    allowed, denied = re.findall(r"^SystemCallFilter=~?(.*)$", unit, re.MULTILINE)
    node, trace = cluster.nodes[0], tmp_path / "trace"
    until("the workers of other tests end", lambda: not workers(node), WAIT)
    with ProcessGroup(tmp_path / "output") as processes:
        processes.spawn([shutil.which("strace") or unavailable("strace is not installed"), "-fo", trace, "-p", str(node["pid"])])
        until(lambda: f"strace attaches: {processes.output()}", lambda: "attached" in processes.output(), WAIT)
        integration = create(broker, f'if .payload == 1 then {RECURSION} else .topic = "out" end', REPUBLISH)
        broker.publish("t", [b"1", b"2"])
        assert_errors(integration, {b"1": "recursed too deeply"})
        cluster.apis[0].good("DELETE", integration.path)
        until("the workers end", lambda: not workers(node), WAIT)
    used = set(re.findall(r"^\d+ +(\w+)\(", trace.read_text(errors="replace"), re.MULTILINE))
    assert "execve" in used and used - (system_calls(allowed) - system_calls(denied)) == set()


# --- Edits, restarts and restores


def test_an_edit_and_its_undo_keep_the_secrets(broker: Broker, hook: Webhook) -> None:
    integration = create(broker, '.payload = "first"', to(hook, bearerToken=SECRET))
    before = integration.get("")

    def becomes(payload: bytes) -> None:
        broker.publish("t", [b"original"])
        integration.wait_drained()
        assert (payloads(hook)[-1], hook.requests()[-1].headers["authorization"]) == (payload, f"Bearer {SECRET}")

    for program, payload in ('.payload = "second"', b"second"), ("", b"original"), (before["transform"], b"first"):
        edit(integration, program)
        becomes(payload)
    after = integration.get("")
    assert (after["transform"], after["target"]) == (before["transform"], before["target"]) and SECRET not in json.dumps(after)
    for flags in ("--header", "X-Plant=7"), ("--description", "other"):
        integration.cli("update", *flags)
        becomes(b"first")


def test_the_batch_size_of_a_plain_webhook_applies_at_once(broker: Broker, hook: Webhook) -> None:
    integration = create(broker, "", to(hook, format="PLAIN"))
    for size in 1, 10, 1:
        integration.cli("update", "--batch-size", str(size))
        broker.publish("t", [b"x"])
        integration.wait_drained()
    assert [type(json.loads(one.body)) for one in hook.requests()] == [dict, list, dict]


def test_the_transform_and_its_count_survive_a_kill_and_a_restore(hook: Webhook) -> None:
    with Cluster(1, default_timing=True) as cluster, Broker(cluster) as broker:
        integration = create(broker, "select(.payload > 2)", to(hook), backlogBytes=1 << 20)
        broker.publish("t", [b"0", b"1", b"2", b"3"])
        status, settings = integration.wait_drained(), integration.get("")
        assert (status.filtered, status.delivered) == (3, 1)
        cluster.local("backup", "create", backup := cluster.folder / "backup")

        (worker,) = workers(cluster.nodes[0])
        cluster.end_node(0, signal.SIGKILL)
        until("the worker ends with its node", lambda: has_ended(worker), WAIT)
        cluster.kill_and_start()
        assert integration.status().filtered == 3

        cluster.kill()
        shutil.rmtree(cluster.data / "n0")
        restore = [cluster.program, "backup", "restore", str(backup), "--data", str(cluster.data / "n0")]
        subprocess.run(restore, check=True, capture_output=True, timeout=WAIT)
        cluster.start()
        cluster.local("integration", "resume", "--all")
        assert integration.get("") == settings
        broker.publish("t", [b"1", b"4"])
        status = integration.wait_drained()
        assert (status.filtered, status.delivered, payloads(hook)) == (4, 2, [b"3", b"4"])


# --- Republishing


def test_results_reach_subscribers_and_integrations_but_no_republisher(broker: Broker, hook: Webhook) -> None:
    republishers = [create(broker, f'.topic += "/{level}"', REPUBLISH) for level in "ab"]
    plain, client = create(broker, "", to(hook)), subscriber(broker, "#")
    broker.client().publish("t", b"x", qos=0)
    assert sorted((one.topic, one.qos) for one in client.receive(3)) == [("t", 0), ("t/a", 1), ("t/b", 1)]
    assert [one.wait_drained().delivered for one in [*republishers, plain]] == [1, 1, 3]
    assert sorted(one.topic for one in hook.received()) == ["t", "t/a", "t/b"]
    client.expect_quiet()


def test_a_result_is_retained_on_request_and_keeps_its_properties(cluster: Cluster, broker: Broker) -> None:
    integration = create(broker, '{topic: "state", retain: true, payload: .payload.on, user_properties}', REPUBLISH, "in")
    client = Client5(cluster.nodes[0]["mqtt"], broker.login)
    client.connect("five")
    client.publish("in", b'{"on":"yes"}', content_type="application/json", user=[("a", "1")])
    integration.wait_drained()
    client.subscribe("#")
    message = client.message()
    assert (message.topic, message.payload, message.retain, message.properties) == ("state", b"yes", True, {"user": [("a", "1")]})
    client.disconnect()


def test_a_result_beyond_the_retained_limit_is_a_dead_letter_until_there_is_room() -> None:
    environment = os.environ | {"MAINSTAY_LIMITS_SPACE_RETAINED_TOPICS": "1"}
    with Cluster(1, environment=environment) as cluster, Broker(cluster) as broker:
        integration, client = create(broker, '{topic: "state", retain: true, payload}', REPUBLISH, "in"), broker.client()
        client.publish("other", b"x", retain=True)
        client.publish("in", b"on")
        assert_errors(integration, {b"on": "retained"})
        client.publish("other", b"", retain=True)
        replay(integration)
        assert errors(integration) == {}
        assert [(one.payload, one.retain) for one in subscriber(broker, "state").receive()] == [(b"on", True)]


def test_an_unpublishable_result_is_a_dead_letter(broker: Broker) -> None:
    integration, client = create(broker, ".topic = .payload", REPUBLISH, "in"), subscriber(broker, "out")
    broker.publish("in", [b"$SYS/x", b"out"])
    assert_errors(integration, {b"$SYS/x": "expected a topic that does not begin with $"})
    assert [message.payload for message in client.receive()] == [b"out"]


def test_a_registry_republishes_only_to_its_own_topics(cluster: Cluster, registry: Registry) -> None:
    device, foreign = registry.device(), Registry(cluster).device()
    integration = create(registry, ".topic = .payload", REPUBLISH, "$devices/+/events")
    commands, client = f"$devices/{device.id}/commands", device.client()
    assert client.subscribe(commands) == [1]
    refused = [b"alerts", f"$devices/{foreign.id}/commands".encode(), f"$registries/{foreign.registry.id}/commands".encode()]
    events = f"$registries/{registry.id}/events".encode()
    device.publish([*refused, events, commands])
    assert_errors(integration, dict.fromkeys(refused, "expected a topic of this registry") | {events: "only a device can"})
    assert [message.topic for message in client.receive()] == [commands]


def test_connection_events_are_republished_once_they_have_a_topic(cluster: Cluster, broker: Broker) -> None:
    client, select = subscriber(broker, "status/#"), 'select(.client_id == "pump")'
    integration = create(broker, select, REPUBLISH, "unused")
    cluster.apis[0].good("PATCH", integration.path, {"connectionEvents": True})
    broker.client("pump").disconnect()
    integration.wait("both events are dead letters", lambda status: status.dead_letters == 2)
    assert all("set .topic" in letter["error"] for letter in integration.dead_letters())
    edit(integration, select + r' | {topic: "status/\(.client_id)", payload: .payload.event}')
    replay(integration)
    events = [(one.topic, one.payload) for one in client.receive(2)]
    assert events == [("status/pump", b"connected"), ("status/pump", b"disconnected")]


def test_a_republisher_waits_for_a_full_backlog_that_holds_publishers(broker: Broker, hook: Webhook) -> None:
    hook.behave("error")
    full = create(broker, "", to(hook), "out", backlogBytes=1 << 20, fullBacklog="HOLD_PUBLISHERS", retryInterval="0.25s")
    republisher = create(broker, '{topic: "out", payload: (.payload_base64 * 20000)}', REPUBLISH, "in", retryInterval="0.25s")
    sent = [b"%03d" % number for number in range(20)]
    broker.publish("in", sent)
    assert republisher.wait_error("cannot republish").backlog_messages > 0
    hook.behave()
    assert errors(republisher) == errors(full) == {} and full.status().dropped == 0
    assert list(dict.fromkeys(base64.b64decode(payload[:4]) for payload in payloads(hook))) == sent


def test_a_republisher_under_hold_does_not_wait_for_its_own_backlog(broker: Broker) -> None:
    integration = create(broker, '{topic: "out", payload: "x"}', REPUBLISH, backlogBytes=1 << 20, fullBacklog="HOLD_PUBLISHERS")
    integration.cli("pause")
    client = broker.client()
    last = [client.publish("in", bytes(100_000), wait=False) for _ in range(12)][-1]
    integration.wait("it holds publishers", lambda status: status.holds_publishers)
    integration.cli("resume")
    client.expect_id(PUBACK, last)
    assert integration.wait_drained().delivered == 12


# --- Stores


@pytest.mark.parametrize(("body_format", "bad", "problem", "content_type", "body"), [
    ("LINES", b"a\nb", "contains a newline", "text/plain", b'{"a":1}\nt "x"\n'),
    ("ARRAY", b"\xff", "not UTF-8", "application/json", b'[{"a":1},"t \\"x\\""]'),
])
@pytest.mark.parametrize("program", ["", "."])
def test_a_body_has_only_the_payloads(
    broker: Broker, hook: Webhook, program: str, body_format: str, bad: bytes, problem: str, content_type: str, body: bytes
) -> None:
    integration = create(broker, program, to(hook, format=body_format), batchSize=3, batchCutoff="60s")
    broker.publish("t", [bad, b'{"a":1}', b't "x"'])
    assert_errors(integration, {bad: problem})
    (post,) = hook.requests()
    assert (post.headers["content-type"].split(";")[0], post.body) == (content_type, body)


def test_columns_need_only_the_permission_to_insert(broker: Broker, postgres: Postgres) -> None:
    postgres.sql(f"""
        CREATE TABLE typed (seq bigint GENERATED ALWAYS AS IDENTITY, event_id uuid UNIQUE, "Temp" float8 NOT NULL, at timestamptz,
                            tags text[], site text DEFAULT 'north');
        GRANT INSERT ON typed TO {USER}
    """)
    target = {"postgres": {"url": postgres.url(), "table": "typed", "columns": ["event_id", "Temp", "at", "tags"]}}
    integration = create(broker, "", target)
    assert new_api(broker.cluster).good("POST", f"{integration.path}:test", {})["delivered"]
    bad = {b'{"Temp":"warm"}': "invalid input syntax", b"{}": "not-null", b"[1]": "not a JSON object",
           b'{"Temp":1,"tags":["\\u0000"]}': "Unicode"}
    good = b'{"Temp":21.5,"at":"2026-01-02T03:04:05Z","tags":["a\'); --"],"site":"south","seq":"x","event_id":"x"}'
    broker.publish("t", [good, *bad, b'{"Temp":"3"}'])
    assert_errors(integration, bad)
    assert postgres.sql("""SELECT event_id IS NULL, "Temp", at AT TIME ZONE 'UTC', tags[1], site FROM typed ORDER BY seq""") == [
        ["f", "21.5", "2026-01-02 03:04:05", "a'); --", "north"], ["f", "3", "NULL", "NULL", "north"],
    ]


def test_messages_wait_for_a_missing_table_or_column(broker: Broker, postgres: Postgres) -> None:
    target = {"postgres": {"url": postgres.url(), "table": "later", "columns": ["a", "b"]}}
    integration = create(broker, "{payload: {a: .payload, b: .topic}}", target, retryInterval="0.25s")
    broker.publish("t", [b"1"])
    integration.wait_error('"later" does not exist')
    postgres.sql(f"CREATE TABLE later (a int); GRANT INSERT ON later TO {USER}")
    integration.wait_error('column "b"')
    assert 'column "b"' in new_api(broker.cluster).good("POST", f"{integration.path}:test", {})["response"]
    postgres.sql("ALTER TABLE later ADD b text")
    assert errors(integration) == {} and postgres.sql("SELECT * FROM later") == [["1", "t"]]


def test_a_number_is_not_taken_for_a_date(broker: Broker, postgres: Postgres) -> None:
    postgres.sql(f"CREATE TABLE times (at timestamptz); GRANT INSERT ON times TO {USER}")
    integration = create(broker, "", {"postgres": {"url": postgres.url(), "table": "times", "columns": ["at"]}})
    bad = [b'{"at":1767110101}', b'{"at":"1767110101"}', b'{"at":1767110101.5}', b'{"at":110101}', b'{"at":1767110101e0}']
    broker.publish("t", [*bad, b'{"at":20260131}'])
    assert_errors(integration, dict.fromkeys(bad, "torfc3339"))
    assert postgres.sql("SELECT at::date FROM times") == [["2026-01-31"]]


def test_a_number_is_not_taken_for_a_date_in_an_array_or_range(broker: Broker, postgres: Postgres) -> None:
    postgres.sql(f"""
        CREATE DOMAIN moments AS timestamptz[];
        CREATE TABLE spans (a timestamptz[], b tstzrange, c tstzmultirange, d moments, n bigint[]);
        GRANT INSERT ON spans TO {USER}
    """)
    integration = create(broker, "", {"postgres": {"url": postgres.url(), "table": "spans", "columns": list("abcdn")}})
    bad = [b'{"a":[1767111213]}', b'{"a":[[" 1767111213"]]}', b'{"a":"{1767111213}"}', b'{"b":"[1767111213,)"}',
           b'{"c":"{[\\"1767111213\\",)}"}', b'{"d":[1767111213]}', b'{"a":"{ \\"1767111213\\" }"}']
    good = b'{"a":["Jan 5, 2026, 10:00",20260131,null],"b":"[2026-01-01T00:00:00.123456789Z,)","n":[1767111213]}'
    broker.publish("t", [*bad, good])
    assert_errors(integration, dict.fromkeys(bad, "torfc3339"))
    assert postgres.sql("SELECT a[1]::date, a[2]::date, n[1] FROM spans") == [["2026-01-05", "2026-01-31", "1767111213"]]


def test_an_unlisted_column_needs_a_default(broker: Broker, postgres: Postgres) -> None:
    postgres.sql(f"""
        CREATE DOMAIN site AS text NOT NULL;
        CREATE TABLE sites (temp numeric(4, 1), site site);
        GRANT INSERT ON sites TO {USER}
    """)
    integration = create(broker, "", {"postgres": {"url": postgres.url(), "table": "sites", "columns": ["temp"]}})
    api = new_api(broker.cluster)
    assert 'the column "site" is NOT NULL' in api.good("POST", f"{integration.path}:test", {})["response"]
    postgres.sql("ALTER TABLE sites ALTER site SET DEFAULT 'north'")
    assert api.good("POST", f"{integration.path}:test", {})["delivered"]
    broker.publish("t", [b'{"temp":21.55}'])
    assert errors(integration) == {} and postgres.sql("SELECT * FROM sites") == [["21.6", "north"]]


def test_a_type_needs_no_privilege_but_a_sequence_does(broker: Broker, postgres: Postgres) -> None:
    postgres.sql(f"""
        CREATE SCHEMA private;
        CREATE TYPE private.mood AS ENUM ('calm');
        CREATE TABLE moods (id serial, mood private.mood);
        GRANT INSERT ON moods TO {USER}
    """)
    integration = create(broker, "", {"postgres": {"url": postgres.url(), "table": "moods", "columns": ["mood"]}})
    api = new_api(broker.cluster)
    assert 'the column "id" takes its default' in api.good("POST", f"{integration.path}:test", {})["response"]
    postgres.sql(f"GRANT USAGE ON SEQUENCE moods_id_seq TO {USER}")
    assert api.good("POST", f"{integration.path}:test", {})["delivered"]
    broker.publish("t", [b'{"mood":"calm"}'])
    assert errors(integration) == {} and postgres.sql("SELECT mood FROM moods") == [["calm"]]


@pytest.mark.parametrize(("table", "definition", "reason"), [
    ("unpartitioned", "(event_id uuid) PARTITION BY HASH (event_id)", "no partition"),
    ("secured", "(event_id uuid); ALTER TABLE secured ENABLE ROW LEVEL SECURITY", "no policy"),
    ("numbered", "(event_id bigint)", "cannot hold a UUID"),
])
def test_a_table_that_takes_no_row_fails_the_test(broker, postgres, table, definition, reason):
    postgres.sql(f"CREATE TABLE {table} {definition}; GRANT INSERT ON {table} TO {USER}")
    integration = create(broker, "", {"postgres": {"url": postgres.url(), "table": table, "columns": ["event_id"]}})
    assert reason in new_api(broker.cluster).good("POST", f"{integration.path}:test", {})["response"]


def test_a_table_may_be_named_like_a_type(broker: Broker, postgres: Postgres) -> None:
    postgres.sql(f"CREATE TABLE point (x int); GRANT INSERT ON point TO {USER}")
    integration = create(broker, "", {"postgres": {"url": postgres.url(), "table": "point", "columns": ["x"]}})
    broker.publish("t", [b'{"x":1}'])
    assert errors(integration) == {} and postgres.sql("SELECT * FROM point") == [["1"]]


def test_the_default_table_gets_a_row_for_each_result(broker: Broker, postgres: Postgres) -> None:
    integration = create(broker, '{topic: "new", payload: .payload[]}', {"postgres": {"url": postgres.url(), "table": "split"}})
    broker.publish("t", [b"[1,1]", b"[]"])
    assert integration.wait_drained().filtered == 1
    assert [(row.topic, row.payload) for row in postgres.received("split")] == [("new", b"1")] * 2
