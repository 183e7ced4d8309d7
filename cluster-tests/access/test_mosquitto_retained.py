"""`mainstay import mosquitto --retained-from`, with a real Mosquitto."""

import contextlib
import json
import os
import urllib.parse

import pytest
from integrations.servers.received import unavailable
from mosquitto_files import WAIT, entry, installation, password_of, program
from support import pki
from support.client import Client
from support.client5 import Client5
from support.packets import PUBACK, Login
from support.ports import free_port
from support.spaces import unique

NOTHING = {"created": 0, "updated": 0, "unchanged": 0, "removed": 0}
PASSWORD = password_of("admin")
SETTINGS = "sys_interval 1\n"


@pytest.fixture
def site(cluster, tmp_path):
    if not program():
        unavailable("mosquitto is not installed")
    with installation(cluster, tmp_path) as site:
        yield site


@contextlib.contextmanager
def admin(address, kind=Client5):
    client = kind(address, Login("admin", PASSWORD), seconds=WAIT)
    try:
        client.connect(unique("admin"))
        yield client
    finally:
        client.drop()


def start(site, messages, acl=None, more=""):
    """Starts Mosquitto with retained messages, each as its topic, payload and QoS."""
    site.configure(entry("admin") + entry("limited"), acl, SETTINGS + more)
    site.start(program())
    retain(site, messages)


def retain(site, messages):
    """In MQTT 3.1.1, whose PUBACK does not say that nobody has subscribed."""
    with admin(site.address, Client) as client:
        for topic, payload, qos in messages:
            client.publish(topic, payload, qos, retain=True)
        client.ping()


def source(site, name="admin"):
    return ["--retained-from", f"mqtt://{name}:{urllib.parse.quote(password_of(name))}@{site.address}"]


def attempt(site, *flags):
    """The exit code, summary and standard error of an import that may leave messages out."""
    code, out, err = site.attempt(*flags, "--default", "--format", "json")
    assert out, err
    return code, json.loads(out), err


def received(site, count):
    """The first retained messages that a subscriber of the node gets."""
    with admin(site.cluster.nodes[0]["mqtt"]) as client:
        client.subscribe("#")
        messages = [client.message() for _ in range(count)]
    assert all(message.retain for message in messages)
    return {message.topic: message for message in messages}


def test_home_assistants_discovery_is_copied_and_a_repeat_publishes_only_changes(site):
    """More messages of each QoS than Mosquitto's default queue of 1,000 holds."""
    messages = [
        (f"homeassistant/sensor/device-{n // 12}/sensor-{n % 12}/config", f'{{"name":"{n:300}"}}'.encode(), n % 2)
        for n in range(2_400)
    ]
    messages += [("zigbee2mqtt/bridge/devices", bytes(range(256)) * 400, 0), ("/кухня//свет", b"on", 1)]
    start(site, messages)
    planned = site.load(*source(site), "--default", "--dry-run")
    assert planned["retained"] == {**NOTHING, "created": len(messages)} and not site.exists()
    summary = site.load(*source(site), "--default")
    assert summary["retained"] == planned["retained"] and summary["retained_skipped"] == 0 and summary["retained_verified"]
    assert f"received all {len(messages)} retained messages" in summary["stderr"]
    assert {(one.topic, one.payload, one.qos) for one in received(site, len(messages)).values()} == set(messages)

    changed = ("zigbee2mqtt/bridge/devices", messages[-2][1][:-1] + b"!", 0)
    retain(site, [changed])
    with admin(site.cluster.nodes[0]["mqtt"]) as client:
        client.subscribe(("#", 0x20))  # Retain Handling 2: only live messages.
        repeated = site.load(*source(site))
        assert repeated["retained"] == {**NOTHING, "updated": 1, "unchanged": len(messages) - 1}
        assert "may be newer" in repeated["stderr"] and changed[0] in repeated["stderr"]
        assert client.message()[:3] == changed
        client.expect_quiet()


