"""The rules that a login service grants belong to the session, and mean what they do in EMQX."""

import signal
import subprocess

import pytest
from login_service import BAD_CREDENTIAL, Reply, allow
from test_http_logins import acl, code, login, set_issuer

from support.client5 import Code
from support.cluster import Cluster, binary
from support.packets import PUBACK
from support.polling import until
from support.released import released_binary
from support.spaces import Space, cli


def own_inbox(request):
    client_id = request.fields["clientid"]
    rules = [acl("allow", "all", f"inbox/{client_id}/#"), acl("allow", "subscribe", "${client_attrs.kind}/#")]
    return allow(acl=rules, client_attrs={"kind": client_id})


def payloads(client, count):
    return [message.payload for message in client.receive(count)]


def test_clients_of_one_name_keep_their_own_rules_also_offline_and_across_a_restart(three_nodes, service):
    with Space(three_nodes) as broker:
        set_issuer(broker, service)
        service.reply, ann, sent = own_inbox, login(broker, "ann"), [b"%d" % number for number in range(100)]
        phone = broker.client(ann, "phone", clean=False)
        assert phone.subscribe("inbox/#", "$share/g/phone/jobs", "tablet/#") == [1, 1, 0x80]
        phone.disconnect(10)
        tablet = broker.client(ann, "tablet", node=1, will=("inbox/tablet/gone", "will"))
        watch = broker.client(ann, "watch", node=2)
        assert tablet.subscribe("inbox/#") == [1] and watch.subscribe("inbox/phone/#") == [0x80]
        publisher = broker.client(broker.own, node=1)
        publisher.subscribe("inbox/tablet/gone")
        for payload in sent:
            publisher.publish("inbox/phone/1", payload)
        publisher.publish("inbox/tablet/1", "for the tablet")
        publisher.publish("phone/jobs", "job")
        assert payloads(tablet, 1) == [b"for the tablet"]
        for client_id, status in (("phone", 0), ("tablet", 1)):
            assert broker.run("user", "check", "ann", "read", "inbox/phone/1", "--client-id", client_id)[0] == status
        tablet.drop()
        assert payloads(publisher, 1) == [b"will"]
        watch.ping()

        three_nodes.restart(0, signal.SIGTERM)
        publisher.publish("inbox/phone/1", "late")
        received = payloads(broker.client(ann, "phone", clean=False), 102)
        assert b"job" in received and [one for one in received if one != b"job"] == [*sent, b"late"]
        assert len(broker.cli("user", "list")) == 1


def test_a_login_without_a_grant_does_not_inherit_that_of_its_session(broker, service):
    set_issuer(broker, service, "--cache", "0s")
    service.reply = allow(is_superuser=True)
    first = broker.client(login(broker, "ann"), "c", clean=False)
    assert first.subscribe("a", "$SYS/#") == [1, 1]
    first.disconnect(10)
    broker.cli("user", "passwd", "ann", "--password", "local")
    assert broker.client(broker.login("ann", "local"), "c", clean=False).subscribe("b") == [0x80]


