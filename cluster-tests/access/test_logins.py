"""How a connection finds its tenant and its user or device."""

import base64
import os
import shutil
import socket
import ssl
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from cryptography.hazmat.primitives.kdf.argon2 import Argon2id

from support import pki
from support import admin, packets
from support.client import Client, Mqtt
from support.client5 import Client5, Code
from support.cluster import Cluster, time_limit
from support.framed import Framed
from support.packets import Login
from support.polling import until
from support.spaces import PASSWORD, Space, cli, unique

BAD_CREDENTIAL, DISABLED = 4, 5
LISTENERS = ["mqtt", "mqtts", "ws", "wss"]


class ServerName(ssl.SSLContext):
    """Sends `name` as SNI, whichever address it connects to."""

    def wrap_socket(self, sock, **options):
        return super().wrap_socket(sock, **{**options, "server_hostname": self.name})


def tls(cluster, name="localhost", version=ssl.TLSVersion.TLSv1_3):
    context = ServerName(ssl.PROTOCOL_TLS_CLIENT)
    context.name, context.check_hostname, context.maximum_version = name, False, version
    context.load_verify_locations(cluster.ca)
    return context


def open_listener(space, listener, login):
    kind = Framed if listener in ("ws", "wss") else Client
    context = tls(space.cluster) if listener in ("mqtts", "wss") else None
    space.clients.append(kind(space.cluster.nodes[0][listener], login, context))
    return space.clients[-1]


def expect_refused(client):
    client.send(packets.connect(unique("client"), client.login))
    client.expect_refused(BAD_CREDENTIAL)


@pytest.fixture
def route(cluster):
    """`route(space, "--listener", "ws")` sets a route until the end of the test."""
    keys = set()

    def set_route(space, *key, anonymous=False, any_login=False):
        flags = ["--allow-any-login"] if any_login else ["--allow-anonymous", "--clear", "allow-any-login"]
        if not (anonymous or any_login):
            flags = ["--clear", "allow-anonymous"]
        space.cli("route", "set", *key, *flags)
        keys.add(key)

    yield set_route
    for key in keys:
        cli(cluster, "route", "delete", *key)


def tenant(cluster, *names):
    """A broker whose users have the usual password, and whose ID is retained at `tenant`."""
    space = Space(cluster)
    for name in names:
        space.user(name)
    space.client(space.own).publish("tenant", space.id, retain=True)
    return space


def tenant_of(client):
    """The ID of the broker that a connected client is in."""
    assert client.subscribe("tenant", qos=0) == [0]
    return client.take_message().payload.decode()


def wait_for_log(space, *parts, kind="broker", resource=None):
    """The one line that has all the parts."""
    lines = []

    def find():
        code, out, err = space.cluster.run("iot", kind, "logs", resource or space.id)
        assert code == 0, err
        lines[:] = out.splitlines()
        return [line for line in lines if all(part in line for part in parts)]

    (line,) = until(lambda: f"{parts} in {lines}", find, 10, 0.2)
    return line


def test_prefix_then_server_name_then_listener_then_default_select_the_tenant(cluster, route):
    login = Login("pump", PASSWORD)
    with tenant(cluster, "pump") as default, tenant(cluster, "pump") as listener, tenant(cluster, "pump") as named:
        assert default.connect(login).code == BAD_CREDENTIAL, "no route yet"
        route(default, "--default")
        route(listener, "--listener", "mqtts")
        route(named, "--server-name", "named.example")

        def reached(login, context=None):
            # One client ID for all: tenants do not take over each other's sessions.
            return tenant_of(default.client(login, "same", context=context))

        first = default.client(login, "first")
        assert reached(login) == default.id
        assert reached(login, tls(cluster, "other.example")) == listener.id
        assert reached(login, tls(cluster, None)) == listener.id
        assert reached(login, tls(cluster, "Named.Example")) == named.id
        assert reached(login, tls(cluster, "named.example", ssl.TLSVersion.TLSv1_2)) == named.id
        assert reached(default.login("pump"), tls(cluster, "named.example")) == default.id
        assert tenant_of(named.client(named.login("pump"), "first")) == named.id
        first.ping()


