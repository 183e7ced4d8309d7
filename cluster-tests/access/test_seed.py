"""Users, roles, issuers, routes, login names and passwords from a seed file."""

import base64
import hashlib
import hmac
import json
import re
import subprocess
import time
from pathlib import Path

import pytest
from cryptography import x509

from support import pki
from support.client import Mqtt
from support.ports import free_port
from support.spaces import cli, unique

MANUAL = Path(__file__).parents[2] / "node/docs/use/seed-file.md"
SECRET = b"a secret of thirty-two bytes....."


def attempt(cluster, text, encoding="utf-8"):
    file = cluster.folder / "seed.toml"
    file.write_bytes(text.encode(encoding))
    command = [cluster.program, "node", "seed", "--file", file, "--data", cluster.data, "--json"]
    return subprocess.run(command, check=False, capture_output=True, text=True, timeout=60)


def seed(cluster, text, encoding="utf-8"):
    """The rows by kind and name, without the folder."""
    done = attempt(cluster, text, encoding)
    assert done.returncode == 0, done.stderr
    return {(row["kind"], row["name"]): row for row in json.loads(done.stdout) if row["kind"] != "folder"}


def created(rows):
    return {key for key, row in rows.items() if row["created"]}


def code(cluster, user=None, password=None, node=0, **options):
    client = Mqtt(cluster.nodes[node], unique("client"), user, password, **options)
    client.drop()
    return client.code


def mosquitto_hash(password):
    salt = b"twelve bytes"
    digest = hashlib.pbkdf2_hmac("sha512", password.encode(), salt, 101)
    return f"$7$101${base64.b64encode(salt).decode()}${base64.b64encode(digest).decode()}"