def test_properties_are_copied_over_tls_with_a_login_from_the_environment(site, monkeypatch):
    server, port = pki.root(site.directory).issue("CN=old"), free_port()
    certificate, key = server.files()
    start(site, [("exactly/once", b"2", 2)], more=f"listener {port} 127.0.0.1\ncertfile {certificate}\nkeyfile {key}\n")
    properties = {
        "payload_format": 1, "content_type": "text/plain", "response_topic": "reply", "correlation_data": b"\0\xff",
        "user": [("b", "1"), ("a", "2"), ("b", "3")],
    }
    with admin(site.address) as client:
        client.expect_id(PUBACK, client.publish("request", "text", retain=True, wait=False, message_expiry=3_600, **properties))
    url = ["--retained-from", f"mqtts://127.0.0.1:{port}"]
    code, _, err = site.attempt(*url)
    assert code == 1 and "MOSQUITTO_PASSWORD" in err and not site.exists(), err

    login = {"MOSQUITTO_USERNAME": "admin", "MOSQUITTO_PASSWORD": PASSWORD}
    monkeypatch.setattr(site.cluster, "environment", {**os.environ, **login})
    assert "published at QoS 2 are stored at QoS 1" in site.load(*url, "--default")["stderr"]
    found = received(site, 2)
    assert 3_000 < found["request"].properties.pop("message_expiry") <= 3_600
    assert found["request"].properties == properties and found["exactly/once"].qos == 1

    # Without the configuration, only --ca has the server's certificate.
    retain(site, [("later", b"1", 0)])
    arguments = ["import", "mosquitto", *url, "--format", "json"]
    code, _, err = site.cluster.run(*arguments)
    assert code == 1 and "--ca FILE" in err, err
    summary = json.loads(site.cluster.local(*arguments, "--ca", server.file()))
    assert summary["retained"]["created"] == 1 and summary["users"] == NOTHING


def test_messages_that_mosquitto_drops_fail_the_import_until_its_queue_is_unlimited(site):
    persistence = f"persistence true\npersistence_location {site.directory}/\n"
    limits = "max_queued_bytes 20000\nmax_inflight_bytes 20000\n"
    start(site, [(f"a/{n}", b"x" * 1_000, n % 2) for n in range(200)], more=persistence + limits)
    code, summary, err = attempt(site, *source(site))
    assert code == 1 and "of its 200 retained messages" in err and "`max_queued_messages 0`" in err, err
    assert summary["retained_skipped"] == 200 - summary["retained"]["created"] > 0
    site.processes.stop()
    site.configure(entry("admin"), None, f"{SETTINGS}{persistence}max_queued_messages 0\n")
    site.start(program())
    assert site.load(*source(site))["retained"]["created"] == summary["retained_skipped"]
    assert len(received(site, 200)) == 200


def test_hidden_topics_are_counted_or_the_missing_check_is_named(site):
    acl = "user admin\ntopic #\ntopic $app/#\nuser limited\ntopic read open/#\ntopic read $SYS/#\n"
    start(site, [("open/1", b"1", 1), ("closed/1", b"1", 1), ("$app/1", b"1", 1)], acl)
    code, summary, err = attempt(site, *source(site, "limited"))
    assert (code, summary["retained_skipped"]) == (1, 2) and "sent 1 of its 3 retained messages" in err, err
    summary = site.load(*source(site))
    assert summary["retained"] == {**NOTHING, "created": 1, "unchanged": 1}
    assert "warning: --retained-from: received 2 retained messages, but cannot check" in summary["stderr"]
    assert not summary["retained_verified"]


def test_messages_over_a_limit_are_named_and_the_others_copied(site):
    large = [(f"large/{mib}", b"x" * (mib * 2**20 + 1), 1) for mib in (1, 17)]
    start(site, [("a", b"1", 0), *large, ("t" * 1_025, b"1", 0), ("z", b"x" * 2**20, 0)])
    _, _, err = attempt(site, *source(site), "--dry-run")
    assert '"large/1": it has 1048577 bytes' in err, err
    code, summary, err = attempt(site, *source(site))
    assert (code, summary["retained"]["created"], summary["retained_skipped"]) == (1, 2, 3), err
    assert '"large/1": skipped' in err and "the topic has 1025 bytes" in err and "larger than 16 MiB are skipped: 1" in err
    assert received(site, 2).keys() == {"a", "z"}


def test_a_bad_url_or_login_writes_nothing_and_shows_no_login(site):
    start(site, [])
    for url, expected, message in [
        (f"http://someone:hunter2@{site.address}", 2, "expected mqtt://"),
        ("mqtt://someone:hunter2", 2, "expected mqtt://"),
        (f"mqtt://:hunter2@{site.address}", 2, "a password needs a user name"),
        (f"mqtt://someone:hunter2@x@{site.address}", 1, "refused the connection"),
        (f"mqtt://someone:hunter2@127.0.0.1:{free_port()}", 1, "cannot read retained messages from 127.0.0.1"),
    ]:
        code, out, err = site.attempt("--retained-from", url, "--debug")
        assert code == expected and message in err and "hunter2" not in out + err and "someone" not in out + err, err
    code, _, err = site.cluster.run("import", "mosquitto", "mqtt://someone:hunter2@localhost")
    assert code == 2 and "--retained-from" in err and "hunter2" not in err
    code, _, err = site.cluster.run("import", "mosquitto", *source(site), "--broker", site.broker, *site.folder())
    assert code == 1 and "does not exist; import mosquitto.conf" in err and not site.exists()