def test_the_server_name_in_a_proxy_header_selects_the_tenant(cluster, route):
    with tenant(cluster, "pump") as space:
        route(space, "--server-name", "proxied.example")
        name = b"Proxied.example"
        body = socket.inet_aton("127.0.0.1") * 2 + struct.pack("!HHBH", 40_000, 8883, 0x02, len(name)) + name
        client = open_listener(space, "mqtt", Login("pump", PASSWORD))
        client.send(b"\r\n\r\n\0\r\nQUIT\n\x21\x11" + struct.pack("!H", len(body)) + body)
        client.connect("proxied")
        assert tenant_of(client) == space.id


def test_a_password_opens_only_its_own_tenant(cluster, broker, registry, route):
    broker.user("pump", password="of the broker")
    registry.user("pump", password="of the registry")
    route(broker, "--default")
    broker.client(Login("pump", "of the broker"))
    for login in Login("pump", "of the registry"), registry.login("pump", "of the broker"), Login("Pump", "of the broker"):
        assert broker.connect(login).code == BAD_CREDENTIAL, login


def test_a_name_is_split_only_at_the_id_of_a_space(cluster, route):
    """https://github.com/rabbitmq/rabbitmq-mqtt/issues/99"""
    names = ["123:123", "123/123", "a" * 20 + "/pump", "Kühlraum 1"]
    with tenant(cluster, *names) as space:
        route(space, "--default")
        for name in names:
            assert tenant_of(space.client(Login(name, PASSWORD))) == space.id
            assert tenant_of(space.client(space.login(name))) == space.id
        assert space.connect(Login("b" * 20 + "/123:123", PASSWORD)).code == BAD_CREDENTIAL


def test_ids_log_in_as_before_and_hide_no_login_name(cluster, route):
    with tenant(cluster) as other, tenant(cluster) as default:
        route(default, "--default")
        for name in other.id, f"{other.id}/pump":
            default.user(name, password="another")
            assert tenant_of(default.client(Login(name, "another"))) == default.id
        default.cli("user", "passwd", other.id, "--password", PASSWORD)
        assert tenant_of(other.client(other.own)) == other.id, "the ID comes first"


def test_guesses_at_one_tenant_do_not_limit_the_same_name_at_another(cluster, broker, registry):
    broker.user("pump")
    other = registry.user("pump")

    def limited():
        return admin.counted(cluster.nodes[0], "mainstay_connection_rejected_total", "reason").get("rate_limited", 0)

    before = limited()
    for number in range(201):
        client = broker.connect(broker.login("pump", f"mistyped {number}"))
        assert client.code == BAD_CREDENTIAL
        client.drop()
    assert limited() == before + 1
    registry.client(other)


def test_anonymous_access_needs_a_route_a_user_and_no_credentials(cluster, broker, route):
    known = broker.user("pump")
    route(broker, "--listener", "ws", anonymous=True)
    expect_refused(open_listener(broker, "ws", None))
    broker.cli("user", "add", "--anonymous", "--rule", "allow read public/#")
    route(broker, "--default")
    assert broker.connect().code == BAD_CREDENTIAL, "the default route does not allow it"

    client = open_listener(broker, "ws", None)
    client.connect("guest")
    assert client.subscribe("public/#", "private/#", qos=0) == [0, 0x80]
    wait_for_log(broker, "connected, anonymous", 'clientID: "guest"')
    open_listener(broker, "ws", Login("", "")).connect("empty")
    for login in Login("pump"), Login("pump", "wrong"), Login("nobody", "x"), Login("", "x"), broker.login("", None):
        expect_refused(open_listener(broker, "ws", login))

    member = open_listener(broker, "ws", known)
    member.connect("member")
    route(broker, "--listener", "ws")
    client.expect_closed()
    member.ping()


def certificate_files(directory):
    files = str(directory / "device.pem"), str(directory / "device.key")
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=device".split()
    subprocess.run([*command, "-out", files[0], "-keyout", files[1]], check=True, capture_output=True)
    return files


def test_an_unknown_certificate_is_not_anonymous(cluster, broker, route, tmp_path):
    broker.cli("user", "add", "--anonymous")
    route(broker, "--default", anonymous=True)
    broker.client(context=tls(cluster))
    assert broker.connect(certificate=certificate_files(tmp_path), ca=cluster.ca).code == BAD_CREDENTIAL


