"""Programs send what the releases sent for them, or make dead letters. The long form adds 0.4.0 and 0.5.0 to 0.6.0."""

import base64
import contextlib
import json
import os
import random
import re
import subprocess
from typing import NamedTuple

import pytest
from jq_programs import payload, program
from servers.webhook import Webhook
from source import Broker, new_api
from test_jq import JQ_MEMORY, LENIENT, jq  # noqa: F401
from transforms import REPUBLISH, create

from support.client5 import Client5
from support.cluster import LONG, Cluster, binary
from support.released import VERSIONS, released_binary

SEED = int(os.environ.get("MAINSTAY_SEED", random.randrange(2**32) if LONG else 1))
CASES = 10_000 if LONG else 1_500
# The last release that inferred payloads.
INFERRING = "0.6.0"
INTEGRATIONS_PER_BROKER = 32
STEPS = [
    ".", '.topic = "a"', '{topic: "a"}', "{topic, payload}", "{topic, payload_base64}", "{topic, retain: null}", "{retain: true}",
    '{topic: "a", payload: .payload.id?}', ". + {retain: true}", ".retain = true", "select(.payload != 7)", ".payload |= .",
    ".payload = null", ".payload |= {id}", ".payload |= tostring", '.payload.unit = "C"', ".payload |= values", "del(.payload)",
    "del(.payload_base64)", "del(.retain)", "del(.user_properties.a)", "del(.. | nulls)", "map_values(values)", "pick(.topic)",
    "with_entries(.)", '.payload_base64 = "eA=="', '(., {topic: "b"})', '.topic |= . + "/x" // "y"', "[.][0]",
    'if .payload | type == "object" then del(.payload.id) end', ".payload.id = .qos // .payload", ".qos // .retain = true",
    "with_entries(select(.value != null))", 'with_entries(select(.key != "payload"))', "del(.payload.id)", "del(.. | .id?)",
    "select(.payload == null)", "select(.payload)", "select(.payload.id? == null)", "try del(.payload.id) catch empty",
    ".payload = (.payload.id? // 0)", "select(.id2? == null)", "{payload: .payload_base64}", ".payload_base64 |= empty",
]
PAYLOADS = [
    b'{ "id": 4711, "t": 21.0 }', b'{"t": 1}', b"text", b"7", b"null", b"", b"\xff4711", b'{"id": 007}', b'"quoted"', b"[1]",
]
PIN, BINARY = b'{"temp": 20, "pin": "4711"}', b"\xa1cpind4711"


class Stored(NamedTuple):
    program: str
    payload: bytes
    # By 0.6.0.
    sent: list[bytes]
    # The program that sends the same now, if the stored one makes a dead letter.
    correction: str | None = None


