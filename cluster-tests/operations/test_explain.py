"""`iot device explain` and `user explain`, each finding from its real fault."""

import os
import re
import shlex

import pytest
from support import pki
from support.cluster import Cluster
from support.packets import Login
from support.polling import until
from support.spaces import Space, cli, unique

WAIT = 20
COMMANDS = "$me/device/commands"


def of_device(space, login, *flags):
    return lambda: space.cluster.iot("device", "explain", login.user, *flags)


def of_user(space, name, *flags):
    return lambda: space.cli("user", "explain", name, *flags)


def codes(explanation):
    return [finding["code"] for finding in explanation.get("findings", [])]


def cause(explain, code, online=False):
    """Waits until this is the first finding, since the connection log is written in the background."""
    seen = []

    def first():
        seen[:] = [explain()]
        return codes(seen[0])[:1] == [code] and seen[0]["online"] == online

    until(lambda: f"{code} in {seen}", first, WAIT)
    return seen[0]["findings"][0] | {"summary": seen[0]["summary"]}


def assert_healthy(explain):
    summary = explain()["summary"]
    assert summary.endswith("is online and healthy."), summary


def follow(cluster, finding):
    """Runs the first command of a remedy."""
    command = shlex.split(re.search("`mainstay (.*?)`", finding["remedy"])[1])
    return cli(cluster, *command)


@pytest.fixture(scope="module")
def limited():
    limits = {"DEVICE_CONNECTIONS": "2", "DEVICE_SESSIONS": "1", "SESSION_QUEUE_MESSAGES": "1000"}
    limits |= {"SESSION_SUBSCRIPTIONS": "2", "USER_SUBSCRIPTIONS": "3"}
    limits |= {"MAX_PAYLOAD_BYTES": "32768", "SESSION_QUEUE_BYTES": "8388608", "SPACE_QUEUE_BYTES": "10000000"}
    with Cluster(1, environment=os.environ | {f"MAINSTAY_LIMITS_{key}": value for key, value in limits.items()}) as cluster:
        with Space(cluster, "registry") as registry:
            yield registry


def test_a_healthy_device_is_said_to_be_healthy(registry):
    device = registry.device()
    client = registry.client(device)
    assert codes(of_device(registry, device)()) == ["no_subscriptions"]
    assert client.subscribe(COMMANDS) == [1]
    code, out, err = registry.cluster.run("iot", "device", "explain", device.user)
    assert (code, err) == (0, "") and re.fullmatch(r'The device "device-\d+" is online and healthy\.\n', out), out
    client.disconnect()
    assert cause(of_device(registry, device), "client_disconnect")["severity"] == "INFO"


def test_no_credential_then_a_wrong_password_then_a_connection(cluster, registry):
    device = Login(cluster.apis[0].device(registry.id, "bare")["id"])
    explain = of_device(registry, device)
    password = follow(cluster, cause(explain, "no_credential"))["password"]
    assert device.user in cause(explain, "never_connected")["remedy"]

    refused = registry.connect(Login(device.user, "Not-the-password-1"))
    assert refused.code == 4
    finding = cause(explain, "wrong_password")
    assert finding["summary"] == 'The device "bare" is offline: a login had a wrong password.'
    assert refused.address() in finding["description"] and "Not-the" not in str(finding)
    assert re.fullmatch(r'The attempt came from [\d.:]+, with the client ID "client-\d+"\.', finding["evidence"]), finding

    client = registry.client(Login(device.user, password))
    until("the refusal is outdated", lambda: "wrong_password" not in codes(explain()), WAIT)
    assert_healthy(explain)
    client.reset()
    cause(explain, "io_error")
    assert codes(explain()) == ["io_error"]


def test_a_wrong_password_is_blamed_on_its_own_user_only(broker):
    broker.user("ann")
    broker.user('ann", x')
    assert broker.connect(broker.login("ann", "wrong")).code == 4
    finding = cause(of_user(broker, "ann"), "wrong_password")
    assert codes(of_user(broker, 'ann", x')()) == ["never_connected"]
    assert codes(broker.cluster.apis[0].get(f"/mainstay/v1/clients/{broker.id}/explanation")) == ["never_connected"]
    broker.client(broker.login("ann", follow(broker.cluster, finding)["password"]))


