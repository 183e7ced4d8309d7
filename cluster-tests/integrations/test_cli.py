"""`mainstay iot integration` with a real node and a webhook: each command, and what every integration does."""

import base64
import contextlib
import hashlib
import hmac
import json
import os
import re
import signal
import ssl
import subprocess

import pytest

from integration import WAIT, Integration
from servers.mosquitto import Mosquitto
from servers.webhook import Webhook
from source import Broker, unique
from support import admin, packets
from support.polling import until
from support.ports import free_port

SECRET = "Sup3r-secret-value"
MIB = 1 << 20


@pytest.fixture
def hook():
    with contextlib.closing(Webhook()) as hook:
        hook.start()
        yield hook


@pytest.fixture
def unused():
    """A loopback address at which nothing listens."""
    return f"127.0.0.1:{free_port()}"


def run(cluster, *arguments, stdin=""):
    """As in the shell of a user who has set the variables that `dev` prints."""
    variables = {
        "MAINSTAY_ENDPOINT": cluster.nodes[0]["api"],
        "MAINSTAY_TOKEN": cluster.token,
        "MAINSTAY_FOLDER_ID": cluster.folder_id,
        "SSL_CERT_FILE": cluster.ca,
    }
    command = [cluster.program, "iot", "integration", *map(str, arguments)]
    environment = os.environ | variables
    return subprocess.run(command, env=environment, input=stdin, capture_output=True, text=True, timeout=WAIT, check=False)


def text(cluster, *arguments, **options):
    done = run(cluster, *arguments, **options)
    assert done.returncode == 0, done.stderr
    return done.stdout


def refusal(cluster, *arguments, code=2):
    done = run(cluster, *arguments)
    assert done.returncode == code, done.stdout + done.stderr
    assert SECRET not in done.stdout + done.stderr
    return done.stderr


def rows(table):
    header, *others = ([cell.strip() for cell in line.split("|")[1:-1]] for line in table.splitlines() if line.startswith("|"))
    return [dict(zip(header, row, strict=True)) for row in others]


def status(integration):
    lines = text(integration.cluster, "status", integration.id).splitlines()
    return {name: value.strip() for name, value in (line.split(":", 1) for line in lines)}


def payloads(hook):
    return [message.payload for message in hook.received()]


def sample_headers(integration, hook):
    assert integration.cli("test")["delivered"]
    return hook.requests()[-1].headers


def events(hook, count):
    until(lambda: f"{count} events: {hook.messages()}", lambda: len(hook.messages()) >= count, WAIT)
    first = {}
    for message in hook.messages():
        first.setdefault(message["event_metadata"]["event_id"], message["details"])
    return list(first.values())


def metrics(integration):
    pattern = rf'mainstay_integration_(\w+)\{{integration="{integration.id}",.*\}} (\d+)'
    found = (re.fullmatch(pattern, line) for line in admin.metrics(integration.cluster.nodes[0]))
    return {match[1]: int(match[2]) for match in found if match}


# --- Managing


def test_an_integration_is_created_shown_listed_and_deleted_by_name(cluster, broker, hook):
    name = unique("hook")
    created = json.loads(text(cluster, "create", "--name", name, *broker.flags, "--webhook", hook.url, "--json"))
    assert (created["name"], created["broker_id"], created["mqtt_topics"]) == (name, broker.id, ["#"])
    assert (created["delivery"]["batch_size"], created["delivery"]["batch_cutoff"]) == ("1", "1s")
    assert f"url: {hook.url}\n" in text(cluster, "get", name)
    for selector in ([created["id"]], ["--id", created["id"]], ["--name", name], [name, *broker.flags]):
        assert text(cluster, "get", *selector, "--jq", ".id") == created["id"] + "\n"
    assert json.loads(text(cluster, "get", name, "--format", "json-rest"))["mqttTopics"] == ["#"]

    broker.publish("t", [b"one"])
    Integration(cluster, created["id"]).wait_drained()
    assert payloads(hook) == [b"one"]
    row = {"ID": created["id"], "NAME": name, "REGISTRY OR BROKER": broker.id, "TARGET": hook.url}
    row |= {"STATE": "RUNNING", "BACKLOG": "0", "DEAD LETTERS": "0"}
    assert rows(text(cluster, "list", *broker.flags)) == [row]
    assert row in rows(text(cluster, "list"))

    assert text(cluster, "delete", name) == ""
    assert f'no integration named "{name}" in folder' in refusal(cluster, "get", name, code=1)
    assert "NOT_FOUND" in refusal(cluster, "status", created["id"], code=1)


