"""`iot client`, `iot group` and `top`, with real clients."""

import json
import os
import pty
import select
import subprocess
import termios

import pytest
from support.packets import Will
from support.polling import until
from support.spaces import unique

WAIT = 20
HOSTILE = "a\x1b[2J\nb\u202e"
ESCAPED = r"a\u{1b}[2J\nb\u{202e}"


def text(space, *arguments):
    code, out, err = space.run("iot", *arguments)
    assert (code, err) == (0, ""), err
    return out


def ids(clients):
    return sorted(client["client_id"] for client in clients)


def offline_session(space, login, client_id, topic):
    client = space.client(login, client_id, clean=False)
    assert client.subscribe(topic) == [1]
    client.disconnect(WAIT)
    until("it is offline", lambda: space.cli("iot", "client", "list", "--client-id", client_id, "--state", "offline"), WAIT)


def test_each_selector_narrows_the_list(cluster, registry):
    device, user, only = registry.device(), registry.user("ann"), unique("only")
    registry.client(device, "a")
    registry.client(user, "b")
    registry.client(registry.own, only)
    offline_session(registry, device, "c", "$me/device/commands")
    for flags, expected in [
        ([], ["a", "b", "c", only]),
        (["--search", "ANN"], ["b"]),
        (["--device", device.user], ["a", "c"]),
        (["--device", cluster.iot("device", "get", device.user)["name"], "--state", "connected"], ["a"]),
        (["--user", "ann"], ["b"]),
        (["--principal-id", registry.id], [only]),
        (["--state", "offline"], ["c"]),
        (["--node", cluster.nodes[0]["name"]], ["a", "b", only]),
        (["--client-id", "none"], []),
    ]:
        assert ids(registry.cli("iot", "client", "list", *flags)) == expected, flags
    assert len(registry.cli("iot", "client", "list", "--limit", "2")) == 2
    assert ids(json.loads(cluster.local("iot", "client", "list", "--client-id", only, "--json"))) == [only]
    for flags, said in [(["--device", ""], "--device"), (["--user", "bob"], 'no user named "bob"'), (["--node", "n9"], "n9")]:
        code, _, err = registry.run("iot", "client", "list", *flags)
        assert code != 0 and said in err, err


def test_get_shows_the_connection_and_escapes_the_text_of_clients(broker):
    broker.client(broker.own, HOSTILE, clean=False).reset()
    until("the disconnect is known", lambda: broker.cli("iot", "client", "get").get("disconnects"), WAIT)
    client = broker.client(broker.own, HOSTILE, clean=False, keep_alive=45)
    assert client.subscribe(HOSTILE) == [1]
    shown, listed = text(broker, "client", "get"), text(broker, "client", "list")
    for part in ["MQTT 3.1.1", "45s", "0 messages", f"{ESCAPED} (QoS 1)", "io_error", "password"]:
        assert part in shown, shown
    for out in (shown, listed):
        assert ESCAPED in out and client.address() in out and "\x1b" not in out and "\u202e" not in out, out
    assert broker.cli("iot", "client", "get", HOSTILE)["client"]["client_id"] == HOSTILE


def test_a_command_needs_exactly_one_client(cluster, broker):
    clients = [broker.client(login, HOSTILE) for login in (broker.own, broker.user("ann"))]
    code, _, err = broker.run("iot", "client", "disconnect", HOSTILE)
    assert code == 2 and "user ann" in err and f"--principal-id {broker.id}" in err and "\x1b" not in err, err
    code, _, err = broker.run("iot", "client", "disconnect", "other")
    assert code == 1 and "NOT_FOUND" in err, err
    code, _, err = cluster.run("iot", "client", "delete-session")
    assert code == 2 and "select a client" in err, err
    for client in clients:
        client.ping()


@pytest.mark.parametrize("verb", ["disconnect", "delete-session"])
def test_a_client_that_the_flags_exclude_is_not_changed(broker, registry, verb):
    client = broker.client(broker.own, "kept", clean=False)
    code, _, err = registry.run("iot", "client", verb, "kept", "--principal-id", broker.id)
    assert code == 1 and "NOT_FOUND" in err, err
    client.ping()


@pytest.mark.parametrize("verb", ["disconnect", "delete-session"])
def test_a_change_needs_a_client_id_or_a_login(cluster, broker, verb):
    client = broker.client(broker.own, "only", clean=False)
    for flags in (broker.flags, ["--node", cluster.nodes[0]["name"]]):
        code, _, err = cluster.run("iot", "client", verb, *flags)
        assert code == 2 and "select a client" in err, err
    client.ping()


