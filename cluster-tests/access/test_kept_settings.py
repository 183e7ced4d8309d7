"""`set` and `update` keep the checks that they do not name, as clients see it."""

import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import jwt
import pytest
from login_service import ACCEPTED, BAD_CREDENTIAL, LoginService, password_of

from support import pki
from support.cluster import Cluster
from support.polling import until
from support.released import LATEST, released_binary
from support.spaces import Space, cli

OLD_KEY, NEW_KEY = "old " * 15 + "key.", "new " * 15 + "key."
REFUSED = 0x80


@pytest.fixture
def broker(cluster):
    with Space(cluster) as broker:
        yield broker


@pytest.fixture
def keys(tmp_path):
    """The options for both keys, the old one first."""
    for name, key in (("old", OLD_KEY), ("new", NEW_KEY)):
        (tmp_path / name).write_text(key)
    return ["--jwt-secret-file", tmp_path / "old", "--jwt-secret-file", tmp_path / "new"]


def login(space, name="pump", key=OLD_KEY, **claims):
    usual = {"iss": "sso", "aud": "mqtt", "sub": name, "exp": int(time.time()) + 600}
    return space.login(name, jwt.encode(usual | claims, jwt.Key.load(key, "HS256")))


def roles_of(space, name):
    return space.cli("user", "get", name).get("roles", [])


def refused(space, *arguments):
    code, _, error = space.run(*arguments)
    assert code != 0, arguments
    return error


def test_a_key_rotation_keeps_the_checks_of_claims(broker, keys):
    broker.cli(
        "issuer",
        "set",
        "sso",
        *keys[:2],
        "--iss",
        "sso",
        "--aud",
        "mqtt",
        "--acl-claim",
        "acl",
        "--create",
        "--role",
        "readwrite",
    )
    broker.client(login(broker))
    broker.cli("issuer", "set", "sso", *keys)
    assert broker.connect(login(broker, key=NEW_KEY, aud="billing")).code == BAD_CREDENTIAL
    assert broker.connect(login(broker, key=NEW_KEY, iss="other")).code == BAD_CREDENTIAL
    client = broker.client(login(broker, key=NEW_KEY, acl=[{"permission": "deny", "action": "all", "topic": "secret"}]))
    assert client.subscribe("secret", "public") == [REFUSED, 1]

    assert "use --clear aud" in refused(broker, "issuer", "set", "sso", "--aud", "")
    assert "--clear aud cannot be used" in refused(broker, "issuer", "set", "sso", "--aud", "a", "--clear", "aud")
    assert "does not apply" in refused(broker, "issuer", "set", "sso", "--clear", "cache")
    assert "no changes" in refused(broker, "issuer", "set", "sso")
    assert "a new issuer needs" in refused(broker, "issuer", "set", "typo", "--aud", "mqtt")
    broker.cli("issuer", "set", "sso", "--clear", "aud")
    assert broker.connect(login(broker, aud="billing")).code == ACCEPTED


def test_a_limit_keeps_the_rules_of_a_role(broker):
    broker.cli("role", "set", "guest", "--rule", "deny read secret")
    ann = broker.user("ann", "--role", "guest", "--role", "readwrite")
    broker.cli("role", "set", "guest", "--max-connections", "5")
    assert broker.client(ann).subscribe("secret", "public") == [REFUSED, 1]
    assert "a new role needs" in refused(broker, "role", "set", "typo", "--clear", "rule")


def test_json_keeps_an_absent_key_and_clears_an_empty_one(cluster, broker, keys):
    api, url = cluster.apis[0], f"/mainstay/v1/spaces/{broker.id}"
    broker.cli("issuer", "set", "sso", *keys, "--iss", "sso", "--aud", "mqtt", "--create")
    before = api.get(f"{url}/issuers/sso")["spec"]
    after = api.good("POST", f"{url}/issuers/sso", {"spec": {"createLimit": 0, "description": "d", "jwt": {"issuer": ""}}})[
        "spec"
    ]
    del before["createLimit"], before["jwt"]["issuer"]
    assert after == before | {"description": "d"}
    broker.cli("role", "set", "guest", "--rule", "allow read #", "--max-connections", "5")
    role = api.good("POST", f"{url}/roles/guest", {"rules": []})
    assert (role.get("rules"), role["limits"]) == (None, {"maxConnections": "5"})