def test_a_name_that_is_not_unique_needs_its_registry_or_broker(cluster, broker, registry, hook):
    name = unique("twin")
    of_broker, of_registry = (source.integration(*hook.flags(), name=name) for source in (broker, registry))
    assert "several integrations of the folder" in refusal(cluster, "delete", name)
    broker_name = cluster.iot("broker", "get", broker.id)["name"]
    registry_name = cluster.iot("registry", "get", registry.id)["name"]
    assert text(cluster, "get", name, "--broker-name", broker_name, "--jq", ".id").strip() == of_broker.id
    assert text(cluster, "get", name, "--registry-name", registry_name, "--jq", ".id").strip() == of_registry.id
    assert "ALREADY_EXISTS" in refusal(cluster, "create", name, *broker.flags, *hook.flags(), code=1)
    assert len(rows(text(cluster, "list", "--limit", "1"))) == 1


def test_async_prints_the_operation(broker, hook):
    integration = broker.integration(*hook.flags())
    for command in (["pause"], ["resume"], ["update", "--description", "d"], ["dead-letters purge"], ["delete"]):
        operation = integration.cli(*command, "--async")
        assert operation["done"] and operation["metadata"]["integration_id"] == integration.id


def test_update_changes_only_what_is_given(cluster, broker, hook):
    integration = broker.integration(
        *hook.flags(), "--mqtt-topic", "a/#", "--mqtt-topic", "b", "--connection-events", "--description", "first",
        "--batch-size", "7", "--batch-cutoff", "250ms", "--retry-attempts", "3", "--retry-interval", "1m30s",
        "--backlog-limit", "100MiB", "--full-backlog", "drop",
    )
    expected = integration.cli("get")
    assert expected["mqtt_topics"] == ["a/#", "b"]
    assert expected["delivery"] == {
        "batch_size": "7", "batch_cutoff": "0.250s", "retry_attempts": "3", "retry_interval": "90s",
        "backlog_bytes": str(100 * MIB), "full_backlog": "DROP_OLDEST",
    }
    expected["delivery"]["batch_cutoff"], expected["name"] = "0s", unique("renamed")
    assert integration.cli("update", "--batch-cutoff", "0s", "--new-name", expected["name"]) == expected

    del expected["mqtt_topics"], expected["description"], expected["delivery"]["retry_attempts"]
    expected["delivery"]["full_backlog"] = "HOLD_PUBLISHERS"
    assert integration.cli("update", "--clear", "mqtt-topic,description,retry-attempts", "--clear", "full-backlog") == expected
    assert "would forward nothing" in refusal(cluster, "update", integration.id, "--clear", "connection-events", code=1)
    assert "no changes were specified" in refusal(cluster, "update", integration.id)
    assert "cannot be used with" in refusal(cluster, "update", integration.id, "--clear=batch-size", "--batch-size=2")
    assert "--table does not apply to a --webhook target" in refusal(cluster, "update", integration.id, "--table", "t")


def test_secrets_are_replaced_and_cleared_one_by_one(cluster, broker, hook, unused):
    integration = broker.integration(*hook.flags(), "--bearer-token", SECRET, "--header", "X-A=1=a", "--header", "X-B: 2,b")
    headers = sample_headers(integration, hook)
    assert (headers["authorization"], headers["x-a"], headers["x-b"]) == (f"Bearer {SECRET}", "1=a", "2,b")

    integration.cli("update", "--header", "x-a=new", "--header", "X-C=3")
    headers = sample_headers(integration, hook)
    assert (headers["authorization"], headers["x-a"], headers["x-b"], headers["x-c"]) == (f"Bearer {SECRET}", "new", "2,b", "3")

    integration.cli("update", "--remove-header", "x-b", "--clear", "bearer-token")
    assert {"authorization", "x-a", "x-b", "x-c"} & set(sample_headers(integration, hook)) == {"x-a", "x-c"}
    assert "X-C" in refusal(cluster, "update", integration.id, "--remove-header", "X-B")
    assert "target.webhook.headers" in refusal(cluster, "update", integration.id, "--webhook", f"http://{unused}/", code=1)

    integration.cli("update", "--clear", "header", "--header", "X-D=4")
    assert {"x-a", "x-c", "x-d"} & set(sample_headers(integration, hook)) == {"x-d"}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_secrets_come_from_files_and_standard_input(cluster, broker, hook, tmp_path, encoding):
    file = tmp_path / "secret"
    file.write_bytes(f"{SECRET} \r\n".encode(encoding))
    integration = broker.integration(*hook.flags(), "--bearer-token-file", file, "--signing-secret-file", file)
    headers = sample_headers(integration, hook)
    assert headers["authorization"] == f"Bearer {SECRET}"
    signed = f"{headers['x-mainstay-timestamp']}.".encode() + hook.requests()[-1].body
    assert headers["x-mainstay-signature"].endswith(hmac.new(SECRET.encode(), signed, hashlib.sha256).hexdigest())

    integration.cli("update", "--clear", "bearer-token", "--username", "user", "--password-file", file)
    assert sample_headers(integration, hook)["authorization"] == "Basic " + base64.b64encode(f"user:{SECRET}".encode()).decode()
    text(cluster, "update", integration.id, "--read-password", stdin="typed word\n")
    assert sample_headers(integration, hook)["authorization"] == "Basic " + base64.b64encode(b"user:typed word").decode()