STORED = [
    Stored('{topic: "a"}', PIN, [PIN], '{topic: "a", payload}'),
    Stored("pick(.topic)", PIN, [PIN], "pick(.topic, .payload)"),
    Stored('{topic: "a", temp: .payload.temp}', PIN, [PIN], '.topic = "a"'),
    Stored("{topic, payload_base64}", BINARY, [BINARY], "{topic, payload}"),
    Stored("del(.payload)", PIN, [], "empty"),
    Stored(".payload |= empty", PIN, [], "empty"),
    Stored('with_entries(select(.key == "topic"))', PIN, [], "empty"),
    Stored('to_entries | map(select(.key == "retain")) | from_entries', PIN, [], "empty"),
    Stored("{topic, payload: .payload.a} | with_entries(select(.value != null) | .key |= ascii_downcase)", PIN, [PIN], "."),
    Stored(".payload |= select(.temp > 30)", PIN, [], "select(.payload.temp > 30)"),
    Stored('.payload_base64 = "/w=="', PIN, [b"\xff"], '.payload = ("/w==" | @base64d)'),
    Stored(".payload |= {temp}", b'{"temp":007}', [b'{"temp":7}']),
    Stored("select(.temp? == null)", PIN, [PIN], "."),
    Stored("select(.temp > 30)", PIN, [], "select(.payload.temp > 30)"),
    # 0.6.0 showed these programs a binary payload as null.
    Stored("select(.payload == null)", BINARY, [BINARY], 'select(.payload | type == "string")'),
    Stored("select(.payload != null)", BINARY, [], 'select(.payload | type == "object")'),
    Stored("select(.payload.a? == null)", BINARY, [BINARY], "."),
    Stored("try select(.payload.a == null) catch empty", BINARY, [BINARY], "."),
    Stored('.payload //= "none"', BINARY, [b"none"], '.payload |= (objects // "none")'),
    Stored(".payload = .payload.room", BINARY, [b"null"], ".payload |= (.room? // null)"),
    Stored("{payload: {data: .payload}}", BINARY, [b'{"data":null}'], "{payload: {data: (.payload | objects // null)}}"),
    Stored("del(.payload_base64)", BINARY, [], 'select(.payload | type == "object")'),
    Stored(".payload |= if isobject then .temp end", BINARY, [BINARY], "strict | .payload |= if isobject then .temp end"),
    # These never depended on that.
    Stored('.topic = "a"', BINARY, [BINARY]),
    Stored('{topic: "a", payload}', BINARY, [BINARY]),
    Stored('(.payload_base64 | @base64d | tobytes)[0] as $n | if $n < 9 then error("low") end | {payload: $n}', BINARY, [b"161"]),
    Stored("strict | .payload |= .[0]", BINARY, [b"161"]),
    Stored('# Bytes\nstrict|select(.payload | type == "string")', BINARY, [BINARY]),
    Stored("del(.. | .pin?)", PIN, [b'{"temp":20}']),
]
# On a binary payload, 0.6.0 made dead letters for these.
FAILING = ["del(.. | .pin?)", "del(.payload.pin)", "del(.payload.pin)? // .", '.payload = 1 | .payload_base64 = "eA=="']


@pytest.fixture(scope="module")
def releases():
    with contextlib.ExitStack() as stack:
        versions = [version for version in VERSIONS if version >= "0.4.0"]
        clusters = [stack.enter_context(Cluster(1, program=released_binary(version))) for version in versions]
        yield {version: stack.enter_context(Broker(cluster)) for version, cluster in zip(versions, clusters, strict=True)}


def sent(broker, text, given):
    """The results, or None for a dead letter or a program that is refused."""
    request = {"brokerId": broker.id, "topic": "t", "transform": text, "payload": base64.b64encode(given).decode()}
    code, response = new_api(broker.cluster).call("POST", "/mainstay/v1/integrations:tryTransform", request)
    assert code in (200, 400), response
    if code == 400 or response.get("error"):
        return None
    return [(one["topic"], base64.b64decode(one.get("payload", "")), "retain" in one) for one in response.get("results", [])]


def restart_with(cluster, program):
    """The upgrade is not finalized, so it can be rolled back."""
    cluster.stop()
    cluster.program, cluster.environment = program, os.environ | {"MAINSTAY_CLUSTER_FINALIZE": "manual"}
    cluster.start_node(0)
    cluster.wait_ready(0)


def call(integration, method, suffix="", **body):
    return new_api(integration.cluster).good(method, integration.path + suffix, body)


