"""`mainstay apply`: what a file creates, updates and prunes, and what it leaves alone."""

import json
import re
import time
from pathlib import Path
from typing import Any

import pytest
from login_service import LoginService, allow
from test_seed import code, mosquitto_hash

from support import pki
from support.api import Api
from support.client import Mqtt
from support.cluster import LONG, Cluster
from support.polling import until
from support.ports import free_port
from support.spaces import cli, unique

APPLY = "/mainstay/v1/fleet:apply"


def attempt(cluster: Cluster, text: str, *flags: str, encoding: str = "utf-8") -> tuple[int, str, str]:
    file = cluster.folder / "apply.toml"
    file.write_bytes(text.encode(encoding))
    return cluster.run("apply", file, *flags)


def apply(cluster: Cluster, text: str, *flags: str, encoding: str = "utf-8") -> list[str]:
    """The changes, without the summary."""
    status, out, err = attempt(cluster, text, *flags, encoding=encoding)
    assert status == 0, err
    return out.splitlines()[:-1]


def ids(cluster: Cluster, text: str) -> dict[str, str]:
    """Those of the changed objects, by name."""
    changes = cluster.apis[0].good("POST", APPLY, {"content": text}).get("changes", [])
    return {change.get("name", ""): change.get("id", "") for change in changes}


def hook(name: str, topics: str = "#") -> str:
    """Nothing listens at its URL."""
    return f'{{ name = "{name}", mqtt_topics = ["{topics}"], target.webhook.url = "http://127.0.0.1:{free_port()}/" }}'


def test_taking_over_a_route_warns(cluster: Cluster) -> None:
    text = '[[broker]]\nname = "{}"\nroute = [{{ server_name = "moved.example.org" }}]\n'
    first = ids(cluster, text.format("first-owner"))["first-owner"]
    for flags in (["--dry-run"], []):
        status, _, err = attempt(cluster, text.format("second-owner"), *flags)
        assert status == 0
        assert f"unless they log in as {first}/NAME" in err
    assert "warning" not in attempt(cluster, text.format("second-owner"))[2]


def test_a_second_run_changes_nothing_and_closes_no_connection(cluster: Cluster, tmp_path: Path) -> None:
    ca = pki.root(tmp_path)
    text = f"""
[[broker]]
name = "again"
password = "own"
prune = true
role = [{{ name = "r", rules = ["allow all a/#"], max_connections = 5 }}]
user = [{{ name = "plain", password = "p", roles = ["r"] }}, {{ name = "hashed", password_hash = "{mosquitto_hash("p")}" }}]
route = [{{ server_name = "Again.example.org" }}]
integration = [{hook("hook", "unused")}]
[[broker.issuer]]
name = "ca"
description = '''two
lines'''
ca.certificates = '''{ca.pem().decode()}'''
crl = '''{ca.crl(serials=[7]).decode()}'''
[[broker.issuer]]
name = "service"
http = {{ url = "http://127.0.0.1:{free_port()}/login", bearer_token = "token", reply = "STATUS" }}
[[registry]]
name = "meters"
device = [{{ name = "d", password = "p", login_name = "meter" }}]
issuer = [{{ name = "old", mqtt.url = "mqtt://127.0.0.1:{free_port()}" }}]
[[stream_connection]]
database = "/db"
kafka.bootstrap_servers = ["127.0.0.1:{free_port()}"]
"""
    planned = apply(cluster, text, "--dry-run")
    assert len(planned) == 12 and "created user again/plain" in planned and apply(cluster, text, "--dry-run") == planned
    made = ids(cluster, text)
    logins = [made["again"], made["d"], f"{made['again']}/plain", f"{made['again']}/hashed"]
    clients = [Mqtt(cluster.nodes[0], "client", user, "own" if user == made["again"] else "p") for user in logins]
    assert [client.code for client in clients] == [0] * 4
    windows = text.replace("\n", "\r\n")
    for saved, encoding in [(text, "utf-8"), (windows, "utf-8-sig"), (windows, "utf-16")]:
        assert attempt(cluster, saved, encoding=encoding) == (0, "0 created, 0 updated, 0 deleted, 12 unchanged\n", "")
    for client in clients:
        client.ping()
        client.drop()


