"""`mainstay import mosquitto`: its arguments, the files that it reads or refuses, and repeated runs."""

import json
import subprocess
import time

import pytest
from cryptography import x509
from mosquitto_files import entry, installation, password_of
from support import pki
from support.client import Mqtt
from support.cluster import LONG
from support.spaces import cli, unique

NOTHING = {"created": 0, "updated": 0, "unchanged": 0, "removed": 0}
KINDS = ["brokers", "users", "roles", "issuers", "routes"]
DEBIAN = """\
# Place your local configuration in /etc/mosquitto/conf.d/

pid_file /run/mosquitto/mosquitto.pid

persistence true
persistence_location /var/lib/mosquitto/

log_dest file /var/log/mosquitto/mosquitto.log

include_dir conf.d
"""
DOCKER_2_1 = "listener 1883\nallow_anonymous true\n\nlistener 9883\nprotocol http_api\nhttp_dir /usr/share/mosquitto/dashboard\n"


@pytest.fixture
def site(cluster, tmp_path):
    with installation(cluster, tmp_path) as site:
        yield site


@pytest.fixture
def connect(cluster):
    clients = []

    def connect(name, password=None):
        clients.append(Mqtt(cluster.nodes[0], unique("client"), name, password or (name and password_of(name))))
        return clients[-1]

    yield connect
    for client in clients:
        client.drop()


def users(site):
    broker = next(one for one in site.cluster.iot("broker", "list", *site.folder()) if one["name"] == site.broker)
    listed = site.cluster.apis[0].get(f"/mainstay/v1/spaces/{broker['id']}/users", withPasswordHashes="true", pageSize=1000)
    return {user.get("name", ""): user for user in listed.get("users", [])}


def filters(user):
    return [f"{rule['effect']} {rule['action']} {rule['filter']}".lower() for rule in user.get("rules", [])]


def test_a_second_run_changes_nothing_and_disconnects_nobody(site, connect):
    flags = ["--default", "--anonymous-on", "mqtt"]
    site.configure(entry("alice") + entry("bob", kind=6), "topic a\nuser alice\ntopic b\npattern c/%u\n", "allow_anonymous true")
    planned = site.load(*flags, "--dry-run")
    assert not site.exists()
    first = site.load(*flags)
    assert all(planned[kind] == first[kind] for kind in KINDS)
    assert [first[kind] for kind in KINDS] == [{**NOTHING, "created": n} for n in (1, 3, 1, 0, 2)]
    before, clients = users(site), [connect(name) for name in ("alice", "bob", None)]
    assert f"alice:{before['alice']['passwords'][0]['hash']}\n" == entry("alice")

    second = site.load(*flags)
    assert [second[kind] for kind in KINDS] == [{**NOTHING, "unchanged": n} for n in (1, 3, 1, 0, 2)]
    assert "warning" not in second["stderr"] and users(site) == before
    for client in clients:
        client.ping()


def test_a_run_after_the_files_changed_updates_users_and_names_the_removed_ones(site, connect):
    names = ["same", "rules", "password", "removed", "disabled"]
    site.configure("".join(map(entry, names)), "user rules\ntopic a\nuser removed\ntopic a\n", "allow_anonymous true")
    site.load("--default", "--anonymous-on", "mqtt")
    site.cli("user", "add", "manual", "--password", password_of("manual"))
    site.cli("user", "disable", "disabled")
    clients = {name: connect(name) for name in ("same", "rules", "password", "removed", "manual", None)}

    passwords = "".join(map(entry, ["same", "rules", "disabled", "new"])) + entry("password", "changed")
    site.configure(passwords, "user rules\ntopic b\ntopic deny b/c\nuser removed\ntopic a\npattern p\n")
    before, planned = users(site), site.load("--dry-run")
    assert users(site) == before
    summary = site.load()
    assert planned["users"] == summary["users"] == {"created": 1, "updated": 2, "unchanged": 2, "removed": 2}
    assert summary["roles"] == {**NOTHING, "updated": 1}
    assert 'not deleted: "removed"' in summary["stderr"] and 'stay disabled: "disabled"' in summary["stderr"]
    assert filters(users(site)["rules"]) == ["deny all b/c", "allow all b"]
    for name in ("same", "rules", "manual"):
        clients[name].ping()
    for name in ("password", "removed", None):
        clients[name].expect_closed()
        assert connect(name).code != 0
    assert (connect("password", "changed").code, connect("new").code, connect("disabled").code != 0) == (0, 0, True)
    assert site.load()["users"] == {**NOTHING, "unchanged": 5}

    site.configure(passwords + entry("removed"))
    site.load()
    assert connect("removed").code == 0