def test_created_users_follow_the_roles_of_their_issuer_until_they_get_others(keys, tmp_path):
    with Cluster(1, default_timing=True) as cluster, Space(cluster) as broker:

        def set_role(role):
            broker.cli("issuer", "set", "sso", *keys, "--create", "--role", role)
            return [roles_of(broker, name) for name in ("pump", "valve", "ann")]

        broker.cli("role", "set", "sensor", "--rule", "allow all sensors/#")
        broker.cli("issuer", "set", "sso", *keys, "--create", "--role", "readwrite")
        broker.user("ann", "--role", "readwrite")
        pump, _ = broker.client(login(broker)), broker.client(login(broker, "valve"))
        broker.cli("user", "update", "valve", "--role", "readonly")
        assert set_role("sensor") == [["sensor"], ["readonly"], ["readwrite"]]
        assert pump.subscribe("other", "sensors/1") == [REFUSED, 1]

        # The issuer happens to get the roles that valve was given. The restore reads from a snapshot that they are its own.
        assert set_role("readonly") == [["readonly"], ["readonly"], ["readwrite"]]
        data = cluster.data / "n0"
        cluster.local("backup", "create", tmp_path / "backup")
        cluster.kill()
        shutil.rmtree(data)
        subprocess.run([cluster.program, "backup", "restore", tmp_path / "backup", "--data", data], check=True, timeout=60)
        cluster.start()
        assert set_role("readwrite") == [["readwrite"], ["readonly"], ["readwrite"]]
        broker.cli("user", "update", "valve", "--role", "readwrite")
        assert set_role("sensor") == [["sensor"], ["sensor"], ["readwrite"]]


def test_new_roles_of_an_issuer_reach_more_users_than_one_command_changes(broker, keys):
    broker.cli("role", "set", "old", "--rule", "allow all #")
    broker.cli("role", "set", "sensor", "--rule", "allow all sensors/#")
    broker.cli("issuer", "set", "sso", *keys, "--create", "--role", "old")
    with ThreadPoolExecutor(16) as pool:
        clients = list(pool.map(lambda number: broker.client(login(broker, f"pump-{number}")), range(300)))
        broker.cli("issuer", "set", "sso", "--role", "sensor")
        assert list(pool.map(lambda client: client.subscribe("other", "sensors/1"), clients)) == [[REFUSED, 1]] * 300
    until("no user has the old role", lambda: broker.run("role", "delete", "old")[0] == 0, 30)


def test_concurrent_changes_of_different_fields_all_take_effect(three_nodes):
    url = f"/mainstay/v1/spaces/{Space(three_nodes).id}/roles"
    limits = ["maxConnections", "messagesPerSecond", "bytesPerSecond"]
    with ThreadPoolExecutor(3) as pool:
        for number in range(10):
            # The first calls race to create a role, and the later ones to change it.
            role, value = f"{url}/role-{number % 5}", str(number + 1)
            calls = [
                pool.submit(api.good, "POST", role, {"limits": {name: value}})
                for api, name in zip(three_nodes.apis, limits, strict=True)
            ]
            for call in calls:
                call.result()
            assert three_nodes.apis[0].get(role)["limits"] == dict.fromkeys(limits, value)


def test_a_route_keeps_its_options_but_not_for_another_broker(cluster, broker):
    def options(space, *flags):
        route = space.cli("route", "set", "--server-name", "Plant.test", *flags)
        return [name for name in ("allow_anonymous", "allow_any_login") if route.get(name)]

    assert options(broker, "--allow-any-login") == options(broker) == ["allow_anonymous", "allow_any_login"]
    assert options(broker, "--clear", "allow-anonymous") == []
    options(broker, "--allow-anonymous")
    other = Space(cluster)
    body = {"serverName": "plant.test", "spaceId": other.id, "updateMask": "allowAnyLogin"}
    assert "leads to another" in cluster.apis[0].call("POST", "/mainstay/v1/routes:set", body)[1]["message"]
    assert options(other) == []
    cli(cluster, "route", "delete", "--server-name", "plant.test")


@pytest.mark.parametrize("token", ["stored-token", "${secret.token}"])
def test_a_secret_does_not_follow_an_issuer_to_another_server(broker, service, token):
    broker.cli("issuer", "set", "backend", "--http", service.url, "--bearer-token", token)
    with LoginService() as other:
        assert "http.bearer_token" in refused(broker, "issuer", "set", "backend", "--http", other.url)
        broker.cli("issuer", "set", "backend", "--http", other.url, "--clear", "bearer-token", "--create")
        broker.client(broker.login("ann", password_of("ann")))
        assert [request.headers["Authorization"] for request in other.requests] == [None]


