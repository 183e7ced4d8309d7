"""The commands `user`, `role`, `issuer` and `route`, and users in `export` and `import`."""

import base64
import hashlib
import json
import re
import subprocess
from pathlib import Path

import pytest
from support import pki
from support.client import Mqtt
from support.cluster import Cluster
from support.spaces import PASSWORD, Space, cli

REFUSED = (4, 5)


def local(cluster, *arguments, stdin=""):
    command = [cluster.program, *map(str, arguments), "--data", str(cluster.data)]
    return subprocess.run(command, check=False, input=stdin, capture_output=True, text=True, timeout=60)


def accepts(cluster, user=None, password=None, **options):
    client = Mqtt(cluster.nodes[0], "probe", user, password, **options)
    client.drop()
    assert client.code in (0, *REFUSED), client.code
    return client.code == 0


def mosquitto_hash(password):
    salt = b"twelve bytes"
    digest = hashlib.pbkdf2_hmac("sha512", password.encode(), salt, 101)
    return f"$7$101${base64.b64encode(salt).decode()}${base64.b64encode(digest).decode()}"


def token(cluster, role):
    return cluster.local("token", "create", "--role", role, "--folder", cluster.folder_id).split()[-1]


def run_as(cluster, secret, *arguments):
    login = ["--endpoint", cluster.nodes[0]["api"], "--token", secret, "--ca", cluster.ca, "--folder-id", cluster.folder_id]
    command = [cluster.program, *map(str, arguments), *login]
    return subprocess.run(command, check=False, capture_output=True, text=True, timeout=60)


def test_concurrent_first_users_share_one_broker_and_print_only_their_passwords():
    with Cluster(1) as cluster:
        early = local(cluster, "user", "list")
        assert early.returncode == 2 and "mainstay user add" in early.stderr
        before = len(json.loads(cluster.local("iot", "broker", "list", "--json")))
        names = [f"user-{number}" for number in range(6)]
        running = [cluster.processes.pipe([cluster.program, "user", "add", name, "--data", cluster.data], None) for name in names]
        results = [process.communicate(timeout=60) for process in running]
        assert [process.returncode for process in running] == [0] * len(names), results
        assert sum("created the broker default" in err for _, err in results) == 1
        assert len(json.loads(cluster.local("iot", "broker", "list", "--json"))) == before + 1
        for name, (out, err) in zip(names, results, strict=True):
            (password,) = out.split()
            assert password not in err and accepts(cluster, name, password)
        table = cluster.local("user", "list")
        assert re.findall(r"\| (\S+) \| ACTIVE \| readwrite \|", table) == names, table
        assert "| default | broker default |" in cluster.local("route", "list")


def test_a_route_does_not_select_a_broker_of_another_folder(cluster, broker, tmp_path):
    (tmp_path / "users.csv").write_text("name,password\nbob,1234\n")
    commands = [
        ["user", "add", "bob"],
        ["user", "import", tmp_path / "users.csv"],
        ["role", "set", "site", "--rule", "allow all #"],
        ["issuer", "set", "factory", "--ca-cert", pki.root(tmp_path).file()],
    ]
    for route in (["--default"], ["--listener", "mqtt"]):
        broker.cli("route", "set", *route)
        try:
            for command in commands:
                code, _, err = cluster.run(*command, "--folder-id", "tenantb")
                assert code == 2 and "tenantb" in err and cluster.folder_id in err and "--broker" in err, err
            assert cli(cluster, "user", "list", "--folder-id", cluster.folder_id) == []
        finally:
            cli(cluster, "route", "delete", *route)


def test_without_a_default_route_the_other_routes_select_the_broker():
    with Cluster(1) as cluster:
        broker, other = Space(cluster), Space(cluster)
        brokers = cluster.local("iot", "broker", "list", "--json")
        for listener in ("mqtt", "ws"):
            broker.cli("route", "set", "--listener", listener)
        done = local(cluster, "user", "add", "carol")
        assert done.returncode == 0 and accepts(cluster, "carol", done.stdout.strip())
        assert f"{broker.id}/carol" in done.stderr
        other.cli("route", "set", "--listener", "mqtts")
        done = local(cluster, "user", "add", "dave")
        assert done.returncode == 2 and "--broker" in done.stderr
        assert cluster.local("iot", "broker", "list", "--json") == brokers and len(cli(cluster, "route", "list")) == 3