def test_certificates_are_read_as_people_save_them(cluster, broker, tmp_path):
    certificate, key = tmp_path / "certificate.pem", tmp_path / "key.pem"
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=hook"]
    command += ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    subprocess.run([*command, "-out", certificate, "-keyout", key], check=True, capture_output=True)
    der, both = tmp_path / "ca.der", tmp_path / "both.pem"
    der.write_bytes(ssl.PEM_cert_to_DER_cert(certificate.read_text()))
    both.write_bytes((key.read_text() + certificate.read_text()).replace("\n", "\r\n").encode("utf-16"))
    with contextlib.closing(Webhook(certificate, key, certificate)) as hook:
        hook.start()
        files = ["--target-ca-file", der, "--target-cert-file", both, "--target-key-file", both]
        integration = broker.integration(*hook.flags(), *files)
        assert integration.cli("test")["delivered"]
    pem, tls = certificate.read_text(), integration.cli("get")["target"]["webhook"]["tls"]
    assert tls == {"ca_certificate": pem, "client_certificate": pem, "client_key": "***"}
    assert "no private key" in refusal(cluster, "update", integration.id, "--target-key-file", certificate, code=1)
    pasted = refusal(cluster, "update", integration.id, "--target-key-file", key.read_text(), code=1)
    assert "--target-key-file" in pasted and key.read_text().splitlines()[1] not in pasted


def test_the_flags_of_each_target_reach_its_fields(cluster, broker, unused):
    integration = broker.integration(
        "--kafka", f"{unused}, {unused}", "--kafka-topic", "t", "--kafka-format", "raw", "--sasl-mechanism", "scram-sha-256",
        "--username", "u", "--password", SECRET, "--target-ca-file", cluster.ca, "--no-idempotence",
    )
    kafka = integration.cli("update", "--kafka-tls", "--kafka-topic", "other")["target"]["kafka"]
    assert kafka.pop("tls")["ca_certificate"].startswith("-----BEGIN CERTIFICATE-----")
    assert kafka == {
        "bootstrap_servers": [unused, unused], "topic": "other", "format": "RAW", "sasl_mechanism": "SCRAM_SHA_256",
        "username": "u", "password": "***", "disable_idempotence": True,
    }
    assert "tls" not in integration.cli("update", "--clear", "kafka-tls", "--password", SECRET)["target"]["kafka"]
    assert integration.cli("update", "--kafka-tls")["target"]["kafka"]["tls"] == {}

    url = f"postgres://user@{unused}/iot"
    assert "--postgres needs --table" in refusal(cluster, "update", integration.id, "--postgres", url)
    assert integration.cli("update", "--postgres", url, "--table", "a")["target"] == {"postgres": {"url": url, "table": "a"}}
    integration.cli("update", "--password", SECRET)
    assert integration.cli("update", "--table", "b")["target"] == {"postgres": {"url": url, "table": "b", "password": "***"}}
    assert integration.cli("update", "--columns", "event_id, temp")["target"]["postgres"]["columns"] == ["event_id", "temp"]
    assert "columns" not in integration.cli("update", "--clear", "columns")["target"]["postgres"]

    url = f"mqtt://{unused}"
    flags = ["--inbound-topic", "in/#", "--local-prefix", "in/", "--remote-prefix", "r/", "--client-id", "c"]
    shown = broker.integration("--mqtt", url, *flags).cli("get")
    assert "mqtt_topics" not in shown
    assert shown["target"]["mqtt"] == {
        "url": url, "client_id": "c", "inbound_topics": ["in/#"], "local_prefix": "in/", "remote_prefix": "r/",
    }


def test_a_connection_runs_the_exports_of_its_database(cluster, registry, unused):
    database = unique("/database")
    export = ["--name", "export", "--database", database, "--stream", "s", "--stream-service-account-id", "a"]
    cluster.iot("registry", "yds-export", "add", *registry.flags, *export)
    assert [row["TARGET"] for row in rows(text(cluster, "list", *registry.flags))] == [""]
    assert "--kafka" in refusal(cluster, "connection", "set", "--database", database)

    flags = ["--database", database, "--kafka", unused, "--username", "u", "--password", SECRET, "--batch-size", "5"]
    connection = json.loads(text(cluster, "connection", "set", *flags, "--json"))
    assert (connection["kafka"]["password"], connection["delivery"]["batch_size"]) == ("***", "5")
    assert {"ID": connection["id"], "DATABASE": database, "KAFKA": unused} in rows(text(cluster, "connection", "list"))
    assert [row["TARGET"] for row in rows(text(cluster, "list", *registry.flags))] == [f"kafka://{unused}/s"]

    text(cluster, "connection", "delete", "--database", database)
    assert [row["TARGET"] for row in rows(text(cluster, "list", *registry.flags))] == [""]