def test_a_route_for_any_login_admits_only_logins_that_name_nobody(cluster, broker, registry, route, tmp_path):
    tasmota, device, ca = Login("DVES_USER", "DVES_PASS"), registry.device(), pki.root(tmp_path)
    registry.user("neighbor")
    broker.user("pump")
    broker.user("retired")
    broker.cli("user", "disable", "retired")
    broker.cli("issuer", "set", "factory", "--ca-cert", ca.file())
    route(broker, "--default", any_login=True)
    assert broker.connect(tasmota).code == BAD_CREDENTIAL, "there is no anonymous user yet"
    broker.cli("user", "add", "--anonymous", "--rule", "allow read public/#")

    unknown = [tasmota, Login("DVES_USER"), Login("", "x"), Login("neighbor", "x"), broker.login("nobody")]
    guests = [broker.client(login) for login in unknown]
    guests.append(broker.client(certificate=certificate_files(tmp_path), ca=cluster.ca))
    for guest in guests:
        assert guest.subscribe("public/#", "private/#", qos=0) == [0, 0x80]
    members = [broker.client(login) for login in (Login("pump", PASSWORD), device, registry.login("neighbor"), None)]
    assert members[0].subscribe("private/#", qos=0) == [0]
    strangers = Login(device.user, "x"), registry.login("neighbor", "x"), registry.login("nobody")
    for login in Login("pump", "wrong"), Login("pump"), *strangers:
        assert broker.connect(login).code == BAD_CREDENTIAL, login
    assert broker.connect(Login("retired", PASSWORD)).code == DISABLED
    expired = ca.issue("CN=expired", days=(-9, -1)).files()
    assert broker.connect(tasmota, certificate=expired, ca=cluster.ca).code == BAD_CREDENTIAL

    route(broker, "--default", anonymous=True)
    assert all(guest.wait_closed(time_limit(1)) for guest in guests)
    assert broker.connect(tasmota).code == BAD_CREDENTIAL
    for member in members:
        member.ping()


def test_a_route_for_any_login_is_seeded_stored_backed_up_and_exported(tmp_path):
    seed, backup, export = tmp_path / "seed.toml", tmp_path / "backup", tmp_path / "export"
    seed.write_text(
        'folder = "open"\n[[broker]]\nname = "open"\nuser = [{ anonymous = true }]\nroute = [{ allow_any_login = true }]\n'
    )

    def check(cluster):
        (route,) = cli(cluster, "route", "list")
        assert route["allow_any_login"] and route["allow_anonymous"]
        client = Mqtt(cluster.nodes[0], "tasmota", "DVES_USER", "DVES_PASS")
        client.drop()
        assert client.code == 0

    with Cluster(1, default_timing=True) as cluster:
        cluster.local("node", "seed", "--file", seed)
        cluster.kill_and_start()
        check(cluster)
        cluster.local("backup", "create", backup)
        cli(cluster, "export", export, "--folder-id", "open")
        cli(cluster, "route", "set", "--default", "--broker", cli(cluster, "route", "list")[0]["space_id"])
        cluster.stop()
        restore = [cluster.program, "backup", "restore", backup, "--data", tmp_path / "restored"]
        subprocess.run(restore, check=True, timeout=time_limit(10))
        cluster.environment = {**os.environ, "MAINSTAY_NODE_DATA": str(tmp_path / "restored")}
        cluster.start_node(0)
        cluster.wait_ready(0)
        check(cluster)
        cli(cluster, "route", "delete", "--default")
        cli(cluster, "import", export)
        check(cluster)


def test_the_metrics_of_the_aws_sdks_are_not_part_of_the_user_name(cluster, broker, registry, route, tmp_path):
    metrics, device, files = "SDK=PythonV2&Version=1.31.0", registry.device(), certificate_files(tmp_path)
    cluster.iot("device", "certificate", "add", "--device-id", device.user, "--certificate-file", files[0])
    for name in "pump", "who?":
        broker.user(name)
    broker.user("pump?SDK=own", password="Other-password-2")
    route(broker, "--default")
    for name in f"pump?{metrics}", f"{broker.id}/pump?{metrics}", f"who?&{metrics}", f"{device.user}?{metrics}":
        broker.client(Login(name, PASSWORD))
    broker.client(Login(f"?{metrics}"), certificate=files, ca=cluster.ca)
    broker.client(Login("pump?SDK=own", "Other-password-2"))
    for name in "pump?SDK=own", "pump?other=1", f"pump&{metrics}":
        assert broker.connect(Login(name, PASSWORD)).code == BAD_CREDENTIAL, name
    assert broker.connect(Login(f"pump?{metrics}", "wrong")).code == BAD_CREDENTIAL
    wait_for_log(broker, "login refused: wrong password", 'user: "pump"')


