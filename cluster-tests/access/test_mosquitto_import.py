"""`mainstay import mosquitto`: its arguments, the files that it reads or refuses, and repeated runs."""

import json
import socket
import subprocess
import time
import tomllib

import pytest
from cryptography import x509
from mosquitto_files import entry, installation, password_of
from support import pki
from support.client import Mqtt
from support.cluster import LONG, Cluster
from support.polling import until
from support.ports import free_port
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
LOOPBACK = "listener 1883 127.0.0.1\nallow_anonymous true\n"
PASSWORD_PLUGIN, ACL_PLUGIN = "/usr/lib/mosquitto_password_file.so", "/usr/lib/mosquitto_acl_file.so"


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

    site.cli("user", "update", "rules", "--clear-rules")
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


@pytest.mark.parametrize("config", ["", "# Docker's 2.0 has only comments\n", "port 1883\n", LOOPBACK])
def test_a_configuration_without_users_needs_anonymous_on(site, connect, config):
    site.write("mosquitto.conf", config)
    code, _, err = site.attempt("--default")
    assert code == 1 and "add --anonymous-on mqtt" in err and not site.exists()
    site.load("--anonymous-on", "mqtt")
    assert connect(None).code == connect("DVES_USER", "DVES_PASS").code == 0


def test_an_open_mosquitto_admits_any_login_until_it_has_a_password_file(site, connect):
    site.write("mosquitto.conf", DOCKER_2_1)
    first = site.load()
    assert first["routes"] == {**NOTHING, "created": 1} and "listener mqtt: as in Mosquitto, anybody" in first["stderr"]
    tasmota = connect("DVES_USER", "DVES_PASS")
    assert tasmota.code == connect(None).code == 0
    assert site.load()["routes"] == {**NOTHING, "unchanged": 1}
    tasmota.ping()

    site.configure(entry("alice"), None, "allow_anonymous true")
    assert site.load()["routes"] == {**NOTHING, "updated": 1}
    tasmota.expect_closed()
    assert [connect(name).code == 0 for name in ("alice", None, "DVES_USER")] == [True, True, False]


def test_an_open_mosquitto_neither_opens_nor_displaces_a_broker_unasked(site, broker, connect):
    cli(site.cluster, "route", "set", "--default", *broker.flags)
    site.write("mosquitto.conf", DOCKER_2_1)
    code, _, err = site.attempt()
    assert code == 1 and f"lock out the users of the broker {broker.name}" in err and not site.exists()
    code, _, err = site.cluster.run("import", "mosquitto", site.config)
    assert code == 1 and "open the existing broker to everybody; to confirm, add --anonymous-on mqtt" in err
    assert connect(None).code != 0


def test_an_open_mosquitto_does_not_widen_the_operators_anonymous_user(site, broker):
    broker.cli("user", "add", "--anonymous", "--rule", "allow read public/#")
    broker.cli("route", "set", "--listener", "mqtt", "--allow-anonymous")
    site.write("mosquitto.conf", DOCKER_2_1)
    code, _, err = site.cluster.run("import", "mosquitto", site.config, *broker.flags)
    assert code == 1 and "open the existing broker to everybody" in err, err


def test_a_port_that_refuses_anonymous_clients_does_not_join_an_open_listener(site):
    site.write("passwd", entry("alice"))
    site.write("mosquitto.conf", "per_listener_settings true\nlistener 1883 127.0.0.1\nallow_anonymous true\n"
                                 "password_file passwd\nlistener 1884\nallow_anonymous false\npassword_file passwd\n")
    summary = site.load("--dry-run", "--anonymous-on", "mqtt")
    assert tomllib.loads(summary["listener_config"]) == {"listeners": {"mqtt": {"addresses": ["127.0.0.1:1883"]}}}
    assert "conf:5: this port refuses anonymous clients" in summary["stderr"]
    # The route of the first import stays open.
    site.load("--anonymous-on", "mqtt")
    assert site.load()["listener_config"] == summary["listener_config"]


def test_anonymous_on_does_not_open_a_port_of_another_kind(site):
    site.write("passwd", entry("alice"))
    site.write("mosquitto.conf", "per_listener_settings true\nlistener 1883 127.0.0.1\nallow_anonymous true\n"
                                 "password_file passwd\nlistener 9001\nprotocol websockets\npassword_file passwd\n")
    summary = site.load("--dry-run", "--anonymous-on", "mqtt,ws")
    assert tomllib.loads(summary["listener_config"])["listeners"].keys() == {"mqtt"}


def certificate_settings(ca):
    """The settings of a listener with TLS, and those that make it require a certificate."""
    certificate, key = ca.issue("CN=server").files()
    return (f"certfile {certificate}\nkeyfile {key}\n",
            f"cafile {ca.file()}\nrequire_certificate true\nuse_identity_as_username true\n")