def test_unknown_and_expired_certificates(cluster, registry, tmp_path):
    root, device = pki.root(tmp_path), registry.device()
    assert registry.connect(Login(device.user), certificate=root.issue("CN=x").files(), ca=cluster.ca).code == 4
    assert "certificate add" in cause(of_device(registry, device), "unknown_certificate")["remedy"]

    expired = root.issue("CN=old", days=(-9, -2))
    old = Login(cluster.apis[0].device(registry.id, "old", certificates=[{"certificateData": expired.pem().decode()}])["id"])
    cause(of_device(registry, old), "certificate_expired")


def test_an_expired_certificate_of_a_trusted_ca(cluster, broker, tmp_path):
    root = pki.root(tmp_path)
    broker.cli("issuer", "set", "factory", "--ca-cert", root.file())
    broker.user("meter")
    expired = root.issue("CN=meter", days=(-9, -2))
    assert broker.connect(broker.login("meter", None), certificate=expired.files(), ca=cluster.ca).code == 4
    assert "expired" in cause(of_user(broker, "meter"), "refused_by_issuer")["description"]


def test_a_disabled_registry_device_or_user(cluster, registry, broker):
    device, user = registry.device(), broker.user("bob")
    for space, login, explain, disable, code in [
        (registry, device, of_device(registry, device), ["iot", "registry", "disable", registry.id], "registry_disabled"),
        (registry, device, of_device(registry, device), ["iot", "device", "disable", device.user], "disabled"),
        (broker, user, of_user(broker, "bob"), ["user", "disable", "bob", *broker.flags], "disabled"),
    ]:
        cli(cluster, *disable)
        assert space.connect(login).code == 5
        follow(cluster, cause(explain, code))
        assert code not in codes(explain())
        space.client(login)


def test_a_refused_filter_and_a_denied_publish(registry, broker):
    device = registry.device()
    client = registry.client(device)
    assert client.subscribe("$devices/+/events") == [0x80]
    assert "$devices/+/events" in cause(of_device(registry, device), "filter_refused", online=True)["description"]
    client.publish("$me/device/config", wait=False)
    assert "$me/device/config" in cause(of_device(registry, device), "publish_denied")["description"]

    reader = broker.client5(broker.user("reader", "--role", "readonly"))
    reader.publish("home/door", wait=False)
    assert "mainstay user check reader" in cause(of_user(broker, "reader"), "publish_denied", online=True)["remedy"]


def test_a_denied_topic_is_named_until_it_is_permitted_whatever_the_reconnects(broker):
    user, explain = broker.user("plug", "--rule", "allow all home/#"), of_user(broker, "plug")
    for _ in range(3):
        client = broker.client(user, "plug")
        client.publish("tele/plug/STATE", wait=False)
        assert client.wait_closed(WAIT)
    summary = cause(explain, "publish_denied")["summary"]
    assert summary.endswith('is offline: it published to "tele/plug/STATE" without permission.')
    assert broker.client(user, "plug").subscribe("home/#") == [1]
    finding = cause(explain, "publish_denied", online=True)
    assert finding["topic"] == "tele/plug/STATE" and finding["topic"] in finding["description"]
    assert "mainstay" not in finding["advice"]
    assert broker.id not in finding["remedy"] and "clientID" not in finding["description"]
    broker.cli("user", "update", "plug", "--rule", "allow all #")
    assert follow(broker.cluster, finding)["allowed"] and "publish_denied" not in codes(explain())
    broker.cli("user", "update", "plug", "--rule", "allow all home/#")
    assert "publish_denied" in codes(explain())