def test_every_source_of_a_password_logs_in(cluster, broker, tmp_path):
    file = tmp_path / "password"
    file.write_text("from file\r\n", encoding="utf-16")
    for name, password, flags in [
        ("flag", "1234", ["--password", "1234"]),
        ("file", "from file", ["--password-file", file]),
        ("stdin", "piped", ["--read-password"]),
        ("hash", "hashed", ["--password-hash", mosquitto_hash("hashed")]),
    ]:
        done = local(cluster, "user", "add", name, *flags, *broker.flags, stdin="piped\n")
        assert (done.returncode, done.stdout) == (0, ""), done.stderr
        assert ("password is weak" in done.stderr) == (name != "hash")
        broker.client(broker.login(name, password))
    assert "passwords" not in broker.cli("user", "add", "none", "--no-password")


def test_anonymous_access_names_the_missing_half(cluster, broker):
    code, out, err = broker.run("user", "add", "--anonymous", "--role", "readonly")
    assert (code, out) == (0, "") and "--allow-anonymous" in err and not accepts(cluster)
    broker.cli("route", "set", "--listener", "mqtt", "--allow-anonymous")
    try:
        assert accepts(cluster) and broker.run("user", "check", "--anonymous", "publish", "a")[0] == 1
        broker.cli("user", "delete", "--anonymous")
        assert "user add --anonymous" in broker.run("route", "set", "--listener", "mqtt", "--allow-anonymous")[2]
    finally:
        cli(cluster, "route", "delete", "--listener", "mqtt")


@pytest.mark.parametrize(("arguments", "code", "text"), [
    (["user", "add", "alice"], 1, "mainstay user passwd"),
    (["user", "get", "bob"], 1, "mainstay user list --broker"),
    (["user", "delete", ""], 2, "--anonymous"),
    (["user", "add", "bob", "--rule", "allow send a"], 2, "expected publish, read"),
    (["user", "add", "bob", "--rule", "allow read a/#/b"], 1, "a/#/b"),
    (["user", "add", "bob", "--role", "typo"], 1, "typo"),
    (["user", "add", "bob", "--password", ""], 2, "--no-password"),
    (["user", "add", "bob", "--password-hash", "01"], 2, "single quotes"),
    (["user", "add", "bob", "--password", "x", "--no-password"], 2, "cannot be used with"),
    (["user", "update", "alice"], 2, "nothing to change"),
    (["user", "check", "alice", "send", "a"], 2, "publish or read"),
    (["role", "get", "typo"], 1, "mainstay role list --broker"),
    (["issuer", "set", "ca"], 2, "--ca-cert"),
    (["issuer", "delete", "typo"], 1, "mainstay issuer list --broker"),
    (["route", "set", "--listener", ""], 2, "--listener"),
])
def test_errors_name_the_next_step(broker, arguments, code, text):
    broker.user("alice")
    found, out, err = broker.run(*arguments)
    assert (found, out) == (code, "") and text in err, err
    assert [user["name"] for user in broker.cli("user", "list")] == ["alice"]


def test_import_takes_any_password_and_keeps_existing_permissions(broker, tmp_path):
    broker.user("old", "--role", "readonly")
    file = tmp_path / "users.csv"
    file.write_text('Password;User name\r\n1234;pump 1\r\n"a;b";aa:bb:cc\r\nnew;old\r\n', encoding="utf-16")
    assert broker.cli("user", "import", file) == {"created": 2, "updated": 1, "unchanged": 0}
    assert broker.cli("user", "import", file) == {"created": 0, "updated": 0, "unchanged": 3}
    for name, password in [("pump 1", "1234"), ("aa:bb:cc", "a;b"), ("old", "new")]:
        broker.client(broker.login(name, password))
    assert broker.cli("user", "get", "old")["roles"] == ["readonly"]
    file.write_text("name,password\ngood,Secret-1\nbad\n")
    code, _, err = broker.run("user", "import", file)
    assert code == 1 and "users.csv:3:1" in err and "Secret" not in err and len(broker.cli("user", "list")) == 3