def test_disconnect_closes_one_client_and_publishes_its_will(broker):
    watcher = broker.client(broker.own, "same")
    assert watcher.subscribe("will") == [1]
    client = broker.client(broker.user("ann"), "same", will=Will("will", "gone"))
    assert text(broker, "client", "disconnect", "same", "--user", "ann") == 'disconnected "same"\n'
    assert client.wait_closed(WAIT) and [message.payload for message in watcher.receive()] == [b"gone"]
    assert "admin_action" in text(broker, "client", "get", "same", "--user", "ann")


def test_queue_lists_messages_and_delete_session_drops_them(broker):
    user = broker.user("ann")
    offline_session(broker, user, "sleeper", "jobs/#")
    publisher = broker.client(broker.own)
    publisher.publish("jobs/1", "first")
    publisher.publish("jobs/2", HOSTILE)
    out = text(broker, "client", "queue", "sleeper")
    assert out.startswith("queue: 2 messages") and out.index("jobs/1") < out.index("jobs/2") and "first" not in out, out
    out = text(broker, "client", "queue", "sleeper", "--payloads")
    assert "first" in out and ESCAPED in out, out
    assert [message["topic"] for message in broker.cli("iot", "client", "queue", "sleeper", "--limit", "1")] == ["jobs/1"]
    assert text(broker, "client", "disconnect", "sleeper") == '"sleeper" was not connected\n'
    assert text(broker, "client", "delete-session", "sleeper") == 'deleted the session of "sleeper" with 2 queued messages\n'
    assert not broker.client(user, "sleeper", clean=False).present


def test_group_list_shows_members_and_backlog(broker):
    offline_session(broker, broker.own, "worker", "$share/team/jobs/#")
    broker.client(broker.own).publish("jobs/1", "work")
    (group,) = broker.cli("iot", "group", "list")
    assert (group["name"], group["backlog_messages"], ids(group["members"])) == ("team", "1", ["worker"])
    row = [cell.strip() for cell in text(broker, "group", "list").splitlines()[3].split("|")]
    assert row[1:6] == ["team", "jobs/#", "0 of 1", "worker", "1"]


def test_top_ranks_clients_by_each_rate(cluster, broker):
    chatty, bulky, reader = (broker.client(broker.own, name) for name in ("chatty", "bulky", HOSTILE))
    assert reader.subscribe("large", qos=0) == [0]

    def leaders():
        for _ in range(200):
            chatty.publish("small", qos=0)
        bulky.publish("large", bytes(200_000), qos=0)
        reader.receive()
        tops = [json.loads(cluster.run("top", "--sort", sort, "--json")[1]) for sort in ("messages", "received", "sent")]
        own = [[client["client_id"] for client in top["clients"] if client["space_id"] == broker.id] for top in tops]
        return [names[:1] for names in own] == [["chatty"], ["bulky"], [HOSTILE]]

    until("each client leads by its rate", leaders, WAIT)
    code, out, _ = cluster.run("top", "--sort", "sent", "--limit", "100")
    assert code == 0 and ESCAPED in out and "\x1b" not in out and out.count(f"broker {broker.name} ") >= 2, out


def test_top_ranks_sessions_by_their_backlog(cluster, broker):
    name = unique("lagging")
    offline_session(broker, broker.own, name, "late")
    publisher = broker.client(broker.own)
    for _ in range(3):
        publisher.publish("late", "x")

    def waiting(sort):
        rows = [line.split("|") for line in cluster.run("top", "--sort", sort, "--limit", "100")[1].splitlines() if name in line]
        return [row[-2].strip() for row in rows]

    for sort in ("backlog", "age"):
        until(f"top by {sort} shows the queue", lambda sort=sort: waiting(sort) == ["3"], WAIT)


def test_top_refreshes_within_the_window_of_a_terminal(cluster):
    master, terminal = pty.openpty()
    termios.tcsetwinsize(terminal, (6, 40))
    command, seen = [cluster.program, "top", "--data", cluster.data], bytearray()

    def has_two_screens():
        if select.select([master], [], [], 0.1)[0]:
            seen.extend(os.read(master, 65_536))
        return seen.count(b"\x1b[J") >= 2

    with subprocess.Popen(command, stdout=terminal) as top:
        try:
            until(lambda: f"two screens in {seen}", has_two_screens, WAIT)
        finally:
            top.kill()
    lines = seen.removeprefix(b"\x1b[H").split(b"\x1b[J")[0].split(b"\x1b[K\r\n")[:-1]
    assert len(lines) == 5 and max(map(len, lines)) == 39, lines
    assert subprocess.run([*command, "--once", "--limit", "1"], stdout=terminal, timeout=WAIT, check=False).returncode == 0
    os.close(master)
    os.close(terminal)