def test_the_subscription_limit_names_the_setting_of_the_login(limited):
    device = limited.device()
    assert limited.client(device).subscribe(*(f"{COMMANDS}/{number}" for number in range(3)))[-1] == 0x80
    assert "limits.session_subscriptions" in cause(of_device(limited, device), "subscription_limit", online=True)["advice"]
    with Space(limited.cluster) as broker:
        assert broker.client(broker.user("hass")).subscribe("a", "b", "c", "d")[-1] == 0x80
        assert "limits.user_subscriptions" in cause(of_user(broker, "hass"), "subscription_limit", online=True)["advice"]


def test_a_topic_is_checked_against_subscriptions_aliases_and_rules(cluster, registry, broker):
    device = registry.device()
    client = registry.client(device)
    assert client.subscribe("#") == [1]
    cause(of_device(registry, device), "aliases_only", online=True)
    cluster.apis[0].aliases(device.user, {"valve/": f"$devices/{device.user}/commands/valve/"})
    assert client.subscribe("$me/device/config") == [1]
    for topic, code in [
        ("valve/open", "topic_matches"),
        (f"{COMMANDS}/valve/open", "topic_matches"),
        (f"$devices/{device.user}/config", "topic_matches"),
        (COMMANDS, "topic_not_subscribed"),
        ("$me/device/events", "topic_not_readable"),
    ]:
        assert codes(of_device(registry, device, "--topic", topic)()) == [code], topic

    user = broker.user("eve", "--rule", "deny read home/safe", "--rule", "allow read home/#")
    assert broker.client(user).subscribe("home/+") == [1]
    for topic, code in [
        ("home/door", "topic_matches"),
        ("home/a/b", "topic_not_subscribed"),
        ("home/safe", "topic_not_readable"),
    ]:
        assert codes(of_user(broker, "eve", "--topic", topic)()) == [code], topic
    code, _, err = broker.run("user", "explain", "eve", "--topic", "home/#")
    assert code != 0 and 'topic: "home/#"' in err, err


def test_two_clients_with_one_id_are_named_by_their_addresses(registry):
    device, client_id = registry.device(), "twin\x1b[2J"
    clients = [registry.client(device, client_id) for _ in range(2)]
    assert clients[0].wait_closed(WAIT)
    assert_healthy(of_device(registry, device))
    clients += [registry.client(device, client_id) for _ in range(2)]
    finding = cause(of_device(registry, device), "duplicate_client_id", online=True)
    assert all(client.address() in finding["description"] for client in clients), finding
    out = registry.cluster.run("iot", "device", "explain", device.user)[1]
    assert "ERROR duplicate_client_id at " in out and "\x1b" not in out, out


def test_the_last_disconnect_leads_earlier_faults(registry):
    device = registry.device()
    for _ in range(4):
        client = registry.client(device, "twin")
    explain = of_device(registry, device)
    cause(explain, "duplicate_client_id", online=True)
    client.reset()
    assert cause(explain, "io_error")["summary"].endswith("is offline: its connection was lost without a DISCONNECT.")
    assert codes(explain()) == ["io_error", "duplicate_client_id"]


def test_a_device_name_in_a_topic_is_corrected(cluster, registry):
    device = Login(cluster.apis[0].device(registry.id, "pump-1")["id"])
    findings = of_device(registry, device, "--topic", "$devices/pump-1/commands")()["findings"]
    remedies = {finding["code"]: finding["remedy"] for finding in findings}
    assert f"$devices/{device.user}/commands" in remedies["topic_has_device_name"] and "topic_not_readable" not in remedies


def test_text_of_a_client_cannot_pose_as_a_command(registry):
    device, text = registry.device(), "run `this`"
    explain = of_device(registry, device)
    for _ in range(4):
        client = registry.client(device, text)
    quoted = cause(explain, "duplicate_client_id", online=True)
    assert client.subscribe(f"$devices/+/{text}") == [0x80]
    logged = cause(explain, "filter_refused", online=True)
    for shown in (quoted["summary"], quoted["description"], logged["description"]):
        assert r"run \u{60}this\u{60}" in shown and "`" not in shown, shown


def test_a_keep_alive_timeout(registry):
    device = registry.device()
    assert registry.client(device, keep_alive=1).wait_closed(WAIT)
    cause(of_device(registry, device), "keepalive_timeout")