def test_a_device_logs_in_by_its_login_name(cluster, registry, route, tmp_path):
    device, files = registry.device(), certificate_files(tmp_path)
    cluster.iot("device", "login", device.user, "--login-name", "pump-1")
    cluster.iot("device", "certificate", "add", "--device-id", device.user, "--certificate-file", files[0])
    route(registry, "--default")
    backend = registry.client(registry.own)
    assert backend.subscribe("$devices/+/events") == [1]

    for name in device.user, "pump-1", f"{registry.id}/pump-1":
        for client in registry.client(Login(name, PASSWORD)), registry.client(Login(name), certificate=files, ca=cluster.ca):
            client.publish("$me/device/events", name)
            assert [(one.topic, one.payload) for one in backend.receive()] == [(f"$devices/{device.user}/events", name.encode())]
    assert registry.connect(Login("pump-2"), certificate=files, ca=cluster.ca).code == BAD_CREDENTIAL
    assert registry.connect(Login("pump-1", "wrong")).code == BAD_CREDENTIAL
    wait_for_log(registry, "login refused: wrong password", kind="device", resource=device.user)


@pytest.mark.parametrize("kind", ["user", "device"])
def test_disabling_closes_connections_and_refuses_new_ones(cluster, registry, kind):
    login = registry.user("pump") if kind == "user" else registry.device()

    def switch(command):
        return registry.cli("user", command, "pump") if kind == "user" else cluster.iot("device", command, login.user)

    old, new, bystander = registry.client(login), registry.client5(login), registry.client(registry.device())
    switch("disable")
    assert old.wait_closed(time_limit(1))
    new.expect_disconnect(Code.NOT_AUTHORIZED)
    bystander.ping()

    assert registry.connect(login).code == DISABLED
    assert registry.connect(Login(login.user, "wrong")).code == BAD_CREDENTIAL
    refused = Client5(cluster.nodes[0]["mqtt"], login)
    refused.send_connect("refused")
    refused.expect_refused(Code.NOT_AUTHORIZED)
    log = {"kind": "registry"} if kind == "user" else {"kind": "device", "resource": login.user}
    wait_for_log(registry, "login refused: the user or device is disabled", **log)
    switch("enable")
    registry.client(login)


def check_hash(broker, hashed, password):
    broker.cli("user", "add", "pump", "--password-hash", hashed)
    for wrong in password + "x", password[:-1], hashed:
        assert broker.connect(broker.login("pump", wrong)).code == BAD_CREDENTIAL
    broker.client(broker.login("pump", password))


@pytest.mark.skipif(not (shutil.which("mosquitto_passwd") or os.environ.get("CI")), reason="mosquitto_passwd is not installed")
@pytest.mark.parametrize(("flags", "start"), [
    (["-H", "sha512"], "$6$"),
    (["-H", "sha512-pbkdf2"], "$7$"),
    (["-H", "sha512-pbkdf2", "-I", "5000"], "$7$5000$"),
])
def test_a_hash_of_mosquitto_passwd_logs_in(broker, tmp_path, flags, start):
    file, password = tmp_path / "passwords", "pä$$:word"
    subprocess.run(["mosquitto_passwd", *flags, "-c", "-b", file, "pump", password], check=True, capture_output=True)
    hashed = file.read_text().strip().partition(":")[2]
    assert hashed.startswith(start)
    check_hash(broker, hashed, password)


def test_an_argon2id_hash_with_the_long_salt_of_mosquitto_2_1_logs_in(broker):
    salt = os.urandom(64)
    output = Argon2id(salt=salt, length=64, iterations=1, lanes=1, memory_cost=47_104).derive(b"secret")
    parts = (base64.b64encode(part).decode().rstrip("=") for part in (salt, output))
    check_hash(broker, "$".join(["$argon2id$v=19$m=47104,t=1,p=1", *parts]), "secret")


def test_a_hash_that_costs_too_much_is_refused(broker):
    salt, output = (base64.b64encode(os.urandom(size)).decode() for size in (12, 64))
    code, out, err = broker.run("user", "add", "pump", "--password-hash", f"$7$9000000${salt}${output}")
    assert code != 0 and "9000000 rounds; expected 1 to 250000" in err and output not in out + err, err