def test_the_last_login_is_shown_and_exported_but_applies_to_no_other_session(service, tmp_path):
    with Cluster(1, default_timing=True) as cluster, Space(cluster) as broker:
        def log_in_and_leave():
            broker.client(login(broker, "ann"), "gone").disconnect(10)
            until("the session has ended", lambda: not broker.cli("client", "list"), 10, 0.1)

        def shown():
            user = broker.cli("user", "get", "ann")
            return [rule["filter"] for rule in user.get("rules", [])], user.get("attributes", {})

        def may_publish(*flags):
            return broker.run("user", "check", "ann", "publish", "own/north/x", *flags)[0] == 0

        def export(name):
            cli(cluster, "export", tmp_path / name, "--folder-id", cluster.folder_id)
            return "".join(file.read_text() for file in (tmp_path / name).rglob("*") if file.is_file())

        set_issuer(broker, service, "--cache", "0s")
        service.reply = allow()
        log_in_and_leave()
        assert "own/" not in export("before")
        service.reply = granted = allow(acl=[acl("allow", "all", "own/${client_attrs.site}/#")], client_attrs={"site": "north"})
        log_in_and_leave()
        cluster.restart(0, signal.SIGTERM)
        assert shown() == (["own/${attr.site}/#"], {"site": "north"})
        assert may_publish() and may_publish("--client-id", "gone")
        assert "own/${attr.site}/#" in export("after")
        # Neither export conflicts with the cluster.
        for name in ("before", "after"):
            cli(cluster, "import", tmp_path / name)
        broker.cli("user", "update", "ann", "--description", "edited")
        assert may_publish()
        broker.cli("user", "delete", "ann")
        cli(cluster, "import", tmp_path / "after")
        assert shown() == ([], {}), "an import does not make the grant permanent"
        log_in_and_leave()
        broker.cli("issuer", "delete", "backend")
        assert shown() == ([], {}) and not may_publish()
        set_issuer(broker, service, "--cache", "0s")

        service.reply = allow()
        assert broker.client(login(broker, "ann"), "plain", clean=False).subscribe("own/north/x") == [0x80]
        assert shown() == ([], {}) and not may_publish()
        service.reply = granted
        broker.client(login(broker, "ann"), "other")
        assert not may_publish("--client-id", "plain") and may_publish("--client-id", "unknown")

        broker.cli("user", "update", "ann", "--rule", "allow read mine")
        assert shown() == (["mine"], {}) and not may_publish("--client-id", "unknown")
        broker.client(login(broker, "ann"), "other")
        assert shown() == (["mine"], {"site": "north"}), "an export must not lose the user's own rules"

        # A snapshot is refused if it has the grant of a deleted user.
        cli(cluster, "broker", "delete", broker.id)
        until("the broker is gone", lambda: cluster.run("broker", "get", broker.id)[0], 10, 0.1)
        cluster.local("backup", "create", tmp_path / "backup")
        subprocess.run([cluster.program, "backup", "verify", tmp_path / "backup"], check=True, timeout=60)


@pytest.mark.long
def test_the_last_login_hides_nothing_that_0_4_stored(service, tmp_path):
    with Cluster(1, default_timing=True, program=released_binary("0.4.0")) as cluster, Space(cluster) as broker:
        set_issuer(broker, service, "--cache", "0s")
        service.reply = allow(acl=[acl("allow", "all", "old/#")], client_attrs={"site": "old"})
        assert code(broker, "ann") == 0
        broker.cli("user", "update", "ann", "--rule", "deny all admin/#", "--rule", "allow all old/#")
        cli(cluster, "export", tmp_path / "export", "--folder-id", cluster.folder_id)
        cluster.program = binary()
        cluster.restart(0, signal.SIGTERM)
        until("the upgrade is finalized", lambda: cluster.status()["feature_level"] >= 10, 30, 0.1)
        service.reply = allow(acl=[acl("allow", "all", "new/#")])
        assert code(broker, "ann") == 0
        user = broker.cli("user", "get", "ann")
        assert [rule["filter"] for rule in user["rules"]] == ["admin/#", "old/#"] and user["attributes"] == {"site": "old"}
        cli(cluster, "import", tmp_path / "export")


def test_qos_and_retain_of_a_rule_are_enforced(broker, service):
    set_issuer(broker, service)
    service.reply = allow(acl=[
        acl("deny", "subscribe", "eq #"), acl("deny", "publish", "t", retain=True), acl("allow", "all", "t", qos=[0, 1]),
    ])
    client = broker.client5(login(broker, "ann"))
    assert client.subscribe(("t", 2), ("t", 1)) == [Code.NOT_AUTHORIZED, 1]

    def reason(**flags):
        packet_id = client.publish("t", "x", wait=False, **flags)
        return (client.expect_id(PUBACK + 0x10 * (flags.get("qos", 1) - 1), packet_id) or b"\0")[0]

    flags = [{}, {"retain": True}, {}, {"qos": 2}, {}]
    assert [reason(**one) for one in flags] == [0, Code.NOT_AUTHORIZED, 0, Code.NOT_AUTHORIZED, 0]
    until("the three others arrive", lambda: client.ping() or len(client.inbox) == 3, 10)