def test_an_edit_and_its_undo(cluster: Cluster) -> None:
    first = f"""
        [[broker]]
        name = "edited"
        password = "own-1"
        labels = {{ site = "north" }}
        role = [{{ name = "r", rules = ["allow all a/#"] }}]
        user = [{{ name = "ann", password = "one", roles = ["r"] }}, {{ name = "bob", password = "b", roles = ["r"] }}]
        integration = [{hook("hook", "unused/1")}]
    """
    second = first.replace("own-1", "own-2").replace('"one"', '"two"').replace("a/#", "b/#").replace("unused/1", "unused/2")
    changes = ["updated broker edited", "updated integration edited/hook", "updated role edited/r", "updated user edited/ann"]
    broker = ids(cluster, first)["edited"]
    ann, bob = (Mqtt(cluster.nodes[0], name, f"{broker}/{name}", password) for name, password in [("ann", "one"), ("bob", "b")])

    def codes() -> list[int]:
        logins = [(f"{broker}/ann", "one"), (broker, "own-1"), (f"{broker}/ann", "two"), (broker, "own-2")]
        return [code(cluster, *login) for login in logins]

    assert apply(cluster, second, "--dry-run")[::2] == changes and codes() == [0, 0, 4, 4]
    assert apply(cluster, second) == changes and codes() == [4, 4, 0, 0]
    assert ann.wait_closed() is not None and bob.subscribe("a/1", "b/1") == [0x80, 1]
    assert apply(cluster, first) == changes and codes() == [0, 0, 4, 4]
    bob.drop()
    until("the audit log lists the changes", lambda: cluster.output().count(", ".join(changes)) == 2, 20)


def test_omitted_keys_return_to_their_defaults_except_credentials_permissions_and_disabled(cluster: Cluster) -> None:
    def text(user: str = "", device: str = "") -> str:
        head = '[[registry]]\nid = "areomitted0000000000"\nname = "omitted"\n'
        return f'{head}[[registry.user]]\nname = "u"\n{user}\n[[registry.device]]\nname = "d"\n{device}'

    given = 'password = "p"\ndisabled = true\n'
    made = ids(cluster, text(given + 'roles = []\ndescription = "x"', given + 'login_name = "pump"'))
    assert apply(cluster, text()) == ["updated device omitted/d", "updated user omitted/u"]
    user = cluster.apis[0].get(f"/mainstay/v1/users/{made['u']}")
    assert not user.get("roles") and not user.get("description")
    assert code(cluster, made["u"], "p") == code(cluster, made["d"], "p") == 5
    enabled = text("disabled = false", "disabled = false").replace('"omitted"', '"renamed"')
    assert apply(cluster, enabled) == ["updated registry renamed", "updated device renamed/d", "updated user renamed/u"]
    assert [code(cluster, login, "p") for login in [made["u"], made["d"], f"{made['omitted']}/pump"]] == [0, 0, 4]