def test_import_replaces_only_the_list_that_is_given(broker, tmp_path):
    def permissions():
        user = broker.cli("user", "get", "old")
        return user["roles"], [rule["filter"] for rule in user["rules"]]

    broker.user("old", "--role", "readonly", "--rule", "deny read secret/#")
    file = tmp_path / "users.csv"
    file.write_text("name,password\nold,1234\n")
    broker.cli("user", "import", file, "--role", "readwrite")
    assert permissions() == (["readwrite"], ["secret/#"])
    code, _, err = broker.run("user", "import", file, "--rule", "allow read a")
    assert code == 1 and "has a deny rule" in err and permissions() == (["readwrite"], ["secret/#"])
    code, _, err = broker.run("user", "import", file, "--rule", "deny read secret/#", "--rule", "allow read a")
    assert code == 0 and "keep the role readwrite" in err and permissions() == (["readwrite"], ["secret/#", "a"])


@pytest.mark.parametrize(
    ("rules", "warning"),
    [
        (["allow all #", "deny read a"], "'deny read a' never applies"),
        (["allow read a/#", "deny read a/b"], "never applies"),
        (["allow read a/%u"], "${username}"),
        (["allow read sensors//#"], "single quotes"),
        (["allow read #", "deny all a", "deny read $SYS/#"], None),
        (["deny read a", "allow all b/#", "deny read c/${username}", "allow all #"], None),
    ],
)
def test_a_rule_that_is_probably_a_mistake_is_a_warning(broker, rules, warning):
    flags = [word for rule in rules for word in ("--rule", rule)]
    for command in (["role", "set", "site"], ["user", "add", "bob", "--no-password"], ["user", "update", "bob"]):
        code, _, err = broker.run(*command, *flags)
        assert code == 0 and (warning in err if warning else "warning" not in err), err


def test_a_rule_that_matches_no_topic_of_a_registry_is_a_warning(registry, broker, tmp_path):
    device = registry.device().user
    idle = [
        "#", "+/#", f"devices/{device}/#", "hall/events", "$me/device/events", "${username}/#", "$SYS/#", "$devices/+", "$dev/#",
        "$devices/pump/#", "$devices/+/event", f"$registries/{broker.id}/#", "$presence/+/events", "$monitoring/+/x${username}",
    ]
    matching = [
        "$devices/#", f"$devices/{device}/commands", "$devices/+/+/a/+", "$devices/${attr.device}/events/#", "${$}devices/#",
        f"$registries/{registry.id}/config/#", "$monitoring/+/json", "$presence/+", "$presence/+/#", "$devices/+/${attr.kind}",
    ]
    flags = [word for one in idle + matching for word in ("--rule", f"deny all {one}")]
    (tmp_path / "users.csv").write_text("name,password\nann,1234\n")
    commands = ["role", "set", "r"], ["user", "add", "bob"], ["user", "update", "bob"], ["user", "import", tmp_path / "users.csv"]
    for command in commands:
        code, _, err = registry.run(*command, *flags)
        assert code == 0 and re.findall(r"warning: the rule 'deny all (.*)' matches no topic", err) == idle, err
    assert "warning" not in broker.run("role", "set", "r", *flags)[2]


def test_route_set_without_a_broker_keeps_the_target(cluster, broker, registry):
    broker.cli("route", "set", "--default")
    registry.cli("route", "set", "--listener", "ws")
    try:
        assert cli(cluster, "route", "set", "--listener", "ws", "--allow-anonymous")["space_id"] == registry.id
        code, _, err = cluster.run("route", "set", "--listener", "wss")
        assert code == 2 and "--broker or --registry" in err
    finally:
        cli(cluster, "route", "delete", "--default")
        cli(cluster, "route", "delete", "--listener", "ws")


def test_a_route_that_displaces_users_is_a_warning(cluster, broker, registry):
    broker.user("alice")
    try:
        assert "warning" not in broker.run("route", "set", "--default")[2]
        code, _, err = registry.run("route", "set", "--listener", "mqtt")
        assert code == 0 and f"led to the broker {broker.name}" in err and f"{broker.id}/NAME" in err, err
        assert "warning" not in broker.run("route", "set", "--listener", "mqtt")[2]
    finally:
        cluster.run("route", "delete", "--default")
        cluster.run("route", "delete", "--listener", "mqtt")
    code, _, err = broker.run("route", "set", "--listener", "plain")
    assert code != 0 and "is called mqtt here" in err, err