def test_certificates_and_passwords_stay_on_their_ports(site):
    tls, required = certificate_settings(pki.root(site.directory))
    site.configure(entry("alice"), None, f"listener 8884\n{tls}listener 8883 127.0.0.1\n{tls}{required}"
                                         f"listener 8084\nprotocol websockets\n{tls}")
    summary = site.load("--dry-run")
    mqtts, wss = map(tomllib.loads(summary["listener_config"])["listeners"].get, ["mqtts", "wss"])
    assert (mqtts["addresses"], mqtts.get("require_client_certificate")) == (["127.0.0.1:8883"], True)
    assert (wss.get("request_client_certificate"), wss.get("require_client_certificate")) == (False, None)
    assert "conf:5: this port accepts clients without a certificate" in summary["stderr"]

    site.configure(entry("alice"), None, f"listener 8883\n{required}")
    code, _, err = site.attempt()
    assert code == 1 and "require_certificate needs certfile and keyfile" in err, err


def test_an_import_does_not_replace_the_permissions_of_another_user(site):
    site.cluster.apis[0].broker(site.cluster.folder_id, site.broker)
    site.cli("user", "add", "alice", "--role", "readonly")
    site.configure(entry("alice"))
    before, (code, _, err) = users(site), site.attempt()
    assert code == 1 and "would lose their own permissions" in err and '"alice"' in err and users(site) == before, err


def test_a_repeated_import_keeps_the_roles_that_an_operator_chose(site):
    site.configure(entry("alice"), None, "listener 8883\n" + "".join(certificate_settings(ca := pki.root(site.directory))))
    site.load()
    site.cli("user", "update", "alice", "--role", "readonly")
    site.cli("issuer", "set", "mosquitto", "--ca-cert", ca.file(), "--create", "--role", "readonly",
             "--description", "Imported from Mosquitto")
    site.configure(entry("alice"), None, "listener 8883\n" + "".join(certificate_settings(pki.root(site.directory))))
    assert site.load()["issuers"]["updated"] == 1
    assert users(site)["alice"]["roles"] == site.cli("issuer", "get", "mosquitto")["spec"]["roles"] == ["readonly"]


def test_a_repeated_import_removes_no_deny_rule(site):
    site.configure(entry("alice") + entry("bob"), "user bob\ntopic deny b\ntopic c\npattern deny p\npattern #\n")
    site.load()
    site.cli("user", "update", "alice", "--rule", "deny read secret/#")
    site.configure(entry("alice"), "pattern #\n")
    before, (code, _, err) = users(site), site.attempt()
    assert code == 1 and '--clear-rules`: "alice"' in err and 'the role "mosquitto" has a deny rule' in err, err
    assert users(site) == before

    site.cli("user", "update", "alice", "--clear-rules")
    site.cli("role", "set", "mosquitto", "--rule", "allow all #", "--description", "Imported from Mosquitto")
    site.configure(entry("alice"), "")
    site.load()
    assert filters(users(site)["bob"]) == ["deny all b"] and not site.cli("role", "get", "mosquitto").get("rules")


def test_without_broker_it_uses_that_of_user_add(tmp_path):
    (tmp_path / "mosquitto.conf").write_text("password_file passwd\n")
    (tmp_path / "passwd").write_text(entry("alice"))
    with Cluster(1) as cluster:
        arguments = ["import", "mosquitto", tmp_path / "mosquitto.conf", "--format", "json"]
        first = json.loads(cluster.local(*arguments))
        cluster.local("user", "add", "bob", "--password", password_of("bob"))
        second = json.loads(cluster.local(*arguments))
        assert second["broker_id"] == first["broker_id"] and second["users"] == {**NOTHING, "unchanged": 1}
        for name in ("alice", "bob"):
            client = Mqtt(cluster.nodes[0], name, name, password_of(name))
            client.drop()
            assert client.code == 0


def test_without_broker_a_tenant_gets_its_own(site, broker):
    cli(site.cluster, "route", "set", "--default", *broker.flags)
    site.configure(entry("alice"))
    token = site.cluster.local("token", "create", "--role", "admin", "--folder", "tenant").split()[-1]
    arguments = ["import", "mosquitto", site.config, "--folder-id", "tenant", "--format", "json"]
    code, _, err = site.cluster.run(*arguments)
    assert code == 2 and "not in tenant" in err, err
    login = ["--endpoint", site.cluster.nodes[0]["api"], "--ca", site.cluster.ca, "--token", token]
    done = subprocess.run([site.cluster.program, *arguments, *login], capture_output=True, text=True, timeout=60)
    assert done.returncode == 0 and "only an admin of all folders can set the default route" in done.stderr, done.stderr
    created = json.loads(done.stdout)["broker_id"]
    assert site.cluster.iot("broker", "get", created)["folder_id"] == "tenant"
    site.cluster.iot("broker", "delete", created)
    assert [route["space_id"] for route in cli(site.cluster, "route", "list")] == [broker.id]


