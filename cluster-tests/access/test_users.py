"""The life of a user, from `user add` to `user delete`."""

import json

from support.packets import Login

REFUSED = (4, 5)


def test_without_a_route_the_note_gives_the_prefix(broker):
    code, out, err = broker.run("user", "add", "alice", "--json")
    user = json.loads(out)
    assert code == 0 and user["username"] == f"{broker.id}/alice" and user["roles"] == ["readwrite"]
    assert f"{broker.id}/alice" in err and f"mainstay route set --default --broker {broker.name}" in err
    broker.client(Login(user["username"], user["password"]))


def test_passwd_disable_enable_and_delete(broker):
    client = broker.client(broker.user("alice"))
    code, out, _ = broker.run("user", "passwd", "alice")
    assert code == 0 and client.wait_closed() is not None
    assert broker.connect(broker.login("alice")).code in REFUSED
    login = broker.login("alice", out.strip())
    assert broker.run("user", "disable", "alice")[1] == "disabled the user alice\n"
    assert "DISABLED" in broker.run("user", "list")[1] and broker.connect(login).code in REFUSED
    broker.cli("user", "enable", "alice")
    broker.client(login)
    broker.cli("user", "delete", "alice")
    assert broker.cli("user", "list") == [] and broker.connect(login).code in REFUSED


def test_update_replaces_only_the_given_lists(broker):
    login = broker.user("alice", "--attribute", "site=a=b", "--description", "Alice")
    code, out, err = broker.run("user", "update", "alice", "--rule", "allow read living room/#")
    assert code == 0 and "allow read living room/#" in out and "--clear-roles" in err
    user = broker.cli("user", "update", "alice", "--clear-roles")
    assert "roles" not in user and (user["attributes"], user["description"]) == ({"site": "a=b"}, "Alice")
    assert user["rules"] == [{"effect": "ALLOW", "action": "READ", "filter": "living room/#"}]
    assert broker.client(login).subscribe("living room/lamp", "hall") == [1, 0x80]


def test_check_prints_the_deciding_rule(broker):
    rules = ["deny publish s/${username}/config", "allow all s/${username}/#", "allow publish c/${clientid}"]
    broker.cli("role", "set", "sensor", *(word for rule in rules for word in ("--rule", rule)))
    assert "; ".join(rules) in broker.run("role", "list")[1]
    broker.user("s1", "--role", "sensor")
    for arguments, code, line in [
        (["publish", "s/s1/t"], 0, f"allowed: rule 2 of role sensor: {rules[1]}"),
        (["publish", "s/s1/config"], 1, f"denied: rule 1 of role sensor: {rules[0]}"),
        (["read", "s/s2/t"], 1, "denied: no rule matches"),
        (["publish", "c/x", "--client-id", "x"], 0, f"allowed: rule 3 of role sensor: {rules[2]}"),
    ]:
        assert broker.run("user", "check", "s1", *arguments)[:2] == (code, line + "\n")
    assert json.loads(broker.run("user", "check", "s1", "read", "x", "--json")[1])["allowed"] is False