# --- Transforms


def trial(broker, program, *flags):
    return ["try", *broker.flags, "--transform", program, "--topic", "a/b", *flags]


def test_a_transform_and_its_target_are_set_changed_and_cleared(cluster, broker, hook):
    program = 'select(.payload > 1) | .topic = "out"'
    integration = broker.integration("--republish", "--topic", "in", "--transform", program)
    created = integration.cli("get")
    assert (created["transform"], created["target"]) == (program, {"republish": {}})
    assert [row["TARGET"] for row in rows(text(cluster, "list", *broker.flags))] == ["republish"]
    assert status(integration)["filtered"] == "0"
    assert integration.cli("update", "--republish") == created
    assert "required for target.republish" in refusal(cluster, "update", integration.id, "--clear", "transform", code=1)
    assert "line 1, column" in refusal(cluster, "update", integration.id, "--transform", "select(", code=1)

    assert integration.cli("update", *hook.flags(), "--webhook-body", "array")["target"]["webhook"]["format"] == "ARRAY"
    assert integration.cli("update", "--webhook-body", "lines")["target"]["webhook"]["format"] == "LINES"
    assert integration.cli("update", "--clear", "webhook-body")["transform"] == program
    broker.publish("in", [b"1", b"2"])
    integration.wait_drained()
    assert "transform" not in integration.cli("update", "--clear", "transform")
    broker.publish("in", [b"0"])
    integration.wait_drained()
    assert [(one.topic, one.payload) for one in hook.received()] == [("out", b"2"), ("in", b"0")]
    assert (status(integration)["delivered"], status(integration)["filtered"]) == ("2", "1")
    assert integration.cli("update", "--republish", "--transform", program) == created


def test_try_prints_each_result_as_a_line(cluster, broker, tmp_path):
    program = '., {payload: "x\\u001b y", retain: true}, {topic: "c", payload: ("/wA=" | @base64d)}'
    assert text(cluster, *trial(broker, program, "--payload", '{"z": 12345678901234567890123,\n"a": 1}')).splitlines() == [
        '{"topic":"a/b","payload":{"z":12345678901234567890123,"a":1},"retain":false}',
        '{"topic":"a/b","payload":"x\\u001b y","retain":true}',
        '{"topic":"c","payload":null,"payload_base64":"/wA=","retain":false}',
    ]
    assert text(cluster, *trial(broker, "select(.payload > 0)", "--payload", "-5")) == ""

    file, device = tmp_path / "payload", "are" + "d" * 17
    file.write_bytes(b"\xff\r\n")
    program = "{payload: [.payload_base64, .client_id, .username, .device_id, .qos, .retain, .user_properties]}"
    flags = ["--client-id", "c", "--username", "u", "--device-id", device, "--qos", "2", "--retain", "--user-property", "k=v=w"]
    shown = text(cluster, *trial(broker, program, "--payload-file", file, *flags, "--jq", ".payload"))
    assert json.loads(shown) == ["/w0K", "c", "u", device, 2, True, {"k": "v=w"}]


def test_try_reports_a_filtered_message_and_ignored_fields(cluster, broker):
    for program, flags, note in [
        ("empty", [], "the message is filtered"),
        (".celsius = 31", [], 'warning: the field "celsius" of a result is ignored'), (".qos = 2", [], 'field "qos"'),
        ("{payload: {a: 1}}", ["--columns", "b"], 'the field "a" of a payload is ignored'),
    ]:
        done = run(cluster, *trial(broker, program, *flags))
        assert done.returncode == 0 and note in done.stderr, program
    assert run(cluster, *trial(broker, '.topic = "c"')).stderr == ""


def test_try_applies_the_rules_of_a_target(cluster, broker, hook):
    for program, flags, problem in [
        ('.topic = "$SYS/x"', ["--republish"], "does not begin with $"),
        (".payload = [1]", ["--columns", "a"], "not a JSON object"),
        (r'.payload = "a\nb"', ["--webhook-body", "lines"], "newline"),
    ]:
        assert problem in refusal(cluster, *trial(broker, program, *flags), code=1)
        assert run(cluster, *trial(broker, program)).returncode == 0
    integration = broker.integration(*hook.flags(), "--webhook-body", "lines", "--transform", ".payload += .payload")
    stored = ["try", "--integration", integration.id, "--topic", "t", "--payload"]
    assert json.loads(text(cluster, *stored, "a"))["payload"] == "aa"
    assert "newline" in refusal(cluster, *stored, "a\n", code=1)
    assert json.loads(text(cluster, *stored, "a\n", "--transform", "."))["payload"] == "a\n"