def test_a_containers_paths_are_found_near_the_configuration(site, connect):
    ca = pki.root(site.directory)
    site.config = site.write("mosquitto/config/mosquitto.conf",
                             "password_file /mosquitto/config/passwd\ninclude_dir /mosquitto/config/conf.d\n")
    site.write("mosquitto/config/passwd", entry("alice"))
    site.write("mosquitto/config/conf.d/a.conf", "acl_file /container/mosquitto/auth/acl\nlistener 1883\nlistener 8883\n"
               "cafile /mosquitto/certs/ca.crt\ncertfile /mosquitto/certs/server.crt\nkeyfile /container/server.key\n"
               "require_certificate true\nuse_identity_as_username true\n")
    site.write("mosquitto/config/auth/acl", "user alice\ntopic right\n")
    site.write("mosquitto/config/acl", "user alice\ntopic wrong\n")
    site.write("mosquitto/certs/ca.crt", ca.pem().decode())
    certificate, key = site.write("mosquitto/certs/server.crt", ""), site.write("mosquitto/config/server.key", "")
    summary = site.load("--default")
    assert f"/mosquitto/config/passwd does not exist; using {site.config.with_name('passwd')}" in summary["stderr"]
    assert summary["issuers"]["created"] == 1 and connect("alice").code == 0
    assert filters(users(site)["alice"]) == ["allow all right"]
    tls = tomllib.loads(summary["listener_config"])["listeners"]["mqtts"]
    assert (tls["certificate_file"], tls["key_file"]) == (str(certificate), str(key))


def test_root_replaces_the_files_of_this_machine(site):
    named = site.write("host/users", entry("host"))
    site.write("mosquitto.conf", f"password_file {named}\ninclude_dir /container/more\n")
    site.write(f"copy{named}", entry("container"))
    site.write("copy/container/more/a.conf", "acl_file /container/rules\n")
    site.write("copy/container/rules", "user container\ntopic a\n")
    code, _, err = site.attempt()
    assert code == 1 and "cannot read /container/more" in err and "--root DIR" in err
    code, _, err = site.attempt("--root", str(site.directory / "mistyped"))
    assert code == 2 and "--root: expected an existing directory" in err
    site.load("--root", str(site.directory / "copy"))
    assert {name: filters(user) for name, user in users(site).items()} == {"container": ["allow all a"]}


@pytest.mark.parametrize("config", [
    "listener 1883\nplugin {passwords}\nplugin {acl}\n",
    "per_listener_settings true\nglobal_plugin {passwords}\nlistener 1883\nplugin {acl}\nlistener 1884\nacl_file acl\n",
    "plugin_load p {passwords}\nplugin_load a {acl}\nplugin_load unused {passwords}.old\nallow_anonymous true\n"
    "listener 1883\nlistener_allow_anonymous false\nplugin_use p\nplugin_use a\nlistener 9883\nprotocol http_api\n",
])
def test_the_plugins_of_mosquitto_2_1_are_imported(site, connect, config):
    site.write("passwd", entry("alice"))
    site.write("acl", "user alice\ntopic a\n")
    config = config.format(passwords=f"{PASSWORD_PLUGIN}\nplugin_opt_password_file /mosquitto/config/passwd",
                           acl=f"{ACL_PLUGIN}\nplugin_opt_acl_file acl")
    site.write("mosquitto.conf", f"{config}global_plugin /usr/lib/mosquitto_persist_sqlite.so\nplugin_opt_sync normal\n")
    assert "mosquitto_persist_sqlite is not needed" in site.load("--default")["stderr"]
    assert {name: filters(user) for name, user in users(site).items()} == {"alice": ["allow all a"]}
    assert (connect("alice").code, connect("alice", "wrong").code) == (0, 4)