@pytest.mark.parametrize("name", ["ann+home@example.org", "site/pump", "a#1"])
def test_a_name_with_topic_characters_logs_in_and_is_no_wildcard(broker, service, name):
    broker.cli("role", "set", "own", "--rule", "allow all users/${username}/#")
    set_issuer(broker, service, "--role", "own")
    assert code(broker, name) == (BAD_CREDENTIAL if "/" in name else 0)
    status, out, _ = broker.run("issuer", "test", "backend", "--username", name, "--password", login(broker, name).password)
    assert (status == 1 and "--allow-slash-in-names" in out) if "/" in name else status == 0
    assert not set_issuer(broker, service, "--role", "own", "--allow-slash-in-names").get("warnings")
    set_issuer(broker, service, "--role", "own")
    assert broker.client(login(broker, name)).subscribe("users/#") == [0x80]
    set_issuer(broker, service, "--role", "own", "--strict-attributes")
    assert code(broker, name) == (BAD_CREDENTIAL if "/" in name else 0)


@pytest.mark.long
def test_an_issuer_of_a_release_admits_a_slash_until_its_file_refuses_it(service, tmp_path):
    with Cluster(1, program=released_binary("0.5.0"), default_timing=True) as cluster:
        broker, file = Space(cluster), tmp_path / "plant.toml"
        issuer = '[[broker.issuer]]\nname = "backend"\ncreate_limit = 9\n'
        file.write_text(text := f'[[broker]]\nid = "{broker.id}"\nname = "{broker.name}"\n{issuer}http.url = "{service.url}"\n')
        header = 'http.headers.Content-Type = "application/x-www-form-urlencoded"'
        file.write_text(text := f'[[broker]]\nname = "sends-json"\n{issuer}http.url = "{service.url}"\n{header}\n{text}')
        assert cluster.run("apply", file)[0] == 0
        status, _, err = cluster.run("export", tmp_path / "export", "--folder-id", cluster.folder_id)
        assert status == 0, err
        cluster.stop()
        cluster.program = binary()
        cluster.start()
        status, _, err = cluster.run("import", tmp_path / "export", "--dry-run")
        assert status == 0, err
        status, out, err = cluster.run("apply", file)
        assert status == 0 and "0 updated" in out, err
        assert code(broker, "ann/door") == 0
        file.write_text(text + "http.allow_slash_in_names = false\n")
        assert cluster.run("apply", file)[0] == 0 and code(broker, "ann/door") == BAD_CREDENTIAL
        file.write_text(text)
        assert "0 updated" in cluster.run("apply", file)[1]


def test_a_service_for_emqx_4_admits_only_what_it_accepts(broker, service):
    set_issuer(broker, service, "--http-reply", "status")
    for body, expected in [(b"", 0), (b"ok", 0), (b"ignore", 4), (b"ignore\n", 4), ({"result": "deny"}, 4),
                           (b'{"result":"deny","why":"ung\xfcltig"}', 4), (b'{"result":"deny"}\n<!-- 3 ms -->', 4),
                           (b'\xef\xbb\xbf{"Result": "deny"}', 4)]:
        service.reply = Reply(200, body)
        assert code(broker) == expected, body
    assert service.requests[-1].headers["Accept"] == "application/json"


def test_a_will_follows_the_rules_of_its_own_login(broker, service):
    set_issuer(broker, service, "--cache", "0s")
    observer = broker.client(broker.own)
    observer.subscribe("old")
    service.reply = allow(acl=[acl("allow", "all", "old")])
    broker.client(login(broker, "ann"), "c", will=("old", "will"))
    service.reply = allow(acl=[acl("allow", "all", "new")])
    broker.client(login(broker, "ann"), "c")
    assert payloads(observer, 1) == [b"will"]
    assert "logins granted rules, which replace its own" in broker.run("user", "update", "ann", "--rule", "deny all #")[2]