def test_try_fails_with_the_error_and_prints_no_result(cluster, broker):
    done = run(cluster, *trial(broker, '., error("too\\u001bhot")'))
    assert (done.returncode, done.stdout) == (1, "") and r"too\u{1b}hot" in done.stderr
    assert "line 2, column 3" in refusal(cluster, *trial(broker, ".\n| nope"), code=1)
    assert "topic: " in refusal(cluster, "try", *broker.flags, "--transform", ".", "--topic", "a/#", code=1)
    assert "--transform" in refusal(cluster, "try", *broker.flags, "--topic", "t")
    assert "--broker or --registry" in refusal(cluster, "try", "--transform", ".", "--topic", "t")


@pytest.mark.parametrize(("encoding", "newline"), [("utf-8", "\r"), ("utf-8-sig", "\r\n"), ("utf-16", "\r\n")])
def test_a_transform_file_is_read_as_people_save_it(cluster, broker, tmp_path, encoding, newline):
    file, program = tmp_path / "unit.jq", '# Adds the unit.\n.payload = "\\(.payload) °C"\n'
    file.write_bytes(program.replace("\n", newline).encode(encoding))
    shown = text(cluster, "try", *broker.flags, "--transform-file", file, "--topic", "t", "--payload", "21")
    assert json.loads(shown)["payload"] == "21 °C"
    assert broker.integration("--republish", "--transform-file", file).cli("get")["transform"] == program


# --- Bad input and secrets

HOOK = "--webhook http://ADDRESS/"


@pytest.mark.parametrize(("flags", "code", "expected"), [
    ("", 2, "give the target by --webhook"),
    (f"{HOOK} --kafka ADDRESS", 2, "cannot be used with"),
    (f"{HOOK} --registry-id other", 2, "cannot be used with"),
    ("--kafka ADDRESS", 2, "--kafka needs --kafka-topic"),
    (f"{HOOK} --kafka-topic t", 2, "--kafka-topic does not apply to a --webhook target; it is for --kafka"),
    (f"{HOOK} --inbound-topic t", 2, "--inbound-topic does not apply"),
    (f"--mqtt mqtt://ADDRESS --bearer-token {SECRET}", 2, "--bearer-token does not apply to a --mqtt target"),
    ("--postgres postgres://u@ADDRESS/d --table t --username u", 2, "--username does not apply to a --postgres target"),
    (f"{HOOK} --columns a", 2, "--columns does not apply to a --webhook target; it is for --postgres"),
    ("--postgres postgres://u@ADDRESS/d --table t --columns a,,b", 1, "postgres.columns"),
    ("--republish", 2, "--republish needs --transform"),
    (f"--republish --transform . --password {SECRET}", 2, "--password does not apply to a --republish target"),
    (f"{HOOK} --transform=", 2, "--transform is empty"),
    (f"{HOOK} --transform .|nope", 1, "line 1, column 3: nope is not a known"),
    (f"{HOOK} --transform-file /dev/null", 1, "--transform-file: it is empty"),
    (f"{HOOK} --transform-file missing.jq", 1, "cannot read missing.jq"),
    (f"{HOOK} --batch-cutoff 5", 2, "expected a duration such as"),
    (f"{HOOK} --backlog-limit 5M", 2, "expected a size such as"),
    (f"{HOOK} --retry-attempts 0", 2, "expected a number from 1"),
    (f"{HOOK} --full-backlog wait", 2, "drop, hold"),
    (f"{HOOK} --batch-size 1001", 1, "batch_size"),
    (f"{HOOK} --retry-interval 1ms", 1, "retry_interval"),
    (f"{HOOK} --backlog-limit 1KiB", 1, "backlog_bytes"),
    (f"{HOOK} --mqtt-topic a/#/b", 1, "mqtt_topics"),
    (f"--webhook ftp://user:{SECRET}@ADDRESS/", 1, "webhook.url"),
    (f"{HOOK} --header {SECRET}", 2, "--header number 1: expected NAME=VALUE"),
    (f"{HOOK} --header Authorization: Bearer {SECRET}", 2, "--header number 1"),
    (f"{HOOK} --username u --password two {SECRET}", 2, "quote a value"),
    (f"{HOOK} --bearer-token=", 2, "--bearer-token is empty"),
    (f"{HOOK} --bearer-token --{SECRET}", 2, "--bearer-token is followed by an option"),
    (f"{HOOK} --password {SECRET} --read-password", 2, "cannot be used with"),
    (f"{HOOK} --read-password={SECRET}", 2, "unexpected value '***' for '--read-password'"),
    (f"{HOOK} --password-file {SECRET}", 1, "the file of --password-file: No such file"),
    (f"{HOOK} --bearer-token-file /dev/null", 1, "--bearer-token-file: it is empty"),
    (f"{HOOK} --target-ca-file /dev/null", 1, "--target-ca-file: no certificate"),
    (f"postgres://u:{SECRET}@ADDRESS/d --table t", 2, "unexpected argument"),
])
def test_bad_input_is_refused_in_words_and_without_its_secret(cluster, broker, unused, flags, code, expected):
    assert expected in refusal(cluster, "create", "bad", *broker.flags, *flags.replace("ADDRESS", unused).split(), code=code)
    assert cluster.iot("integration", "list", *broker.flags) == []