def test_an_existing_broker_keeps_its_labels_and_a_replaced_user_is_named(site):
    site.cluster.apis[0].broker(site.cluster.folder_id, site.broker, labels={"site": "1"})
    site.cli("user", "add", "alice")
    site.configure(entry("alice"))
    summary = site.load()
    assert summary["brokers"]["updated"] == summary["users"]["updated"] == 1
    assert 'from the files: "alice"' in summary["stderr"] and "add --default" in summary["stderr"]
    assert "gets the label mainstay-on-denied=ignore" in summary["stderr"]
    assert site.cluster.iot("broker", "get", summary["broker_id"])["labels"] == {"site": "1", "mainstay-on-denied": "ignore"}


def test_a_route_to_another_broker_stops_the_import(site, broker):
    cli(site.cluster, "route", "set", "--default", *broker.flags)
    site.configure(entry("alice"))
    code, _, err = site.attempt("--default")
    assert code == 1 and broker.id in err and "route delete --default" in err and f"`--broker {broker.name}`" in err
    assert not site.exists()


def test_debians_files_are_read_through_the_local_socket(site, connect):
    site.write("mosquitto.conf", DEBIAN)
    site.write("conf.d/README", "Any files placed in this directory that have a .conf ending will be loaded")
    site.write("conf.d/old.conf.bak", "password_file missing\n")
    site.write("conf.d/a.conf", "listener 1883\nallow_anonymous true\npassword_file pass words\ninclude_dir missing\n")
    site.write("conf.d/B.conf", "allow_anonymous false # Mosquitto reads this file after a.conf\nmax_queued_messages 5\n")
    site.write("conf.d/defaults.conf", "retain_available true\nmax_qos 2\naccept_protocol_versions 3, 4,5\n")
    site.write("pass words", entry("alice"))
    arguments = ["import", "mosquitto", site.config, "--broker", site.broker, "--default", "--format", "json"]
    assert json.loads(site.cluster.local(*arguments))["users"] == {**NOTHING, "created": 1}
    assert (connect("alice").code, connect(None).code != 0) == (0, True)
    notes = site.load()["stderr"]
    assert "max_queued_messages: set `limits.session_queue_messages`" in notes and "a.conf:4: include_dir is skipped" in notes


@pytest.mark.parametrize("config", ["", "# Docker's 2.0 has only comments\n", "port 1883\n", DOCKER_2_1])
def test_a_configuration_without_users_needs_anonymous_on(site, connect, config):
    site.write("mosquitto.conf", config)
    code, _, err = site.attempt("--default")
    assert code == 1 and "add --anonymous-on mqtt" in err and not site.exists()
    site.load("--anonymous-on", "mqtt")
    assert connect(None).code == 0


def test_anonymous_clients_need_both_the_setting_and_the_flag(site, connect):
    site.configure(entry("alice"))
    code, _, err = site.attempt("--anonymous-on", "mqtt")
    assert code == 1 and "refuses anonymous clients" in err
    site.configure(entry("alice"), None, "allow_anonymous true")
    assert "warning: allow_anonymous: anonymous clients are refused" in site.load("--default")["stderr"]
    site.load("--anonymous-on", "ws")
    assert connect(None).code != 0


def test_an_open_listener_may_stand_beside_one_with_passwords(site, connect):
    site.write("passwords", entry("alice"))
    site.write("mosquitto.conf", "per_listener_settings true\nacl_file unused\nlistener 1883 127.0.0.1\nallow_anonymous true\n"
                                 "listener 1884\npassword_file passwords\nlistener 9001\npassword_file ./passwords\n")
    warnings = site.load("--default")["stderr"]
    assert "conf:2: with per_listener_settings this applies to no listener" in warnings and "conf:4: without a pass" in warnings
    assert (connect("alice").code, connect(None).code != 0) == (0, True)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_files_saved_on_windows_are_read(site, connect, encoding):
    files = {"mosquitto.conf": "password_file p\nacl_file a\n", "p": entry("Иван"), "a": "user Иван\ntopic ${x}/%u\n"}
    for name, text in files.items():
        (site.directory / name).write_text(text, encoding, newline="\r\n")
    site.load("--default")
    assert connect("Иван").code == 0 and filters(users(site)["Иван"]) == ["allow all ${$}{x}/%u"]