def test_a_slow_consumer(broker):
    assert broker.client(broker.user("slow"), acknowledge=False).subscribe("load") == [1]
    publisher = broker.client(broker.own)
    for _ in range(1_100):
        publisher.publish("load", wait=False)
    cause(of_user(broker, "slow"), "slow_consumer", online=True)


def test_a_slow_consumer_among_many_clients_of_a_user(broker):
    user = broker.user("fleet")
    for number in range(20):
        broker.client(user, f"a-{number}")
    assert broker.client(user, "last", acknowledge=False).subscribe("load") == [1]
    broker.client(broker.own).publish("load")
    assert cause(of_user(broker, "fleet"), "slow_consumer", online=True)["client_id"] == "last"


def test_a_disabled_connection_log_is_pointed_out(cluster):
    with Space(cluster, "registry", logOptions={"disabled": True}) as registry:
        device = registry.device()
        explain = of_device(registry, device)
        assert codes(explain()) == ["never_connected", "log_limited"]
        follow(cluster, explain()["findings"][1])
        assert codes(explain()) == ["never_connected"]


def test_a_full_queue(limited):
    device = limited.device()
    client = limited.client(device, "pump", clean=False)
    assert client.subscribe(COMMANDS) == [1]
    client.disconnect(WAIT)
    backend, topic = limited.client(limited.own), f"$devices/{device.user}/commands"
    backend.publish(topic, "first")
    assert "messages_queued" in codes(of_device(limited, device)())
    for _ in range(1_000):
        backend.publish(topic, "more", wait=False)
    finding = cause(of_device(limited, device), "queue_full")
    assert finding["summary"].endswith('is offline: the queue of "pump" is full.')
    assert follow(limited.cluster, finding)[0]["topic"] == COMMANDS


def overflow(registry, sizes):
    """Sends payloads of these sizes to a new offline device, and returns its queue, which must be reported as full."""
    device = registry.device()
    client = registry.client(device, "pump", clean=False)
    assert client.subscribe(COMMANDS) == [1]
    client.disconnect(WAIT)
    cause(of_device(registry, device), "client_disconnect")
    backend, topic = registry.client(registry.own), f"$devices/{device.user}/commands"
    for size in sizes[:-1]:
        backend.publish(topic, bytes(size), wait=False)
    backend.publish(topic, bytes(sizes[-1]))
    cause(of_device(registry, device), "queue_full")
    queue = registry.cluster.iot("client", "get", "pump", "--principal-id", device.user)["client"]["queue"]
    assert queue["full"] and int(queue["messages"]) < len(sizes), queue
    return queue


@pytest.mark.parametrize("sizes", [[30_000] * 300, [100] * 128 + [30_000] * 300], ids=["equal sizes", "small first"])
def test_a_queue_that_overflows_by_bytes_is_full(limited, sizes):
    with Space(limited.cluster, "registry") as registry:
        queue = overflow(registry, sizes)
        assert int(queue["bytes"]) < int(queue["max_bytes"])


def test_a_queue_is_full_at_the_limit_of_its_space(limited):
    with Space(limited.cluster, "registry") as registry:
        first, second = (overflow(registry, [30_000] * 300) for _ in range(2))
        assert int(second["messages"]) < int(first["messages"])


def test_limits_on_sessions_and_connections(limited):
    device = limited.device()
    limited.client(device, clean=False).disconnect(WAIT)
    assert limited.connect(device, clean=False).code == 3
    cause(of_device(limited, device), "session_limit")

    device = limited.device()
    assert [limited.connect(device).code for _ in range(3)] == [0, 0, 3]
    assert "limits.device_connections" in cause(of_device(limited, device), "connection_limit", online=True)["remedy"]


def test_the_anonymous_user_needs_a_route_and_unknown_names_are_errors(broker):
    broker.cli("user", "add", "--anonymous")
    cause(of_user(broker, "--anonymous"), "anonymous_not_allowed")
    code, _, err = broker.run("user", "explain", unique("nobody"))
    assert code == 1 and "NOT_FOUND" in err, err