def test_misplaced_and_short_secrets_are_explained_and_not_shown(broker, tmp_path):
    for command in ("add", "passwd", "update"):
        code, _, err = broker.run("user", command, "bob", "secretpw123")
        assert code == 2 and "--read-password" in err and "secretpw123" not in err, err
    file = tmp_path / "secret"
    file.write_text(f"bob:{mosquitto_hash('1234')}\n")
    code, _, err = broker.run("user", "add", "bob", "--password-file", file)
    assert code == 2 and "user import" in err and "$7$" not in err and broker.cli("user", "list") == []
    for length in (31, 32):
        file.write_text("s" * length)
        code, _, err = broker.run("issuer", "set", "sso", "--jwt-secret-file", file)
        assert code == 0 and ("shorter than 32 bytes" in err) == (length < 32), err
    broker.cli("issuer", "delete", "sso")


def test_a_data_directory_that_does_not_exist_is_named(cluster, tmp_path):
    command = [cluster.program, "user", "list", "--data", "data"]
    done = subprocess.run(command, cwd=tmp_path, check=False, capture_output=True, text=True, timeout=60)
    assert done.returncode == 1 and 'directory "data" does not exist' in done.stderr, done.stderr


def test_import_reads_a_mosquitto_password_file_of_several_batches(broker, tmp_path):
    file, hashed = tmp_path / "passwd", mosquitto_hash("1234")
    file.write_text("".join(f"u{number}:{hashed}\n" for number in range(2100)))
    assert broker.cli("user", "import", file, "--role", "readonly")["created"] == 2100
    assert broker.cli("user", "import", file)["unchanged"] == 2100
    broker.client(broker.login("u999", "1234"))
    assert "only the first 1000" in broker.run("user", "list")[2]


def test_a_device_gets_a_login_name_and_is_disabled(cluster, registry):
    device = registry.device()
    assert cluster.iot("device", "login", device.user, "--login-name", "pump")["name"] == "pump"
    client = registry.client(registry.login("pump"))
    cluster.iot("device", "disable", device.user)
    assert client.wait_closed() is not None and registry.connect(device).code in REFUSED
    assert cluster.iot("device", "login", device.user) == {"device_id": device.user, "name": "pump", "disabled": True}
    cluster.iot("device", "enable", device.user)
    cluster.iot("device", "login", device.user, "--clear-login-name")
    registry.client(device)
    assert registry.connect(registry.login("pump")).code in REFUSED


def test_a_stale_crl_is_a_warning(broker, tmp_path):
    ca, crl = pki.root(tmp_path), tmp_path / "ca.crl"
    assert "no permissions" in broker.run("issuer", "set", "factory", "--ca-cert", ca.file(), "--create")[2]
    for due in (-1, 7):
        crl.write_bytes(ca.crl(serials=[5], due=due))
        for command in (["revoke", "factory", "--crl", crl], ["get", "factory"], ["list"]):
            code, out, err = broker.run("issuer", *command)
            assert code == 0 and "factory" in out and ("warning: the CRL was due" in err) == (due < 0), err
    code, _, err = broker.run("issuer", "set", "sso", "--jwt-key", ca.files()[1])
    assert code == 1 and "private key" in err


def test_fleet_passwords_may_be_weak_but_not_hashes(cluster, tmp_path):
    fleet, passwords, broker = tmp_path / "fleet", tmp_path / "passwd", "areb0000000000000036"
    fleet.mkdir()
    (fleet / "registries.json").write_text("[]")
    (fleet / "brokers.json").write_text(json.dumps([{"id": broker, "folder_id": "elsewhere", "name": "weak"}]))
    passwords.write_text(f"{broker}:{mosquitto_hash('1234')}\n")
    code, _, err = cluster.run("import", fleet, "--passwords", passwords)
    assert code == 1 and "mainstay import mosquitto" in err and "nothing was written" in err and "$7$" not in err
    passwords.write_text(f"{broker},1234\n")
    cli(cluster, "import", fleet, "--passwords", passwords)
    assert accepts(cluster, broker, "1234")


def summary(cluster, *arguments):
    return {row.pop("kind"): {key: count for key, count in row.items() if count} for row in cli(cluster, "import", *arguments)}