def test_a_stored_program_sends_what_it_sent_or_makes_a_dead_letter_that_a_replay_sends():
    with Cluster(1, program=released_binary(INFERRING)) as cluster, contextlib.closing(Webhook()) as hook:
        hook.start()
        broker, other, integrations = Broker(cluster), Broker(cluster), []
        for at, stored in enumerate(STORED):
            assert [payload for _, payload, _ in sent(broker, stored.program, stored.payload)] == stored.sent, stored
            integrations.append(create(broker, stored.program, {"webhook": {"url": hook.url}}, f"in/{at}"))
            call(integrations[-1], "POST", ":pause")
            broker.publish(f"in/{at}", [stored.payload])
        failing = [create(other, program, REPUBLISH) for program in FAILING]
        other.publish("t", [BINARY])
        assert [one.wait_drained().dead_letters for one in failing] == [1] * len(FAILING)

        restart_with(cluster, binary())
        other.publish("t", [BINARY])
        assert [one.wait_drained().dead_letters for one in failing] == [2] * len(FAILING)
        for integration, stored in zip(integrations, STORED, strict=True):
            before = len(hook.received())
            # An update that repeats the program does not correct it.
            call(integration, "PATCH", transform=stored.program, target={"webhook": {"url": hook.url + "?new"}})
            call(integration, "POST", ":resume")
            status = integration.wait_drained()
            if stored.correction:
                assert (status.dead_letters, status.filtered, len(hook.received())) == (1, 0, before), stored
                call(integration, "PATCH", transform=stored.correction)
                call(integration, "POST", "/deadLetters:replay")
                status = integration.wait_drained()
            assert (status.dead_letters, [one.payload for one in hook.received()[before:]]) == (0, stored.sent), stored
            assert integration.get("")["transform"] == (stored.correction or stored.program)


def is_same_value(ours, theirs):
    """A payload that the program assigns is now always written anew."""
    with contextlib.suppress(ValueError):
        value = json.loads(theirs.replace(b"007", b"7"))
        return ours == theirs or value == (ours.decode() if isinstance(value, str) else json.loads(ours))
    return ours == theirs