def test_a_node_serves_the_printed_listeners(site):
    certificate, key = pki.root(site.directory).issue("CN=server").files()
    ports = {name: free_port() for name in ("second", "mqtts", "ws", "wss")}
    tls = f"certfile {certificate}\nkeyfile {key}\n"
    site.configure(entry("alice"), None, f"listener {ports['second']} localhost # IPv4\n"
                   f"listener {ports['mqtts']} 127.0.0.1\n{tls}listener {ports['ws']} 127.0.0.1\nprotocol websockets\n"
                   f"listener {ports['wss']} 127.0.0.1\nprotocol websockets\n{tls}")
    code, out, err = site.attempt("--dry-run")
    assert code == 0, err
    printed = out[out.index("# Mosquitto's listeners"):]
    assert {name: section["addresses"] for name, section in tomllib.loads(printed)["listeners"].items()} == {
        "mqtt": [site.address, f"127.0.0.1:{ports['second']}"],
        **{name: [f"127.0.0.1:{ports[name]}"] for name in ("mqtts", "ws", "wss")},
    }
    node = site.processes.spawn([site.cluster.program, "serve", "-c", site.write("mainstay.toml", printed), "--data",
                                 site.directory / "data", "--set", f"admin.addresses=127.0.0.1:{free_port()}"])

    def accepts(port):
        assert node.poll() is None, site.processes.output()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    until("the node listens", lambda: all(map(accepts, [site.port, *ports.values()])), 60)


def test_the_printed_addresses_are_never_wider_than_mosquittos(site):
    site.write("passwd", entry("alice"))
    for config, addresses, warning in [
        ("", ["127.0.0.1:1883"], ""),
        ("listener 1884\nport 1885\n", ["[::]:1885", "[::]:1884"], ""),
        ("bind_address ::1\nlistener 1884\nsocket_domain ipv4\n", ["[::1]:1883", "0.0.0.0:1884"], ""),
        ("listener 1883 broker.invalid\n", ["127.0.0.1:1883"], 'replace 127.0.0.1 with that of "broker.invalid"'),
        ("listener 1883\nbind_interface eth0\n", ["127.0.0.1:1883"], 'replace 127.0.0.1 with that of "eth0"'),
        ("listener 1883\nsocket_domain ipv6\n", ["127.0.0.1:1883"], "replace 127.0.0.1 with an IPv6 address"),
        ("listener 1883 ::\n", ["127.0.0.1:1883"], "replace 127.0.0.1 with an IPv6 address"),
        ("listener 0 /run/mosquitto.sock\nlistener 1883\n", ["[::]:1883"], "no listener on a Unix socket"),
    ]:
        site.write("mosquitto.conf", f"password_file passwd\n{config}")
        summary = site.load("--dry-run")
        assert tomllib.loads(summary["listener_config"]) == {"listeners": {"mqtt": {"addresses": addresses}}}, config
        assert warning in summary["stderr"]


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
        "proxy_protocol_v2_require_tls true",
    ]),
    ("mosquitto.conf", f"{GOOD}plugin {PASSWORD_PLUGIN}\n", ":3: expected plugin_opt_password_file"),
    ("mosquitto.conf", f"plugin {ACL_PLUGIN}\nplugin_opt_acl_file acl\nplugin_opt_key hunter2\n",
     ":3: unknown option plugin_opt_key"),
    ("mosquitto.conf", f"{GOOD}plugin {ACL_PLUGIN}\nplugin_opt_acl_file passwords\n", ":4: a listener also has the file at"),
    ("mosquitto.conf", f"{GOOD}plugin_opt_password hunter2\n", ":3: plugin_opt_password is valid only after `plugin`"),
    ("mosquitto.conf", f"{GOOD}listener 1883\nplugin_use p\n", ':4: plugin_use: no earlier plugin_load has the name "p"'),
    ("mosquitto.conf", f"per_listener_settings true\nplugin {PASSWORD_PLUGIN}\nauth_opt_password_file passwords\nlistener 1",
     ":2: with per_listener_settings, plugin is valid only after `listener`"),
    ("mosquitto.conf", f"{GOOD}listener 188300\n", ':3: listener: expected a port, found "188300"'),
    ("mosquitto.conf", "password_file /one/passwords\nacl_file /two/passwords\n", ":2: acl_file: neither /two/passwords nor"),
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
    assert code == 1 and "import mosquitto FILE" in err, err
    code, err = run("mosquitto", "--dry-run")
    assert code == 0 and "dry run" in err, err
    for arguments, message in [
        (["mosquitto", "--broker", "a"], "import mosquitto FILE"),
        (["mosquitto", "--default"], "<FILE>"),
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
    site.configure(entry("alice"), more="".join(certificate_settings(pki.root(tmp_path, "CN=Root", constraints))))
    assert "CA certificate 1 has a directory name constraint" in site.load("--dry-run")["stderr"]


def test_a_repeated_import_keeps_the_limits_of_its_role(site):
    site.configure(entry("alice"), "pattern read a\n")
    site.load()
    role = site.cli("role", "get", "mosquitto")
    site.cli("role", "set", "mosquitto", "--description", role["description"], "--max-connections", "2")
    site.load()
    assert site.cli("role", "get", "mosquitto") == role | {"limits": {"max_connections": "2"}}