def test_the_same_logins_work_after_export_and_import(tmp_path):
    ca, export, secret, crl = pki.root(tmp_path), tmp_path / "export", tmp_path / "secret", tmp_path / "ca.crl"
    good, revoked, disabled = (ca.issue(f"CN={name}") for name in ("good", "revoked", "disabled"))
    secret.write_text("an HMAC secret of more than 32 bytes\n")
    crl.write_bytes(ca.crl(revoked, serials=range(1, 1500)))

    def logins(cluster):
        by_certificate = [accepts(cluster, certificate=one.files(), ca=cluster.ca) for one in (good, revoked, disabled)]
        by_password = [accepts(cluster, *login) for login in [("alice", "1234"), ("alice", "other"), ("bob", PASSWORD)]]
        return [*by_certificate, *by_password, accepts(cluster)]

    def settings(cluster):
        users = cli(cluster, "user", "list", *broker.flags)
        users = {user.get("name"): [user.get(key) for key in ("rules", "roles", "attributes", "description")] for user in users}
        return users, cli(cluster, "role", "list", *broker.flags), cli(cluster, "route", "list")

    expected = [True, False, False, True, False, False, True]
    with Cluster(1) as old:
        broker, registry = Space(old), Space(old, "registry")
        broker.cli("role", "set", "site", "--rule", "allow all ${attr.site}/#", "--description", "One site")
        broker.user("alice", "--role", "site", "--attribute", "site=hall", "--rule", "deny read hall/door", password="1234")
        broker.user("bob", "--description", "Has left")
        broker.cli("user", "disable", "bob")
        broker.cli("user", "add", "--anonymous", "--role", "readonly")
        broker.cli("issuer", "set", "sso", "--jwt-secret-file", secret)
        broker.cli("route", "set", "--default", "--allow-anonymous")
        registry.cli("issuer", "set", "factory", "--ca-cert", ca.file(), "--devices", "--create")
        registry.cli("issuer", "revoke", "factory", "--crl", crl)
        registry.cli("route", "set", "--listener", "mqtts")
        assert accepts(old, certificate=disabled.files(), ca=old.ca)
        (device,) = old.iot("device", "list", "--registry-id", registry.id)
        old.iot("device", "disable", device["id"])
        assert logins(old) == expected
        before, folder = settings(old), old.folder_id

        code, out, err = old.run("export", export, "--folder-id", folder, "--json")
        assert code == 0 and "secrets of issuers are not exported" in err and "password hashes" not in err, err
        counts = {"roles": 1, "users": 3, "device_logins": 2, "issuers": 2, "revoked_certificates": 1500, "routes": 2}
        assert json.loads(out).items() >= counts.items()
        assert base64.b64encode(secret.read_bytes()[:30]).decode() not in (export / "access.json").read_text()
        by_editor = run_as(old, token(old, "editor"), "export", tmp_path / "by-editor")
        assert by_editor.returncode == 0 and "password hashes of 2 users are not exported" in by_editor.stderr
        assert "$argon2" not in (tmp_path / "by-editor/access.json").read_text()

    with Cluster(1) as new:
        # The resources of `mainstay dev` have the same names in both clusters.
        flags = [export, "--skip-conflicts"]
        assert summary(new, *flags, "--dry-run")["users"] == {"created": 3} and cli(new, "route", "list") == []
        first = summary(new, *flags)
        assert first["issuers"] == {"created": 1, "missing": 1} and first["revoked certificates"] == {"created": 1500}
        assert device["id"] not in Path(f"{export}-missing.csv").read_text()
        assert logins(new) == expected and settings(new) == before
        again = summary(new, *flags)
        for kind in ("roles", "users", "device logins", "revoked certificates", "routes"):
            assert again[kind] == {"unchanged": counts[kind.replace(" ", "_")]}
        assert again["issuers"] == {"unchanged": 1, "missing": 1}

        cli(new, "user", "disable", "alice")
        code, _, err = new.run("import", export)
        assert code == 1 and "conflict: access.json" in err
        assert summary(new, *flags)["users"] == {"unchanged": 2, "skipped": 1} and not accepts(new, "alice", "1234")


