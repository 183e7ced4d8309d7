"""The webhook target against an HTTP server: body, authentication, TLS, responses, connections and secrets."""

import base64
import contextlib
import email.utils
import json
import os
import re
import subprocess
import threading
import time
import uuid
from datetime import datetime
from pathlib import Path

import pytest

from integration import WAIT, Integration
from servers.webhook import Webhook
from source import Broker, new_api, unique
from support.api import Api
from support.cluster import Cluster
from support.packets import Login
from support.polling import until
from support.spaces import PASSWORD, cli

MANUAL = Path(__file__).parents[2] / "node/docs/integrate/webhooks.md"
FAST_RETRIES = ["--retry-interval", "100ms"]


@contextlib.contextmanager
def running(*tls):
    with contextlib.closing(Webhook(*tls)) as hook:
        hook.start()
        yield hook


@pytest.fixture
def hook():
    with running() as hook:
        yield hook


@pytest.fixture(scope="module")
def pki(tmp_path_factory):
    """NAME.pem and NAME.key for two CAs, and for a server at 127.0.0.1 and a client of the first."""
    directory = tmp_path_factory.mktemp("pki")
    leaf = ["-CA", "ca.pem", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1"]
    for name, flags in {"ca": [], "other-ca": [], "server": leaf, "client": leaf}.items():
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{name}.key"]
        command = ["openssl", "req", "-x509", *key, "-subj", f"/CN={name}", "-out", f"{name}.pem", *flags]
        subprocess.run(command, cwd=directory, check=True, capture_output=True)
    return directory


def numbered(count):
    return [b"%d" % number for number in range(count)]


def wait_messages(hook, count):
    return until(lambda: f"{count} messages: {hook.messages()}", lambda: len(all := hook.messages()) >= count and all, WAIT)


def payloads(hook):
    return [message.payload for message in hook.received()]


def probe(integration):
    """Whether the sample of `test` was delivered, and the description of the response."""
    result = new_api(integration.cluster).good("POST", integration.path + ":test", {})
    return result.get("delivered", False), result["response"]


def manual_example():
    """The names that the receiver of the manual defines."""
    names = {"__name__": "receiver"}
    exec(re.search(r"```python\n(.*?)```", MANUAL.read_text(), re.DOTALL)[1], names)
    return names


def test_a_registry_sends_the_body_of_a_trigger(registry, hook):
    device, payload = registry.device(), bytes(range(256))
    registry.integration(*hook.flags())
    device.publish([payload])
    registry.publish(f"$devices/{device.id}/commands", [b""])

    event, command = wait_messages(hook, 2)
    metadata = event["event_metadata"]
    assert json.loads(hook.requests()[0].body) == {"messages": [{
        "event_metadata": {
            "event_id": str(uuid.UUID(metadata["event_id"])),
            "event_type": "yandex.cloud.events.iot.IoTMessage",
            "created_at": metadata["created_at"],
        },
        "details": {
            "registry_id": registry.id,
            "device_id": device.id,
            "mqtt_topic": device.topic,
            "payload": base64.b64encode(payload).decode(),
        },
    }]}
    assert abs(datetime.fromisoformat(metadata["created_at"]).timestamp() - hook.requests()[0].time) < WAIT
    topic = f"$devices/{device.id}/commands"
    assert command["details"] == {"registry_id": registry.id, "device_id": "", "mqtt_topic": topic, "payload": ""}
    assert command["event_metadata"]["event_id"] != metadata["event_id"]


def test_a_broker_sends_the_body_of_a_trigger(broker, hook):
    broker.integration(*hook.flags())
    topic = 'a "quoted"/back\\slash/é'
    broker.publish(topic, [b"on"])

    [message] = wait_messages(hook, 1)
    assert message["event_metadata"]["event_type"] == "yandex.cloud.events.iot.IoTBrokerMessage"
    assert message["details"] == {"broker_id": broker.id, "mqtt_topic": topic, "payload": "b24="}
    [request] = hook.requests()
    assert request.path == "/hook"
    assert request.headers.keys() == {"host", "content-type", "content-length", "user-agent"}
    assert (request.headers["host"], request.headers["content-type"]) == (f"127.0.0.1:{hook.port}", "application/json")


def test_connection_events_are_messages_of_their_own_types(registry, hook):
    device = registry.device()
    registry.integration(*hook.flags(), "--connection-events")
    device.client("meter").disconnect()

    connected, disconnected = wait_messages(hook, 2)
    assert connected["event_metadata"]["event_type"] == "mainstay.events.ClientConnected"
    assert disconnected["event_metadata"]["event_type"] == "mainstay.events.ClientDisconnected"
    address, connection = connected["details"]["address"], connected["details"]["connection_id"]
    assert address.startswith("127.0.0.1:") and connection.isdigit()
    both = {"registry_id": registry.id, "device_id": device.id, "username": "", "client_id": "meter", "connection_id": connection}
    assert connected["details"] == both | {"event": "connected", "address": address, "protocol": "3.1.1"}
    assert disconnected["details"] == both | {"event": "disconnected", "reason": "client_disconnect"}


def plain_bodies(hook, count):
    requests = until(lambda: f"{count} requests: {hook.requests()}", lambda: len(all := hook.requests()) >= count and all, WAIT)
    return [json.loads(request.body) for request in requests]


def user_login(broker, name):
    cli(broker.cluster, "user", "add", name, "--broker", broker.id, "--password", PASSWORD)
    return Login(f"{broker.id}/{name}", PASSWORD)


def test_the_plain_format_names_the_user_of_events_messages_and_wills(broker, hook):
    login = user_login(broker, 'al"ice')
    broker.integration(*hook.flags(), "--webhook-format", "plain", "--connection-events", "--mqtt-topic", "#")
    client = broker.client("lamp", login, will=("status", "offline"))
    client.publish("state", ' {"on": true} ', retain=True)
    for payload in ("on", "21.5", "", "{broken", b"\xff\x00"):
        client.publish("state", payload)
    client.drop()

    connected, *others = plain_bodies(hook, 9)
    assert all(uuid.UUID(body.pop("id")) and datetime.fromisoformat(body.pop("time")) for body in (connected, *others))
    who = {"device_id": "", "username": 'al"ice', "client_id": "lamp"}
    message = who | {"event": "message", "topic": "state", "qos": 1, "retain": False}
    assert connected.items() >= (who | {"event": "connected"}).items()
    assert others[:6] == [
        message | {"payload": {"on": True}, "retain": True},
        *(message | {"payload": payload} for payload in ("on", 21.5, "", "{broken")),
        message | {"payload": None, "payload_base64": "/wA="},
    ]
    assert {(body["event"], body["username"], body.get("payload")) for body in others[6:]} == {
        ("message", 'al"ice', "offline"), ("disconnected", 'al"ice', None),
    }


def test_a_plain_batch_is_an_array_and_a_replayed_dead_letter_keeps_its_user(broker, hook):
    integration = broker.integration(*hook.flags(), "--webhook-format", "plain", "--batch-size", "10")
    hook.behave("400")
    broker.publish("t", ["first"], user_login(broker, "bob"))
    until("a dead letter", integration.dead_letters, WAIT)
    hook.behave()
    new_api(broker.cluster).good("POST", integration.path + "/deadLetters:replay", {})
    delivered = until("the replay", lambda: [request for request in hook.requests() if request.status == 200], WAIT)
    assert [(body["username"], body["payload"]) for body in json.loads(delivered[0].body)] == [("bob", "first")]

    integration.cli("update", "--webhook-format", "trigger")
    broker.publish("t", ["second"])
    until("the body of a trigger", lambda: b'"mqtt_topic":"t"' in hook.requests()[-1].body, WAIT)


def test_batches_keep_the_order_and_share_a_connection(broker, hook):
    integration = broker.integration(*hook.flags(), "--batch-size", "10", "--batch-cutoff", "100ms")
    integration.cli("pause")
    broker.publish("t", numbered(95))
    integration.cli("resume")
    integration.wait_drained()

    assert payloads(hook) == numbered(95)
    assert max(len(request.messages()) for request in hook.requests()) == 10
    assert len({request.connection for request in hook.requests()}) == 1


def test_a_body_stays_below_the_limit_of_a_cloud_function(broker, hook):
    integration = broker.integration(*hook.flags(), "--batch-size", "1000")
    integration.cli("pause")
    sent = [number.ljust(100_000) for number in numbered(50)]
    broker.publish("t", sent)
    integration.cli("resume")
    integration.wait_drained()

    assert payloads(hook) == sent
    assert 1_000_000 < max(request.length for request in hook.requests()) < 3_500_000


def test_at_most_16_requests_are_in_flight(broker, hook):
    hook.behave("hang")
    integration = broker.integration(*hook.flags())
    for number in numbered(20):
        broker.publish("t", [number])
    until("16 requests hang", lambda: len(hook.requests()) >= 16, WAIT)
    assert integration.status().backlog_messages == 20
    assert len(hook.requests()) == 16

    hook.behave()
    integration.wait_drained()
    assert sorted(payloads(hook)) == sorted(numbered(20))


@pytest.mark.parametrize(("user", "flags", "expected"), [
    ("", ["--bearer-token", "t0ken"], "Bearer t0ken"),
    ("", ["--username", "user", "--password", "p@ss:é"], "Basic dXNlcjpwQHNzOsOp"),
    ("user:p%40ss:%C3%A9@", [], "Basic dXNlcjpwQHNzOsOp"),
    ("", ["--header", "Authorization=Api-Key a=b"], "Api-Key a=b"),
])
def test_authentication_and_headers(broker, hook, user, flags, expected):
    url = hook.url.replace("://", f"://{user}") + "?a=%20&b"
    integration = broker.integration("--webhook", url, *flags, "--header", "X-Site=north", "--header", "Content-Type=text/plain")
    assert probe(integration) == (True, "HTTP 200 OK")

    [request] = hook.requests()
    assert request.path == "/hook?a=%20&b"
    assert request.headers.items() >= {"authorization": expected, "x-site": "north", "content-type": "text/plain"}.items()
    assert request.headers["host"] == f"127.0.0.1:{hook.port}"


def test_the_receiver_of_the_manual_prints_signed_messages(broker, capsys):
    example = manual_example()
    with example["ThreadingHTTPServer"](("127.0.0.1", 0), example["Receiver"]) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            url = ["--webhook", f"http://127.0.0.1:{server.server_port}/iot"]
            integration = broker.integration(*url, "--signing-secret", example["SECRET"].decode())
            broker.publish("t", [b"a", b"b"])
            assert integration.wait_drained().last_error == ""
            is_delivered, response = probe(broker.integration(*url))
            assert not is_delivered and response.startswith("HTTP 401 ")
        finally:
            server.shutdown()
    assert capsys.readouterr().out == "t b'a'\nt b'b'\n"


def test_the_receiver_of_the_manual_verifies_the_signature(broker, hook):
    broker.integration(*hook.flags(), "--signing-secret", "signing-key")
    broker.publish("t", [b"a"])
    wait_messages(hook, 1)

    [request], is_signed = hook.requests(), manual_example()["is_signed"]
    timestamp, signature = request.headers["x-mainstay-timestamp"], request.headers["x-mainstay-signature"]
    assert is_signed(b"signing-key", timestamp, signature, request.body)
    assert not is_signed(b"other-key", timestamp, signature, request.body)
    assert not is_signed(b"signing-key", str(int(timestamp) - 1), signature, request.body)
    assert not is_signed(b"signing-key", timestamp, signature, request.body + b" ")


def test_tls_verifies_the_server_with_the_given_ca(broker, pki):
    with running(pki / "server.pem", pki / "server.key") as hook:
        ca = ["--target-ca-file", str(pki / "ca.pem")]
        for flags, error in [
            (hook.flags(), "CA that is not trusted"),
            ([*hook.flags(), "--target-ca-file", str(pki / "other-ca.pem")], "CA that is not trusted"),
            (["--webhook", hook.url.replace("127.0.0.1", "localhost"), *ca], "certificate is for other names"),
        ]:
            is_delivered, response = probe(broker.integration(*flags, "--mqtt-topic", "none"))
            assert not is_delivered and error in response
        assert not hook.requests()

        integration = broker.integration(*hook.flags(), *ca)
        broker.publish("t", numbered(3))
        integration.wait_drained()
        assert payloads(hook) == numbered(3)


def test_tls_presents_a_client_certificate(broker, pki):
    with running(pki / "server.pem", pki / "server.key", pki / "ca.pem") as hook:
        flags = [*hook.flags(), "--target-ca-file", str(pki / "ca.pem")]
        assert not probe(broker.integration(*flags))[0]
        assert not hook.requests()
        identity = ["--target-cert-file", str(pki / "client.pem"), "--target-key-file", str(pki / "client.key")]
        integration = broker.integration(*flags, *identity)
        assert probe(integration) == (True, "HTTP 200 OK")
        assert "PRIVATE KEY" not in json.dumps(integration.cli("get"))


def test_the_wrong_scheme_is_explained(broker, hook):
    is_delivered, response = probe(broker.integration("--webhook", hook.url.replace("http:", "https:")))
    assert not is_delivered and response.startswith(f"cannot connect to https://127.0.0.1:{hook.port}: ")


@pytest.mark.parametrize("status", ["401", "404", "500"])
def test_a_fault_of_the_target_is_retried_and_makes_no_dead_letter(broker, hook, status):
    hook.behave(status)
    integration = broker.integration(*hook.flags(), *FAST_RETRIES)
    broker.publish("t", numbered(3))
    integration.wait_error(f"HTTP {status} ")
    until("the request is retried", lambda: len(hook.requests()) >= 3, WAIT)

    hook.behave()
    assert integration.wait_drained().dead_letters == 0
    assert payloads(hook) == numbered(3)


def test_a_redirect_is_not_followed(broker, hook):
    with running() as other:
        hook.behave("307", headers={"Location": other.url})
        integration = broker.integration(*hook.flags())
        broker.publish("t", [b"a"])
        status = integration.wait_error("HTTP 307 Temporary Redirect: redirects are not followed")
        assert (status.backlog_messages, status.dead_letters) == (1, 0)
        assert not other.requests()


def test_a_rejected_message_becomes_a_dead_letter_and_blocks_no_other(broker, hook):
    hook.behave(reject=[b"3", b"17"])
    integration = broker.integration(*hook.flags(), "--batch-size", "20")
    broker.publish("t", numbered(20))
    assert integration.wait_drained().dead_letters == 2
    assert payloads(hook) == [payload for payload in numbered(20) if payload not in (b"3", b"17")]
    letters = integration.dead_letters()
    assert {letter["error"] for letter in letters} == {"HTTP 422 Unprocessable Entity: invalid payload"}

    hook.behave()
    integration.cli("dead-letters replay")
    integration.wait_drained()
    replayed = [(message.id, message.payload) for message in hook.received()[18:]]
    assert replayed == [(letters[0]["eventId"], b"3"), (letters[1]["eventId"], b"17")]


@pytest.mark.parametrize("form", ["seconds", "date"])
def test_retry_after_is_honored(broker, hook, form):
    integration = broker.integration(*hook.flags(), *FAST_RETRIES)
    date = int(time.time()) + 4
    hook.behave("429", headers={"Retry-After": "2" if form == "seconds" else email.utils.formatdate(date, usegmt=True)})
    broker.publish("t", [b"a"])
    until("the first request", hook.requests, WAIT)
    hook.behave()
    integration.wait_drained()

    first, second = hook.requests()[:2]
    assert second.time >= (first.time + 2 if form == "seconds" else date) - 0.1


@pytest.mark.parametrize("mode", ["close-idle", "close-reused"])
def test_a_request_on_a_closed_connection_is_repeated_on_a_new_one(broker, hook, mode):
    """https://github.com/emqx/emqx/issues/4775"""
    hook.behave(mode)
    integration = broker.integration(*hook.flags(), "--retry-interval", "1h")
    broker.publish("t", numbered(20))
    assert integration.wait_drained().last_error == ""
    assert payloads(hook) == numbered(20)


@pytest.mark.parametrize("mode", ["endless", "stall"])
def test_a_body_without_end_after_200_is_a_delivery(broker, hook, mode):
    hook.behave(mode)
    integration = broker.integration(*hook.flags())
    broker.publish("t", numbered(3))
    assert integration.wait_drained().last_error == ""
    assert payloads(hook) == numbered(3)
    assert len({request.connection for request in hook.requests()}) == 3
    is_delivered, response = probe(integration)
    assert is_delivered and len(response) < 300


def test_a_stopped_target_is_named_and_gets_its_backlog_without_new_traffic(broker, hook):
    integration = broker.integration(*hook.flags())
    broker.publish("t", [b"before"])
    integration.wait_drained()
    hook.stop()
    broker.publish("t", [b"during"])
    integration.wait_error(f"cannot connect to http://127.0.0.1:{hook.port}: nothing listens there")

    hook.start()
    integration.wait_drained()
    assert payloads(hook) == [b"before", b"during"]


def test_a_request_to_a_frozen_target_times_out_and_is_repeated_with_its_id(broker, hook):
    integration = broker.integration(*hook.flags())
    hook.freeze()
    broker.publish("t", [b"a"])
    integration.wait_error(f"no response from http://127.0.0.1:{hook.port} within 30 s")

    hook.thaw()
    integration.wait_drained()
    first, second = wait_messages(hook, 2)
    assert first == second


def test_a_tenant_reaches_a_private_address_only_from_the_allow_list(cluster, broker, hook):
    token = cluster.local("token", "create", "--role", "editor", "--name", unique("tenant"), "--folder", cluster.folder_id)
    tenant = Api(cluster.nodes[0]["api"], token.split()[-1], cluster.ca)

    def create(url):
        body = {"brokerId": broker.id, "name": unique("hook"), "mqttTopics": ["#"], "target": {"webhook": {"url": url}}}
        return tenant.call("POST", "/mainstay/v1/integrations", body)

    code, body = create(hook.url)
    assert code in (400, 403) and "integrations.allowed_networks" in body["message"]

    # A name passes, and is refused by its address at each connection.
    code, body = create(hook.url.replace("127.0.0.1", "localhost"))
    assert code == 200, body
    broker.integrations.append(integration := Integration(cluster, body["response"]["id"]))
    broker.publish("t", [b"a"])
    integration.wait_error("integrations.allowed_networks")
    assert not probe(integration)[0]
    assert not hook.requests()


def test_no_secret_is_shown_even_if_the_target_echoes_it(hook):
    """https://github.com/emqx/emqx/pull/18386"""
    secret, basic = "hunter2", base64.b64encode(b"user:hunter2-password").decode().rstrip("=")
    common = ["--header", f"X-Key={secret}-header", "--signing-secret", f"{secret}-signing", *FAST_RETRIES]
    url, shown = f"{hook.url}?password={secret}-query", []
    with Cluster(1, environment=os.environ | {"MAINSTAY_LOG_LEVEL": "debug"}) as cluster, Broker(cluster) as broker:
        with_password = broker.integration("--webhook", url.replace("://", f"://user:{secret}-password@"), *common)
        # The end of an excerpt is inside this token.
        with_token = broker.integration("--webhook", url, "--bearer-token", secret * 100, *common)
        hook.behave("401")
        broker.publish("t", [b"a"])
        for echo, integration, expected in [
            ("path", with_password, "/hook?***"),
            ("credentials", with_password, "user:***"),
            ("Authorization", with_password, "Basic ***"),
            ("X-Key", with_token, "***"),
            ("Authorization", with_token, "Bearer ***"),
        ]:
            hook.behave("401", echo=echo)
            shown.append(integration.wait_error(f"HTTP 401 Unauthorized: {expected}").last_error)
            shown.append(response := cluster.run("iot", "integration", "test", integration.id))
            assert expected in response[1] + response[2]

        hook.behave("400", echo="path")
        api = new_api(cluster)
        for integration in (with_password, with_token):
            assert integration.wait_drained().dead_letters == 1
            shown += [integration.cli(command) for command in ("get", "status", "dead-letters list")]
            operation = api.call("PATCH", integration.path, {"updateMask": "description", "description": "new"})[1]
            shown += [operation, api.get(f"/operations/{operation['id']}")]
        shown += [cluster.iot("integration", "list", *broker.flags), api.get(f"/iot-broker/v1/brokers/{broker.id}/operations")]
        shown.append(refused := cluster.run("iot", "integration", "update", with_token.id, "--webhook", f"{url} x"))
        assert refused[0] != 0

        hook.stop()
        broker.publish("t", [b"b"])
        shown.append(with_password.wait_error("cannot connect").last_error)
        log = cluster.output()
    assert "HTTP 401" in log and "DEBUG" in log
    for text in [*map(str, shown), *log.splitlines()]:
        assert secret not in text and basic not in text, text