def test_pruning_is_on_request_and_spares_what_is_in_use(cluster: Cluster, tmp_path: Path) -> None:
    ca, head = pki.root(tmp_path), '[[broker]]\nname = "pruned"\n'
    text = f"""{head}
        role = [{{ name = "idle", rules = [] }}, {{ name = "issued", rules = ["allow all #"] }}]
        user = [{{ name = "u", password = "p" }}, {{ anonymous = true }}]
        issuer = [{{ name = "ca", ca.certificates = {json.dumps(ca.pem().decode())}, create_limit = 1, roles = ["issued"] }}]
        route = [{{ server_name = "pruned.example.org" }}]
        integration = [{hook("idle", "unused")}, {hook("behind")}]
        [[broker]]
        name = "neighbor"
        user = [{{ name = "u", password = "p" }}]
    """
    made = ids(cluster, text)
    assert code(cluster, f"{made['pruned']}/", certificate=ca.issue("CN=enrolled").files(), ca=cluster.ca) == 0
    client = Mqtt(cluster.nodes[0], "client", f"{made['pruned']}/u", "p")
    client.publish("a", "waits")
    assert apply(cluster, head) == apply(cluster, "") == apply(cluster, "# nothing") == []
    status, out, err = attempt(cluster, head + "prune = true")
    assert status == 0 and sorted(out.splitlines()) == [
        "0 created, 0 updated, 6 deleted, 1 unchanged",
        "deleted integration pruned/idle",
        "deleted issuer pruned/ca",
        "deleted role pruned/idle",
        "deleted route pruned/pruned.example.org",
        "deleted user pruned/(anonymous)",
        "deleted user pruned/u",
    ], out + err
    assert re.findall(r'warning: (\w+) "pruned/(\w+)": not deleted', err) == [("integration", "behind"), ("role", "issued")]
    assert client.wait_closed() is not None and code(cluster, f"{made['neighbor']}/u", "p") == 0
    assert [user["name"] for user in cli(cluster, "user", "list", "--broker", made["pruned"])] == ["enrolled"]
    assert len(apply(cluster, text)) == 8 and code(cluster, f"{made['pruned']}/u", "p") == 0


def test_what_a_login_gave_a_listed_user_stays_unless_the_table_sets_it(cluster: Cluster, tmp_path: Path) -> None:
    ca, denied = pki.root(tmp_path), {"permission": "deny", "action": "all", "topic": "secret"}
    with LoginService() as service:
        service.reply = allow(acl=[denied], client_attrs={"site": "north"})
        head = '[[broker]]\nname = "granted"\nprune = true\n'
        text = f"""{head}
            user = [{{ name = "ann" }}, {{ name = "pump" }}]
            [[broker.issuer]]
            name = "service"
            http.url = "{service.url}"
            create_limit = 1
            [[broker.issuer]]
            name = "ca"
            ca.certificates = {json.dumps(ca.pem().decode())}
            attribute_fields = {{ site = "ou" }}
        """
        broker = ids(cluster, text)["granted"]
        ann = Mqtt(cluster.nodes[0], "client", f"{broker}/ann", "p")
        assert code(cluster, f"{broker}/", certificate=ca.issue("CN=pump,OU=south").files(), ca=cluster.ca) == 0
        assert code(cluster, f"{broker}/created", "p") == 0
    assert apply(cluster, text) == [] and ann.subscribe("secret", "open") == [0x80, 1]
    edited = text.replace('"ann"', '"ann", rules = ["allow all own"]').replace('"pump"', '"pump", attributes.site = "east"')
    assert apply(cluster, edited) == ["updated user granted/ann", "updated user granted/pump"]
    ann.drop()
    assert apply(cluster, text) == [], "a table without rules keeps them"
    # Without the issuers, the file has the only say. The user that one of them created is never pruned.
    alone = head + 'user = [{ name = "ann", rules = [] }, { name = "pump" }]'
    assert len(apply(cluster, alone)) == 4 and apply(cluster, alone) == []
    users = {user["name"]: user for user in cli(cluster, "user", "list", "--broker", broker)}
    assert "created" in users and not any(users[name].get(key) for name in ("ann", "pump") for key in ("rules", "attributes"))


def test_pruning_makes_room_under_a_limit(cluster: Cluster) -> None:
    def text(name: str) -> str:
        return f'[[broker]]\nname = "full"\nissuer = [{{ name = "{name}", mqtt.url = "mqtt://127.0.0.1:{free_port()}" }}]\n'

    apply(cluster, text("first"))
    assert "line 3: broker 1, issuer 1: limit reached" in attempt(cluster, text("second"))[2]
    assert apply(cluster, text("second") + "prune = true") == ["deleted issuer full/first", "created issuer full/second"]