def test_an_old_export_does_not_restore_a_removed_password(cluster, broker, tmp_path):
    login, export = broker.user("alice"), tmp_path / "export"
    cli(cluster, "export", export, "--folder-id", cluster.folder_id)
    broker.cli("user", "passwd", "alice", "--no-password")
    code, _, err = cluster.run("import", export)
    assert code == 1 and "conflict: access.json" in err and f'the user "alice" of {broker.id}' in err, err
    assert "dry run" not in err
    assert summary(cluster, export, "--skip-conflicts")["users"]["skipped"] == 1
    assert broker.connect(login).code in REFUSED


@pytest.mark.parametrize(("entry", "text"), [
    ({"user": {"name": "a", "disable": True}}, "disable"),
    ({"user": {"name": "a", "passwords": [{"text": 123456}]}}, "wrong type"),
    ({"group": {}}, "expected space_id and one of"),
    ({"device_login": {"device_id": "ared0000000000000000"}}, "the export has no"),
])
def test_a_damaged_access_file_imports_nothing(cluster, tmp_path, entry, text):
    broker = "areb0000000000000037"
    (tmp_path / "brokers.json").write_text(json.dumps([{"id": broker, "folder_id": "elsewhere"}]))
    (tmp_path / "access.json").write_text(json.dumps([{"space_id": broker, **entry}]))
    code, _, err = cluster.run("import", tmp_path)
    assert code == 1 and "problem: access.json:1:2" in err and text in err and "123456" not in err, err
    assert cluster.run("iot", "broker", "get", "--id", broker)[0] == 1


def test_with_one_broker_a_single_object_shows_its_ids(tmp_path):
    secret = tmp_path / "secret"
    secret.write_text("an HMAC secret of more than 32 bytes\n")
    with Cluster(1) as cluster:
        cluster.iot("device", "delete", "--id", cluster.dev["device"]["id"])
        cluster.iot("registry", "delete", "--id", cluster.dev["registry"]["id"])
        cluster.local("route", "set", "--default", "--broker", cluster.dev["broker"]["id"])
        cluster.local("user", "add", "alice")
        commands = [
            ("user", "get", "alice"),
            ("user", "update", "alice", "--description", "Sensors"),
            ("issuer", "set", "sso", "--jwt-secret-file", secret),
            ("issuer", "get", "sso"),
            ("role", "set", "site", "--rule", "allow all #"),
            ("role", "get", "site"),
        ]
        for command in commands:
            text, fields = cluster.local(*command), json.loads(cluster.local(*command, "--json"))
            assert re.findall(r"^(\w+):", text, re.MULTILINE) == list(fields), command
            for one in [fields, *fields.get("passwords", [])]:
                assert command[0] == "role" or f"id: {one['id']}\n" in text, command


def test_an_export_with_unknown_labels_imports_with_warnings_and_stays_editable(cluster, tmp_path):
    labels = {"mainstay-full-queue": "block", "mainstay-group-order": "any", "mainstay-team": "plant"}
    broker, registry, device = (f"are{kind}0000000000000062" for kind in "brd")
    files = {
        "brokers.json": {"id": broker, "folder_id": "labelled"},
        "registries.json": {"id": registry, "folder_id": "labelled"},
        f"devices-{registry}.json": {"id": device, "registry_id": registry},
    }
    for name, resource in files.items():
        (tmp_path / name).write_text(json.dumps([resource | {"labels": labels}]))
    code, _, err = cluster.run("import", tmp_path)
    assert code == 0, err
    for kind, resource in [("broker", broker), ("registry", registry), ("device", device)]:
        assert cluster.iot(kind, "get", "--id", resource)["labels"] == labels
    warned = re.findall(r"^warning: (\w+)\.json.*: a label has no effect: (\S+) is ", err, re.MULTILINE)
    assert sorted(warned) == sorted((file, label) for file in ("brokers", "registries") for label in labels), err
    assert summary(cluster, tmp_path)["brokers"] == {"unchanged": 1}

    assert cluster.iot("broker", "update", "--id", broker, "--labels", "site=a")["labels"] == labels | {"site": "a"}
    file = tmp_path / "apply.toml"
    file.write_text(f'folder = "labelled"\n[[broker]]\nid = "{broker}"\nname = "old"\nlabels.mainstay-team = "plant"\n')
    cluster.local("apply", file)
    left = cluster.iot("broker", "remove-labels", "--id", broker, "--labels", "mainstay-full-queue,mainstay-group-order")
    assert (left["name"], left["labels"]) == ("old", {"mainstay-team": "plant"})