def token(subject):
    def encode(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    parts = [{"alg": "HS256"}, {"sub": subject, "exp": int(time.time()) + 600}]
    signed = b".".join(encode(json.dumps(part).encode()) for part in parts)
    return signed + b"." + encode(hmac.digest(SECRET, signed, "sha256"))


def test_the_file_of_the_manual_works_on_every_node_and_can_be_repeated(three_nodes):
    example = re.findall(r"```toml\n(.*?)```", MANUAL.read_text(), re.DOTALL)[1]
    example = example.replace("login.example.org", f"127.0.0.1:{free_port()}")
    rows = seed(three_nodes, example)
    assert [kind for kind, _ in created(rows)].count("user") == 2 and created(rows) == set(rows)
    assert {kind for kind, _ in rows} == {"broker", "role", "user", "issuer", "route"}

    assistant = Mqtt(three_nodes.nodes[1], "assistant", "homeassistant", "Assistant-pass-01")
    sensor = Mqtt(three_nodes.nodes[2], "sensor", "sensor-17", "0123456789")
    assert assistant.subscribe("#") == [1] and sensor.subscribe("#") == [0x80]

    # As saved on Windows, with changes that must not apply.
    changed = example.replace("0123456789", "changed").replace("allow publish", "deny publish").replace("\n", "\r\n")
    again = seed(three_nodes, changed, "utf-16")
    assert again == {key: row | {"created": False} for key, row in rows.items()}
    sensor.publish("sensors/hall/sensor-17", "21.5")
    assert [message.payload for message in assistant.receive(1)] == [b"21.5"]
    assert code(three_nodes, "sensor-17", "changed") == 4
    assistant.drop()
    sensor.drop()


def test_passwords_are_taken_as_they_are_or_as_hashes(cluster):
    passwords = ["x", "0123456789", "0123456789abcdef" * 2, " пароль: with spaces "]
    text = '[[registry]]\nname = "passwords"\npassword = "short"\n'
    for number, password in enumerate(passwords):
        for form, line in [("text", f"password = '{password}'"), ("hash", f"password_hash = '{mosquitto_hash(password)}'")]:
            text += f"[[registry.device]]\nname = 'd{number}{form}'\nlogin_name = 'pump {number} {form}'\n{line}\n"
            text += f"[[registry.user]]\nname = 'Анна@{number}:{form}'\n{line}\n"
    rows = seed(cluster, text)
    registry = rows["registry", "passwords"]["id"]
    assert code(cluster, registry, "short") == 0
    for number, password in enumerate(passwords):
        for form in ["text", "hash"]:
            device = rows["device", f"d{number}{form}"]["id"]
            for user in [device, f"{registry}/pump {number} {form}", f"{registry}/Анна@{number}:{form}"]:
                assert code(cluster, user, password) == 0, user
    for user in ["pump 0 hash", "Анна@0:hash"]:
        assert code(cluster, f"{registry}/{user}", mosquitto_hash("x")) == 4


def test_a_device_gets_a_login_name_later_and_keeps_it(cluster):
    text = '[[registry]]\nname = "later"\n[[registry.device]]\nname = "d"\npassword = "p"\n'
    registry = seed(cluster, text)["registry", "later"]["id"]
    assert code(cluster, f"{registry}/pump-1", "p") == 4
    assert created(seed(cluster, text + 'login_name = "pump-1"')) == {("login_name", "pump-1")}
    assert created(seed(cluster, text + 'login_name = "pump-2"')) == set()
    assert code(cluster, f"{registry}/pump-1", "p") == 0


def test_empty_lists_grant_nothing_and_a_route_is_not_taken_over(cluster):
    text = """
        [[broker]]
        name = "open"
        route = [{ listener = "mqtt", allow_anonymous = true }]
        user = [
            { anonymous = true, rules = ["allow read public/#"] },
            { name = "none", password = "p", roles = [] },
            { name = "off", password = "p", disabled = true },
        ]
    """
    broker = seed(cluster, text)["broker", "open"]["id"]
    try:
        route = seed(cluster, '[[broker]]\nname = "other"\nroute = [{ listener = "mqtt" }]')["route", "mqtt"]
        assert (route["id"], route["created"]) == (broker, False)
        for login, codes in [((None, None), [1, 0x80]), (("none", "p"), [0x80, 0x80])]:
            client = Mqtt(cluster.nodes[0], "client", *login)
            assert client.subscribe("public/a", "private/a") == codes
            client.drop()
        assert code(cluster, "off", "p") == 5
    finally:
        cli(cluster, "route", "delete", "--listener", "mqtt")


def test_issuers_accept_certificates_and_tokens(cluster, tmp_path):
    key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    for command in [
        f"req -x509 {key} -subj /CN=factory -keyout ca.key -out ca.crt",
        f"req {key} -subj /CN=unit-1 -keyout unit.key -out unit.csr",
        "x509 -req -in unit.csr -CA ca.crt -CAkey ca.key -set_serial 1 -out unit.crt",
    ]:
        subprocess.run(["openssl", *command.split()], check=True, capture_output=True, cwd=tmp_path)
    text = f"""
        [[registry]]
        name = "issued"
        [[registry.issuer]]
        name = "factory"
        ca.certificates = '''{(tmp_path / "ca.crt").read_text()}'''
        devices = true
        create_limit = 10
        [[registry.issuer]]
        name = "login"
        jwt.keys = [{{ secret = "{base64.b64encode(SECRET).decode()}" }}]
        create_limit = 10
        roles = ["readonly"]
    """
    registry = seed(cluster, text)["registry", "issued"]["id"]
    certificate = (tmp_path / "unit.crt", tmp_path / "unit.key")
    assert code(cluster, f"{registry}/", certificate=certificate, ca=cluster.ca) == 0
    assert code(cluster, f"{registry}/ann", token("ann")) == 0
    assert created(seed(cluster, text)) == set()


def test_a_crl_revokes_certificates_and_a_later_one_adds_to_them(cluster, tmp_path):
    ca = pki.root(tmp_path)
    first, second = ca.issue("CN=first"), ca.issue("CN=second")

    def text(crl):
        issuer = f"name = 'ca'\ncreate_limit = 9\nca.certificates = '''{ca.pem().decode()}'''\ncrl = '''{crl.decode()}'''"
        return f"[[broker]]\nname = 'revoking'\n[[broker.issuer]]\n{issuer}"

    def accepted():
        return [code(cluster, f"{broker}/", certificate=one.files(), ca=cluster.ca) == 0 for one in (first, second)]

    foreign = attempt(cluster, text(pki.root(tmp_path, "CN=Other").crl()))
    assert foreign.returncode == 1 and "broker 1, issuer 1: crl: " in foreign.stderr, foreign.stderr
    large = text(ca.crl(first, serials=range(1, 6000)))
    rows = seed(cluster, large)
    broker = rows["broker", "revoking"]["id"]
    assert created(rows) == set(rows) and accepted() == [False, True]
    assert created(seed(cluster, large)) == set()
    assert created(seed(cluster, text(ca.crl(second)))) == {("crl", "ca")} and accepted() == [False, False]


def test_a_device_is_disabled(cluster):
    text = '[[registry]]\nname = "off"\n[[registry.device]]\nname = "d"\npassword = "p"\nlogin_name = "pump"\ndisabled = true'
    rows = seed(cluster, text)
    assert code(cluster, rows["device", "d"]["id"], "p") == code(cluster, rows["registry", "off"]["id"] + "/pump", "p") == 5
    assert created(seed(cluster, text)) == set()


def test_a_label_makes_a_new_broker_ignore_denied_requests(cluster):
    text = '[[broker]]\nname = "quiet"\nuser = [{ name = "u", password = "p", roles = [] }]\n'
    broker = seed(cluster, text + 'labels = { mainstay-on-denied = "ignore" }')["broker", "quiet"]["id"]
    assert created(seed(cluster, text + 'labels = { site = "north" }')) == set()
    client = Mqtt(cluster.nodes[0], "client", f"{broker}/u", "p")
    assert client.subscribe("denied") == [1]
    client.drop()


USER = '[[broker.user]]\nname = "u"\n'


@pytest.mark.parametrize(
    "tables, said",
    [
        (USER + 'pasword = "hidden"', "line 5, column 1: unknown key pasword"),
        (USER + 'password = ""', "line 5, column 12: password: expected 1 to"),
        (USER + f'password = "{mosquitto_hash("x")}"', "its key is password_hash"),
        (USER + 'password_hash = "hidden"', "line 5, column 17"),
        (USER + 'rules = ["allow send a"]', "broker 1, user 1: rules[0]"),
        (USER + 'rules = ["allow read a/#/b"]', "broker 1, user 1: rules[0]"),
        (USER + f'description = "{"d" * 257}"', "description"),
        (USER + USER, "broker 1, user 2: an earlier table"),
        ('[[broker.user]]\npassword = "hidden"', "broker 1, user 1: name"),
        ('[[broker.role]]\nname = "a b"\nrules = []', "broker 1, role 1: name"),
        ('[[broker.issuer]]\nname = "i"\nca.certificates = "hidden"', "broker 1, issuer 1: ca.certificates"),
        ('[[broker.issuer]]\nname = "i"\njwks = "hidden"', "jwks"),
        ('[[broker.issuer]]\nname = "i"\ncrl = 1', "broker 1, issuer 1: crl: expected"),
        ('labels = { "A b" = "c" }', "broker 1: labels"),
        ('labels = { mainstay-group-order = "any" }', "broker 1: labels"),
        ('[[broker.route]]\nlistener = "tcp"', "broker 1, route 1: listener"),
        ('[[broker.route]]\n[[broker]]\nname = "second"\n[[broker.route]]', "broker 2, route 1: an earlier table"),
        ('[[registry]]\nname = "r"\n[[registry.device]]\nname = "d"\nlogin_name = ""', "line 7, column 14"),
    ],
)
def test_a_malformed_file_is_named_and_creates_nothing(cluster, tables, said):
    name = unique("refused")
    head = f'[[broker]]\nname = "{name}"\n'
    done = attempt(cluster, head + tables)
    assert done.returncode == 1 and said in done.stderr and "hidden" not in done.stderr, done.stderr
    assert created(seed(cluster, head)) == {("broker", name)}


@pytest.mark.parametrize(
    "tables, said",
    [
        ('user = [{ name = "u", roles = ["missing"] }]', "registry 1, user 1: .*missing"),
        ('role = [{ name = "readonly", rules = [] }]', "registry 1, role 1: .*built"),
        ('device = [{ name = "d", login_name = "same" }]\nuser = [{ name = "same" }]', "registry 1, user 1: .*same"),
    ],
)
def test_a_conflict_is_named(cluster, tables, said):
    done = attempt(cluster, f'[[registry]]\nname = "{unique("conflict")}"\n{tables}')
    assert done.returncode == 1 and re.search(said, done.stderr), done.stderr


def test_a_route_that_leads_elsewhere_is_a_warning(cluster, broker):
    text = f'[[broker]]\nname = "{unique("late")}"\n[[broker.route]]\nserver_name = "taken.example.org"\n'
    broker.cli("route", "set", "--server-name", "taken.example.org")
    try:
        done = attempt(cluster, text)
        assert done.returncode == 0 and f"already leads to {broker.id}" in done.stderr, done.stderr
        cli(cluster, *done.stderr.split("route: mainstay ")[1].split())
        assert attempt(cluster, text).stderr == ""
    finally:
        cli(cluster, "route", "delete", "--server-name", "taken.example.org")


@pytest.mark.parametrize("value", ["hidden", "123456", "12hidden"])
def test_an_unquoted_password_is_explained(cluster, value):
    done = attempt(cluster, f'[[broker]]\nname = "b"\npassword = {value}\n')
    assert done.returncode == 1 and "put the value in quotes" in done.stderr and value not in done.stderr, done.stderr


def test_a_rule_or_ca_without_effect_is_a_warning(cluster, tmp_path):
    constraints = x509.NameConstraints([x509.DirectoryName(x509.Name.from_rfc4514_string("O=Acme"))], None)
    done = attempt(cluster, f"""
        [[registry]]
        name = "{unique("registry")}"
        role = [{{ name = "r", rules = ["deny publish #", "allow all $devices/#"] }}]
        user = [{{ name = "u", rules = ["allow read devices/#"] }}]
        issuer = [{{ name = "ca", ca.certificates = {json.dumps(pki.root(tmp_path, "CN=Root", constraints).pem().decode())} }}]
    """)
    assert done.returncode == 0, done.stderr
    assert re.findall("registry 1: the rule '(.*)' matches no topic", done.stderr) == ["deny publish #", "allow read devices/#"]
    assert "registry 1, issuer 1: CA certificate 1 has a directory name constraint" in done.stderr


@pytest.mark.parametrize(
    ("label", "value", "said"),
    [
        ("mainstay-full-queues", "hold", "mainstay-full-queues is not a setting; expected mainstay-full-queue,"),
        ("mainstay-on-denied", "ignored", 'mainstay-on-denied is "ignored"; expected ignore or refuse'),
        ("mainstay-full-queue", "block", 'mainstay-full-queue is "block"; expected hold or drop'),
    ],
)
def test_an_unknown_setting_in_a_label_is_refused_by_files_and_commands(cluster, label, value, said):
    name = unique("labelled")
    head = f'[[broker]]\nname = "{name}"\n'
    done = attempt(cluster, f'{head}labels = {{ {label} = "{value}" }}\n')
    assert done.returncode == 1 and said in done.stderr, done.stderr
    flags = ("--labels", f"{label}={value}", "--folder-id", cluster.folder_id)
    for command in (("apply", cluster.folder / "seed.toml"), ("broker", "create", "--name", name, *flags)):
        code, _, err = cluster.run(*command)
        assert code == 1 and said in err, err
    broker = seed(cluster, head)["broker", name]
    assert broker["created"]
    code, _, err = cluster.run("broker", "add-labels", "--id", broker["id"], *flags)
    assert code == 1 and said in err, err