def test_an_existing_anonymous_route_does_not_get_mosquittos_rules_unasked(site):
    site.cluster.apis[0].broker(site.cluster.folder_id, site.broker)
    site.cli("user", "add", "--anonymous", "--rule", "allow read public/#")
    site.cli("route", "set", "--listener", "mqtt", "--allow-anonymous")
    site.configure(entry("alice"), None, "allow_anonymous true")
    before, (code, _, err) = users(site), site.attempt()
    assert code == 1 and "the route --listener mqtt accepts anonymous clients" in err and users(site) == before
    assert "from the files: the anonymous user" in site.load("--anonymous-on", "mqtt")["stderr"]


def test_a_long_line_adds_no_user(site, connect):
    """https://github.com/eclipse-mosquitto/mosquitto/issues/1584: the rest of a long line was read as another entry."""
    lengths = [*range(250, 260), 1_023, 1_024, 1_255, 4_096, 8_192, 65_536]
    lines = [(entry(f"user-{length}").strip() + ":").ljust(length, "x") + entry("injected") for length in lengths]
    site.configure("".join([*lines, *("#".ljust(length, "x") + entry("injected") for length in lengths)]))
    site.load("--default")
    assert users(site).keys() == {f"user-{length}" for length in lengths} and connect("injected").code != 0


GOOD = "password_file passwords\nacl_file acl\n"
PER_LISTENER = f"per_listener_settings true\nlistener 1883\n{GOOD}listener 1884\n"
REFUSED = [
    *(("mosquitto.conf", f"{GOOD}{line}\n", f":3: {line.split()[0]} has no equivalent") for line in [
        "plugin dynamic.so\nplugin_opt_config_file x", "auth_plugin go-auth.so\nauth_opt_pg_password hunter2", "psk_file psk",
        "mount_point a/", "connection cloud\naddress 127.0.0.1\nremote_password hunter2\ntopic # out", "clientid_prefixes a",
        "use_username_as_clientid true", "use_subject_as_username true", "allow_zero_length_clientid false",
        "require_certificate true", "retain_available false", "max_qos 1", "accept_protocol_versions 4,5",
    ]),
    ("mosquitto.conf", f"{GOOD}alow_anonymous true\n", ":3: unknown setting alow_anonymous"),
    ("mosquitto.conf", f"{GOOD}alice:hunter2\n", ":3: expected a setting"),
    ("mosquitto.conf", f"{GOOD}allow_anonymous yes\n", ':3: allow_anonymous: expected true or false, found "yes"'),
    ("mosquitto.conf", f"{GOOD}acl_file acl\n", ":3: acl_file is already set at"),
    ("mosquitto.conf", f"{GOOD}per_listener_settings true\n", ":3: per_listener_settings must precede"),
    ("mosquitto.conf", f"{GOOD}include_dir missing\n", ":3: include_dir: cannot read missing"),
    ("mosquitto.conf", "password_file passwords\nacl_file missing\n", ":2: acl_file: cannot read missing"),
    ("mosquitto.conf", f"{PER_LISTENER}password_file passwords\n", ":5: the acl_file of this listener differs"),
    ("mosquitto.conf", f"{PER_LISTENER}acl_file acl\npassword_file acl\n", ":5: the password_file of this listener differs"),
    ("mosquitto.conf", "allow_anonymous true\nacl_file acl\n", None),
    ("passwords", entry("a") + "b:hunter2\n", ':2: the password of "b": not a supported password hash'),
    ("passwords", "b:$2y$10$hunter2\n", ':1: the password of "b": not a supported password hash'),
    ("passwords", entry("a")[:-10], ':1: the password of "a"'),
    ("passwords", entry("a") + entry("a"), ':2: the user "a" is also in line 1'),
    *(("passwords", f"b:{text}\n", ':1: the password of "b": not a supported') for text in ["hunter2", "!", "{SHA}hunter2"]),
    ("passwords", entry("a") + "b:\n", ":2: expected NAME:HASH"),
    ("passwords", entry("a" * 257), ":1: invalid user name: expected 1 to 256 bytes"),
    ("passwords", "a:hunter2\rb:hunter2\r", ":1: the line contains a CR"),
    ("acl", "user\n", ":1: expected a name"),
    ("acl", "topic\ta\n", ":1: expected `user`, `topic` or `pattern`"),
    ("acl", "\ntopic reed a\n", ':2: invalid access type "reed"'),
    ("acl", "pattern a/#/%u\n", ':1: invalid topic "a/#/%u"'),
    ("acl", "user alice\n" + "topic a\n" * 600 + "pattern b\n" * 405, ":1002: the limit is 1000 topics"),
]