def test_what_is_missing_is_named(cluster, broker, unused):
    assert "--name" in refusal(cluster, "create", *broker.flags, "--webhook", f"http://{unused}/")
    assert "--broker or --registry" in refusal(cluster, "create", "name", "--webhook", f"http://{unused}/")
    for command in ("get", "status", "dead-letters", "dead-letters purge"):
        assert "name the integration" in refusal(cluster, *command.split())


def test_no_command_shows_a_secret(cluster, broker, hook):
    hook.behave("401", echo="authorization")
    name = unique("secret")
    target = ["--webhook", f"{hook.url}?key={SECRET}", "--bearer-token", f"-{SECRET}", "--header", f"X-Key={SECRET}"]
    shown = [run(cluster, "create", name, *broker.flags, *target, "--signing-secret", SECRET, "--debug", "--async")]
    integration = Integration(cluster, text(cluster, "get", name, "--jq", ".id").strip())
    broker.integrations.append(integration)
    broker.publish("t", [b"one"])
    integration.wait_error("401")
    for command in (["get", name], ["list"], ["status", name], ["test", name], ["update", name, "--signing-secret", SECRET]):
        shown += [run(cluster, *command, "--debug", "--format", form) for form in ("text", "json")]
    assert all(done.stdout and "debug:" in done.stderr for done in shown)
    assert SECRET not in "".join(done.stdout + done.stderr for done in shown) + cluster.output()


# --- Status, retries and dead letters


def test_test_shows_the_response_and_fails_if_it_was_not_delivered(cluster, broker, hook):
    integration = broker.integration(*hook.flags())
    assert re.fullmatch(r"delivered in \d\w+: HTTP 200 OK.*\n", text(cluster, "test", integration.id))
    hook.behave("503")
    done = run(cluster, "test", integration.id)
    assert done.returncode == 1 and re.match(r"not delivered after \d\w+: HTTP 503", done.stdout)
    hook.stop()
    done = run(cluster, "test", integration.id, "--json")
    assert done.returncode == 1 and "cannot connect" in json.loads(done.stdout)["response"]


def test_status_shows_the_error_and_the_backlog_until_the_target_recovers(cluster, broker, hook):
    integration = broker.integration(*hook.flags(), "--retry-interval", "100ms", "--backlog-limit", "10MiB")
    node = cluster.nodes[integration.owner()]["name"]
    assert status(integration) == {
        "state": f"RUNNING on node {node}", "last error": "none", "backlog": "0 messages, 0 B of 10.0 MiB",
        "dead letters": "0", "delivered": "0", "dropped": "0",
    }
    hook.behave("503")
    broker.publish("t", [b"1", b"2", b"3"])
    integration.wait_error("503")
    shown = status(integration)
    assert shown["state"] == f"RETRYING on node {node}"
    assert re.fullmatch(r"HTTP 503 Service Unavailable.* \(since [-\d]+T[:\d]+Z\)", shown["last error"])
    assert re.fullmatch(r"3 messages, \d+ B of 10.0 MiB, the oldest is \d\w+ old", shown["backlog"])
    assert re.fullmatch(r"[.\d]+s", integration.cli("status")["backlog_age"])

    hook.behave()
    integration.wait("it recovers", lambda now: now.delivered == 3 and now.state == "RUNNING")
    assert payloads(hook) == [b"1", b"2", b"3"]
    assert "503" in status(integration)["last error"]


def test_status_shows_the_protocol_of_a_bridge(broker, hook):
    with contextlib.closing(Mosquitto()) as remote:
        remote.start()
        integration = broker.integration(*remote.flags())
        until("the status has the protocol", lambda: status(integration).get("protocol") == "MQTT 5", WAIT)
        integration.cli("update", *hook.flags())
        assert "protocol" not in status(integration)


def test_a_paused_integration_queues_until_it_is_resumed(broker, hook):
    integration = broker.integration(*hook.flags())
    # Its deliveries show that there was time to forward.
    witness = broker.integration("--webhook", hook.url + "/witness")
    assert integration.cli("pause")["paused"]
    broker.publish("t", [b"1", b"2"])
    witness.wait_drained()
    assert status(integration)["state"].startswith("PAUSED") and integration.status().backlog_messages == 2
    assert {request.path for request in hook.requests()} == {"/hook/witness"}
    assert "paused" not in integration.cli("resume")
    assert integration.wait_drained().delivered == 2
    assert payloads(hook) == [b"1", b"2", b"1", b"2"]