@pytest.mark.parametrize(
    "tables, said",
    [
        ('name = "u"\npasword = "hidden"', "line 7, column 1: unknown key pasword"),
        ('name = "u"\npassword = "hidden"\nroles = ["missing"]', 'line 8: broker 1, user 2: roles: the role "missing"'),
        ('name = "good"', "line 5: broker 1, user 2: an earlier table"),
        ('name = "u"\npassword = "${secret.absent}"', "line 7: broker 1, user 2: password: cannot read the secret absent"),
        ('name = "u"\npassword = "hidden${secret.a}"', "line 7: broker 1, user 2: password: expected ${secret.NAME}"),
        ('name = "u"\npassword = "${secrets.hidden}"', "line 7: broker 1, user 2: password: expected ${secret.NAME}"),
        ('name = "u"\n[[broker]]\nname = "b"\npassword = "${hidden}"', "line 9: broker 2: password: expected ${secret.NAME}"),
        ('name = "u"\n[[broker.integration]]\ntarget.webhook.password = "${secret.absent}"', "line 8: broker 1, integration 1"),
        ('name = "u"\n[[broker]]\nname = "refused"', "line 7: broker 2: an earlier table"),
        ('name = "u"\n[[broker]]\nname = "two words"', "line 8: broker 2: name"),
        ('name = "u"\n[[broker.device]]\nname = "d"', "a broker has no devices"),
    ],
)
def test_an_error_names_its_line_and_writes_nothing(cluster: Cluster, tables: str, said: str) -> None:
    head = '[[broker]]\nname = "refused"\n[[broker.user]]\nname = "good"\n'
    status, out, err = attempt(cluster, f"{head}[[broker.user]]\n{tables}")
    assert (status, out) == (1, "") and said in err and "hidden" not in err, err
    assert len(cluster.apis[0].good("POST", APPLY, {"content": head, "dryRun": True})["changes"]) == 2


def test_a_missing_or_oversized_file_is_an_error(cluster: Cluster) -> None:
    status, _, err = cluster.run("apply", cluster.folder / "absent.toml")
    assert status == 1 and "absent.toml" in err
    status, _, err = attempt(cluster, "#" * (4 << 20))
    assert status == 1 and re.search("4 MiB|4194304", err), err


def test_ten_times_the_users_take_about_ten_times_as_long(cluster: Cluster) -> None:
    def measure(count: int) -> list[float]:
        """Seconds to create, repeat, update and prune."""
        head, hashed, times = f'[[broker]]\nname = "{unique("many")}"\nprune = true\n', mosquitto_hash("p"), []
        users = "".join(f'[[broker.user]]\nname = "user-{number}"\npassword_hash = "{hashed}"\n' for number in range(count))
        for text, changes in [(users, count + 1), (users, 0), (users.replace(hashed, mosquitto_hash("q")), count), ("", count)]:
            started = time.monotonic()
            assert len(ids(cluster, head + text)) == changes
            times.append(time.monotonic() - started)
        print(f"{count} users: {[round(seconds, 2) for seconds in times]} s")
        return times

    size = 1_000 if LONG else 100
    few, many = measure(size), measure(10 * size)
    # Only the long form has an idle machine. A quadratic step would take a hundred times as long.
    assert not LONG or all(large < 15 * small for small, large in zip(few, many, strict=True)), (few, many)


def test_a_tenant_may_not_apply_and_does_not_attract_the_file(cluster: Cluster) -> None:
    """The last test, since it adds a folder."""
    text = '[[broker]]\nname = "mine"\nuser = [{ name = "u" }]'
    apply(cluster, text)
    cluster.apis[0].broker("a-tenant", "theirs")
    created: Any = json.loads(cluster.local("token", "create", "--role", "admin", "--folder", "a-tenant", "--json"))
    tenant = Api(cluster.nodes[0]["api"], created["token"], cluster.ca)
    assert tenant.call("POST", APPLY, {"content": f'folder = "a-tenant"\n{text}', "dryRun": True})[0] == 403
    assert apply(cluster, text) == []
    cluster.apis[0].broker("a-tenant", "mine")
    assert "several folders" in attempt(cluster, text)[2]
    assert apply(cluster, f'folder = "{cluster.folder_id}"\n{text}') == []