def test_each_error_is_named_with_its_line_and_nothing_is_written(site):
    for name, text, message in REFUSED:
        for file, content in {"mosquitto.conf": GOOD, "passwords": entry("alice"), "acl": "user alice\n", name: text}.items():
            site.write(file, content)
        code, out, err = site.attempt("--default")
        expected = name + message if message else "acl:1: rules for user names have no equivalent"
        assert (code, out, err.count("error: ")) == (1, "", 1) and expected in err and "hunter2" not in err, (text, err)
    assert not site.exists()


def test_without_a_file_mosquitto_is_a_directory(site):
    def run(*arguments):
        command = [site.cluster.program, "import", *arguments, "--data", site.cluster.data]
        done = subprocess.run(command, cwd=site.directory, capture_output=True, text=True, timeout=60)
        return done.returncode, done.stderr

    site.cluster.apis[0].broker(site.cluster.folder_id, site.broker)
    site.cluster.local("export", site.directory / "exported", *site.folder())
    (site.directory / "exported").rename(site.directory / "mosquitto")
    site.write("a.conf", "")
    code, err = run("a.conf")
    assert code == 1 and "import mosquitto FILE --broker NAME" in err, err
    code, err = run("mosquitto", "--dry-run")
    assert code == 0 and "dry run" in err, err
    for arguments, message in [
        (["mosquitto", "--broker", "a"], "<FILE>"),
        (["mosquitto", "a.conf"], "import mosquitto FILE --broker NAME"),
        (["mosquitto", "a.conf", "--broker", "a", "--strict"], "--strict"),
        (["emqx", "a.conf", "--broker", "a"], "import mosquitto FILE"),
    ]:
        code, err = run(*arguments)
        assert code == 2 and message in err, err


def test_many_users_are_imported(site, connect):
    """The long form has 100,000. Run with -s to see the time."""
    names, hashed = [f"device-{n}" for n in range(100_000 if LONG else 2_500)], entry("", "shared")
    site.configure("".join(name + hashed for name in names), "".join(f"user {name}\ntopic d/{name}/#\n" for name in names))
    for outcome in ("created", "unchanged"):
        start = time.monotonic()
        assert site.load("--default")["users"] == {**NOTHING, outcome: len(names)}
        print(f"{len(names)} users {outcome} in {time.monotonic() - start:.1f} s")
    assert connect(names[0], "shared").code == connect(names[-1], "shared").code == 0


def test_a_ca_whose_certificates_would_be_refused_is_a_warning(site, tmp_path):
    constraints = x509.NameConstraints([x509.DirectoryName(x509.Name.from_rfc4514_string("O=Acme"))], None)
    file = pki.root(tmp_path, "CN=Root", constraints).file()
    site.configure(entry("alice"), more=f"cafile {file}\nrequire_certificate true\nuse_identity_as_username true\n")
    assert "CA certificate 1 has a directory name constraint" in site.load("--dry-run")["stderr"]


def test_a_repeated_import_keeps_the_limits_of_its_role(site):
    site.configure(entry("alice"), "pattern read a\n")
    site.load()
    role = site.cli("role", "get", "mosquitto")
    site.cli("role", "set", "mosquitto", "--description", role["description"], "--max-connections", "2")
    site.load()
    assert site.cli("role", "get", "mosquitto") == role | {"limits": {"max_connections": "2"}}