def test_dead_letters_are_listed_replayed_with_their_ids_and_purged(cluster, broker, hook):
    bad = [b"bad\x1b[2J\n\xff", b"bad-2", b"bad-3" + b"x" * 100, b"bad-4"]
    hook.behave(reject=bad)
    name = unique("letters")
    integration = broker.integration(*hook.flags(), "--batch-size", "10", "--batch-cutoff", "50ms", name=name)
    broker.publish("t/\u202e", [b"first", *bad, b"last"])
    assert integration.wait_drained().dead_letters == 4
    assert payloads(hook) == [b"first", b"last"]

    table = text(cluster, "dead-letters", name)
    assert table == text(cluster, "dead-letters", "list", name)
    listed = rows(table)
    assert [row["PAYLOAD"] for row in listed] == [r"bad\u{1b}[2J\n" + "\ufffd", "bad-2", "bad-3" + "x" * 27 + "…", "bad-4"]
    assert all(row["TOPIC OR EVENT"] == r"t/\u{202e}" and "HTTP 422" in row["ERROR"] for row in listed)
    assert [base64.b64decode(letter["payload"]) for letter in integration.cli("dead-letters")] == bad
    assert rows(text(cluster, "dead-letters", name, "--limit", "2")) == listed[:2]

    hook.behave()
    numbers = [row["NUMBER"] for row in listed]
    assert text(cluster, "dead-letters", "purge", name, "--number", numbers[1]) == "purged 1 dead letter\n"
    assert "NOT_FOUND" in refusal(cluster, "dead-letters", "replay", name, "--number", numbers[1], code=1)
    assert text(cluster, "dead-letters", "replay", name, "--number", f"{numbers[0]},{numbers[2]}") == "replayed 2 dead letters\n"
    assert integration.wait_drained().dead_letters == 1
    assert [(one.id, one.payload) for one in hook.received()[2:]] == [(listed[at]["EVENT ID"], bad[at]) for at in (0, 2)]
    assert "after list, replay or purge" in refusal(cluster, "dead-letters", *broker.flags, "purge", name)
    assert text(cluster, "dead-letters", "--jq", ".count", "purge", name) == "1\n"
    assert text(cluster, "dead-letters", "replay", name) == "replayed 0 dead letters\n"
    assert rows(text(cluster, "dead-letters", name)) == []


def test_a_message_becomes_a_dead_letter_after_its_retries(broker, hook):
    hook.behave("500")
    integration = broker.integration(*hook.flags(), "--retry-attempts", "2", "--retry-interval", "300ms")
    broker.publish("t", [b"one"])
    assert integration.wait_drained().dead_letters == 1
    first, second, third = hook.requests()
    assert min(second.time - first.time, third.time - second.time) >= 0.29
    (letter,) = integration.cli("dead-letters")
    assert "HTTP 500" in letter["error"]

    hook.behave()
    assert integration.cli("dead-letters replay") == {"count": "1"}
    integration.wait("it recovers", lambda now: now.delivered == 1 and now.state == "RUNNING")
    assert hook.received() == [(letter["event_id"], "t", b"one")]


# --- The limit of the backlog


def large(count):
    return [b"%05d" % number + bytes(16_000) for number in range(count)]


def test_a_full_backlog_drops_and_counts_the_oldest(broker, hook):
    flags = ["--backlog-limit", "1MiB", "--full-backlog", "drop", "--batch-size", "20", "--batch-cutoff", "0s"]
    integration = broker.integration(*hook.flags(), *flags)
    integration.cli("pause")
    sent = large(200)
    broker.publish("t", sent)
    full = integration.status()
    assert full.dropped > 0 and full.dropped + full.backlog_messages == len(sent)
    assert MIB // 4 < full.backlog_bytes <= MIB
    assert status(integration)["dropped"] == str(full.dropped) == str(metrics(integration)["dropped_total"])
    integration.cli("resume")
    integration.wait_drained()
    assert payloads(hook) == sent[full.dropped:]


def test_a_full_backlog_holds_publishers_and_loses_nothing(broker, hook):
    flags = ["--backlog-limit", "1MiB", "--full-backlog", "hold", "--batch-size", "20", "--batch-cutoff", "0s"]
    integration = broker.integration(*hook.flags(), *flags, "--mqtt-topic", "t")
    integration.cli("pause")
    client, sent = broker.client(), []

    def is_acknowledged(seconds):
        return client.read_until(lambda: len(client.seen[packets.PUBACK]) == len(sent), seconds)

    for packet_id, payload in enumerate(large(200), 1):
        client.send(packets.publish("t", payload, 1, packet_id))
        sent.append(payload)
        until("a PUBACK, or a full backlog", lambda: is_acknowledged(0.5) or integration.status().holds_publishers, WAIT)
        if not is_acknowledged(1):
            break
    assert MIB // 2 < len(client.seen[packets.PUBACK]) * len(sent[0]) < 2 * MIB and not is_acknowledged(0)
    assert status(integration)["backlog"].endswith("publishers are held")
    broker.publish("other", [b"is not held"])

    integration.cli("resume")
    assert is_acknowledged(WAIT)
    drained = integration.wait_drained()
    assert (drained.dropped, drained.holds_publishers) == (0, False)
    assert payloads(hook) == sent