@pytest.mark.parametrize("listener", LISTENERS)
def test_every_listener_has_its_route_and_enforces_permissions(broker, route, listener):
    """https://github.com/eclipse-mosquitto/mosquitto/issues/1073"""
    broker.user("pump", "--rule", "allow all own/#")
    route(broker, "--listener", listener)
    owner = broker.client(broker.own)
    assert owner.subscribe("#") == [1]
    client = open_listener(broker, listener, Login("pump", PASSWORD))
    client.connect("pump")
    assert client.subscribe("other/#", "#", qos=0) == [0x80, 0]

    owner.publish("other/a", "hidden")
    owner.publish("own/a", "visible")
    assert client.take_message().payload == b"visible"
    client.publish("other/b", "denied", wait=False)
    client.expect_closed()
    owner.publish("end", "end")
    assert [one.payload for one in owner.receive_until("end")] == [b"hidden", b"visible", b"end"]


def test_the_log_of_the_broker_names_its_users(broker):
    login = broker.user('pump "1"', "--role", "readonly")
    user = 'user: "pump \\"1\\""'
    broker.connect(Login(login.user, "wrong"))
    client = broker.client(login)
    client.publish("topic", wait=False)
    assert client.wait_closed(10)
    wait_for_log(broker, "login refused: wrong password", user)
    assert PASSWORD not in wait_for_log(broker, "connected, passwordID: ", user)
    wait_for_log(broker, 'disconnected: publish to topic "topic" not allowed', user)


def test_ignored_publishes_are_all_counted_and_logged_once(cluster):
    def denied():
        return admin.counted(cluster.nodes[0], "mainstay_authorization_denied_total", "action").get("publish", 0)

    with Space(cluster, labels={"mainstay-on-denied": "ignore"}) as broker:
        client, before = broker.client(broker.user("dashboard", "--role", "readonly")), denied()
        for _ in range(20):
            client.publish("lamp/set", "on")
        client.disconnect(10)
        wait_for_log(broker, "disconnected: client disconnected")
        wait_for_log(broker, "publish ignored: ", 'topic: "lamp/set"', 'user: "dashboard"')
        until("all are counted", lambda: denied() == before + 20, 10)


def test_a_trusted_certificate_comes_before_a_password_except_that_of_an_id(cluster, broker, route, tmp_path):
    ca = pki.root(tmp_path)
    broker.cli("issuer", "set", "factory", "--ca-cert", ca.file(), "--create", "--role", "readwrite")
    named = broker.user("named")
    route(broker, "--default")
    with tenant(cluster) as other:
        options = {"certificate": ca.issue("CN=issued").files(), "ca": cluster.ca}
        assert tenant_of(other.client(other.own, **options)) == other.id
    for client_id, login in ("right", named), ("wrong", Login("anything", "at all")):
        broker.client(login, client_id, **options)
        wait_for_log(broker, 'connected, cert issuer: "factory"', f'clientID: "{client_id}", user: "issued"')
    broker.client(named, "invalid", certificate=ca.issue("CN=a/b").files(), ca=cluster.ca)
    wait_for_log(broker, 'clientID: "invalid", user: "named"')


def test_concurrent_first_logins_on_three_nodes_create_one_user(three_nodes, tmp_path):
    ca = pki.root(tmp_path)
    options = {"certificate": ca.issue("CN=meter").files(), "ca": three_nodes.ca}
    with Space(three_nodes) as broker:
        broker.cli("issuer", "set", "factory", "--ca-cert", ca.file(), "--create", "--create-limit", "1", "--role", "readwrite")
        with ThreadPoolExecutor(12) as pool:
            clients = list(pool.map(lambda n: broker.client(broker.login("", None), node=n % 3, **options), range(12)))
        for client in clients:
            assert client.subscribe("topic") == [1]
        (user,) = three_nodes.apis[0].get(f"/mainstay/v1/spaces/{broker.id}/users")["users"]

        def audit_lines():
            return [line for line in three_nodes.output().splitlines() if "mainstay.EnrollUser" in line]

        (line,) = until("the audit line", audit_lines, 10)
        assert user["id"] in line and user["issuerId"] in line and "meter" in line