def test_a_login_service_still_gets_the_secrets_after_another_change(broker, service):
    broker.cli(
        "issuer", "set", "backend", "--http", f"{service.url}?key=k", "--bearer-token", "t", "--header", "X-One=1", "--create"
    )
    broker.cli("issuer", "set", "backend", "--header", "X-Two=2", "--timeout", "8s")
    broker.client(broker.login("ann", password_of("ann")))
    (request,) = service.requests
    assert [request.fields["key"], *map(request.headers.get, ["Authorization", "X-One", "X-Two"])] == ["k", "Bearer t", "1", "2"]


def test_another_kind_of_issuer_keeps_the_roles_but_not_the_names_of_fields(broker, keys, tmp_path):
    broker.cli("issuer", "set", "one", "--ca-cert", pki.root(tmp_path).file(), "--attribute", "site=ou", "--role", "readonly")
    spec = broker.cli("issuer", "set", "one", *keys)["spec"]
    assert (spec["login_field"], spec["roles"], spec.keys() & {"ca", "attribute_fields"}) == ("sub", ["readonly"], set())


def test_labels_that_are_settings_go_only_when_they_are_named(cluster):
    settings = {"mainstay-full-queue": "hold", "mainstay-on-denied": "ignore"}
    broker = Space(cluster, labels=settings | {"site": "a"}).id
    assert cli(cluster, "broker", "update", "--id", broker, "--labels", "team=plant")["labels"] == settings | {"team": "plant"}
    assert cli(cluster, "broker", "update", "--id", broker, "--clear-labels")["labels"] == settings
    left = cli(cluster, "broker", "remove-labels", "--id", broker, "--labels", "mainstay-on-denied")["labels"]
    assert left == {"mainstay-full-queue": "hold"}


@pytest.mark.parametrize("mask", [{"updateMask": "labels"}, {}], ids=["mask", "no mask"])
def test_the_update_of_the_api_replaces_all_labels_as_in_yandex_iot_core(cluster, mask):
    broker = Space(cluster, labels={"mainstay-full-queue": "hold", "site": "a"}).id
    changed = cluster.apis[0].good("PATCH", f"/iot-broker/v1/brokers/{broker}", {"labels": {"a": "b"}} | mask)
    assert changed["labels"] == {"a": "b"}


def test_the_commands_keep_settings_on_a_node_that_ignores_masks(cluster, keys):
    with Cluster(1, program=released_binary(LATEST)) as old:
        old.program = cluster.program
        broker = Space(old, labels={"mainstay-full-queue": "hold"})
        before = broker.cli(
            "issuer", "set", "sso", *keys[:2], "--aud", "mqtt", "--acl-claim", "acl", "--create", "--role", "readonly"
        )
        assert broker.cli("issuer", "set", "sso", *keys[2:]) == before
        assert broker.cli("issuer", "set", "sso", "--description", "d")["spec"] == before["spec"] | {"description": "d"}
        rules = broker.cli("role", "set", "guest", "--rule", "deny read secret")["rules"]
        assert broker.cli("role", "set", "guest", "--max-connections", "5")["rules"] == rules
        assert "mainstay-full-queue" in cli(old, "broker", "update", "--id", broker.id, "--labels", "a=b")["labels"]


def test_a_list_of_attributes_omits_none_that_a_deny_rule_uses(broker, keys):
    broker.cli("role", "set", "site", "--rule", "deny read sites/${attr.blocked}/#", "--rule", "allow read #")
    broker.user("ann", "--role", "site", "--attribute", "blocked=hq")
    broker.cli("issuer", "set", "sso", *keys, "--attribute", "blocked=hq")
    for command in ("user", "update", "ann"), ("issuer", "set", "sso"):
        code, _, err = broker.run(*command, "--attribute", "floor=two")
        assert code == 1 and 'a deny rule uses the attribute "blocked"' in err, err
        broker.cli(*command, "--attribute", "floor=two", "--attribute", "blocked=hq")
    assert "attributes" not in broker.cli("user", "update", "ann", "--clear-attributes")