# --- Events and wills


def test_events_are_in_order_and_have_their_reasons(registry, hook):
    integration = registry.integration(*hook.flags(), "--connection-events")
    assert "mqtt_topics" not in integration.cli("get")
    device = registry.device()
    first = device.client("pump")
    address = first.address()
    first.publish(device.topic, b"is not forwarded")
    device.client("pump").disconnect(WAIT)
    events(hook, 4)
    device.client("pump").reset()
    events(hook, 6)
    device.client("pump", keep_alive=1)
    got = events(hook, 8)

    assert [event["event"] for event in got] == ["connected", "disconnected"] * 4
    assert [event["reason"] for event in got[1::2]] == ["takeover", "client_disconnect", "io_error", "keepalive_timeout"]
    assert {(event["registry_id"], event["device_id"], event["client_id"]) for event in got} == {(registry.id, device.id, "pump")}
    assert (got[0]["address"], got[0]["protocol"]) == (address, "3.1.1")
    connections = [int(event["connection_id"]) for event in got]
    assert connections[::2] == connections[1::2] == sorted(set(connections))


def test_a_will_is_forwarded(broker, hook):
    broker.integration(*hook.flags(), "--mqtt-topic", "wills/+")
    broker.client(will=("wills/polite", b"not sent")).disconnect(WAIT)
    broker.client(will=("wills/lost", b"gone")).reset()
    (will,) = until("the will arrives", hook.received, WAIT)
    assert (will.topic, will.payload) == ("wills/lost", b"gone")


@pytest.mark.parametrize("victim", ["the forwarding node", "another node"])
def test_the_clients_of_a_killed_node_are_reported(three_nodes, hook, victim):
    with Broker(three_nodes) as broker:
        integration = broker.integration(*hook.flags(), "--connection-events", "--mqtt-topic", "#")
        node = (integration.owner() + (victim == "another node")) % 3
        broker.client("orphan", node=node, will=("wills/orphan", b"gone"))
        events(hook, 1)
        integration.wait_drained()
        three_nodes.end_node(node, signal.SIGKILL)
        events(hook, 3)
        broker.client("orphan", node=(node + 1) % 3)
        got = [event for event in events(hook, 4) if "event" in event]
        assert [(event["event"], event.get("reason")) for event in got] == [
            ("connected", None), ("disconnected", "node_down"), ("connected", None),
        ]
        assert got[0]["connection_id"] == got[1]["connection_id"] != got[2]["connection_id"]
        assert [(will.topic, will.payload) for will in hook.received()] == [("wills/orphan", b"gone")]


# --- Metrics


def test_metrics_follow_an_integration_until_it_is_deleted(cluster, broker, hook):
    def requests():
        return admin.counted(cluster.nodes[0], "mainstay_integration_requests_total", "result")

    before, name = requests(), unique("measured")
    hook.behave(reject=[b"bad"])
    integration = broker.integration(*hook.flags(), "--backlog-limit", "2MiB", "--retry-interval", "100ms", name=name)
    broker.publish("t", [b"1", b"bad", b"2"])
    integration.wait_drained()
    expected = {
        "backlog_messages": 0, "backlog_bytes": 0, "backlog_limit_bytes": 2 * MIB, "backlog_age_seconds": 0, "dead_letters": 1,
        "failing": 0, "paused": 0, "delivered_total": 2, "filtered_total": 0, "dead_lettered_total": 1, "dropped_total": 0,
        "expired_total": 0,
    }
    assert metrics(integration) == expected
    labels = f'integration="{integration.id}",name="{name}",resource="{broker.id}"'
    assert f"mainstay_integration_delivered_total{{{labels}}} 2" in admin.metrics(cluster.nodes[0])
    assert [requests()[result] - before.get(result, 0) for result in ("delivered", "rejected")] == [2, 1]

    hook.behave("503")
    broker.publish("t", [b"3"])
    integration.wait_error("503")
    until("the backlog ages", lambda: metrics(integration)["backlog_age_seconds"] > 0, WAIT, 0.2)
    failing = metrics(integration)
    assert (failing["failing"], failing["backlog_messages"]) == (1, 1) and failing["backlog_bytes"] > 0
    assert requests()["failed"] > before.get("failed", 0)
    integration.cli("pause")
    assert metrics(integration)["paused"] == 1
    integration.cli("delete")
    assert metrics(integration) == {}