def test_generated_stored_programs_send_the_same_or_make_dead_letters():
    print(f"MAINSTAY_SEED={SEED}")
    rng, outcomes = random.Random(SEED), {}
    with Cluster(1, program=released_binary(INFERRING)) as cluster:
        for _ in range(CASES // len(PAYLOADS) // INTEGRATIONS_PER_BROKER):
            broker = Broker(cluster)
            for _ in range(INTEGRATIONS_PER_BROKER):
                text = rng.choice(["", "", "strict | "]) + " | ".join(rng.choices(STEPS, k=rng.randint(1, 3)))
                create(broker, text, REPUBLISH)
                outcomes |= {(broker, text, given): sent(broker, text, given) for given in PAYLOADS}
        restart_with(cluster, binary())
        compared = 0
        for case, theirs in outcomes.items():
            if (ours := sent(*case)) is not None:
                compared += 1
                assert theirs is not None and len(ours) == len(theirs), (case, ours, theirs)
                for (topic, payload_now, retain), old in zip(ours, theirs, strict=True):
                    assert (topic, retain) == old[::2] and is_same_value(payload_now, old[1]), (case, ours, theirs)
        assert len(outcomes) / 4 < compared < sum(theirs is not None for theirs in outcomes.values())


def test_a_stored_program_adds_no_user_property_and_a_stored_url_blocks_no_update():
    with Cluster(1, program=released_binary(INFERRING)) as cluster, contextlib.closing(Webhook()) as hook:
        hook.start()
        broker, text = Broker(cluster), "strict | .user_properties.pin = .payload.pin | .payload |= {temp}"
        integration = create(broker, text, REPUBLISH)
        ambiguous = create(broker, "", {"webhook": {"url": hook.url.replace("://", "://ann:password@") + "/a@b"}}, "unused")
        restart_with(cluster, binary())
        call(ambiguous, "PATCH", description="changed")
        broker.publish("t", [PIN])
        assert integration.wait_drained().dead_letters == 1
        call(integration, "PATCH", transform=text + " # Checked")
        call(integration, "POST", "/deadLetters:replay")
        assert integration.wait_drained().delivered == 1


def test_a_stored_program_drops_no_property_that_its_target_sent():
    with Cluster(1, program=released_binary(INFERRING)) as cluster, contextlib.closing(Webhook()) as hook:
        hook.start()
        broker, text = Broker(cluster), 'strict | {topic: "out", payload}'
        republisher = create(broker, text, REPUBLISH, "in")
        webhook = create(broker, "strict | {payload}", {"webhook": {"url": hook.url}}, "in")
        restart_with(cluster, binary())
        client = Client5(cluster.nodes[0]["mqtt"], broker.login)
        client.connect("five")
        client.subscribe("out")
        client.publish("in", b"1", user=[("site", "north")])
        assert (republisher.wait_drained().dead_letters, webhook.wait_drained().delivered) == (1, 1)
        sample = ["--broker", broker.id, "--topic", "in", "--payload", "1", "--user-property", "site=north"]
        errors = cluster.run("integration", "try", "--transform", text, *sample)[2]
        assert "no user_properties" in errors, errors
        call(republisher, "PATCH", transform='{topic: "out", payload, user_properties}')
        call(republisher, "POST", "/deadLetters:replay")
        assert client.message().properties == {"user": [("site", "north")]}
        client.disconnect()


def test_applying_an_unchanged_file_leaves_a_stored_program_as_it_is():
    with Cluster(1, program=released_binary(INFERRING)) as cluster:
        table = "[[broker.integration]]\nname = 'copy'\nmqtt_topics = ['#']\ntarget.republish = {}\n"
        table += "transform = 'select(.payload)'\n"
        (file := cluster.folder / "apply.toml").write_text(f"folder = '{cluster.folder_id}'\n[[broker]]\nname = 'plant'\n{table}")
        (sample := cluster.folder / "payload").write_bytes(BINARY)
        assert cluster.run("apply", file)[0] == 0
        restart_with(cluster, binary())
        assert cluster.run("apply", file)[0] == 0
        flags = ["--broker", "plant", "--folder-id", cluster.folder_id, "--topic", "t", "--payload-file", sample]
        status, _, error = cluster.run("integration", "try", "--integration", "copy", *flags)
        assert status == 1 and "neither JSON nor text" in error, error


def test_every_right_value_of_a_release_stays(jq, broker, releases):  # noqa: F811
    """The manuals promise the results of jq, and the documented ones where jq has an error."""
    print(f"MAINSTAY_SEED={SEED}")
    rng, right = random.Random(SEED), dict.fromkeys(releases, 0)
    for _ in range(CASES // 10):
        text = f'[.[] | [try (({program(rng)}) | [.]) catch "error"] | tojson]'
        given = f"[{','.join(payload(rng) for _ in range(10))}]"
        command = ["prlimit", f"--as={JQ_MEMORY}", jq, LENIENT + text]
        reference = subprocess.run(command, input=given, capture_output=True, text=True, check=False)
        if re.search("cannot allocate memory", reference.stderr):
            continue
        expected = json.loads(reference.stdout)
        ours = json.loads(sent(broker, f".payload |= {text}", given.encode())[0][1])
        for version, old in releases.items():
            results = sent(old, f".payload |= {text}", given.encode())
            for one, theirs, wanted in zip(ours, json.loads(results[0][1]) if results else [], expected, strict=False):
                right[version] += theirs == wanted
                assert theirs != wanted or one == theirs, (version, text, given)
    print(f"right results: {right}")
    assert min(right.values()) > CASES / 2


def test_a_node_of_the_previous_release_infers_no_payload_for_a_newer_program():
    with Cluster(1, program=released_binary(INFERRING)) as cluster:
        broker = Broker(cluster)
        restart_with(cluster, binary())
        bare, whole = (create(broker, text, REPUBLISH) for text in ('{topic: "a"}', '# Copies\nstrict | {topic: "a", payload}'))
        restart_with(cluster, released_binary(INFERRING))
        broker.publish("t", [PIN])
        assert (bare.wait_drained().dead_letters, whole.wait_drained().delivered) == (1, 1)
