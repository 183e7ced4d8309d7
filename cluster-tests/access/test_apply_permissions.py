"""A file gives nobody more than it shows, says what outlives its lines, and takes no mistyped reference for a secret."""

import base64
import json
import signal
import socket

import pytest
from login_service import allow
from test_apply import apply, attempt, ids
from test_seed import SECRET, code, token

from support import pki
from support.cluster import Cluster, binary
from support.ports import free_port
from support.released import released_binary
from support.spaces import cli, unique

ROLE = '[[broker.role]]\nname = "sensor"\nrules = ["deny all ${attr.room}/secret", "allow all sensors/#"]\n'


@pytest.fixture(scope="module")
def address():
    """A reserved port that accepts no connection, for the targets that nodes try to reach."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


def head() -> tuple[str, str]:
    name = unique("broker")
    return name, f'[[broker]]\nname = "{name}"\nprune = true\n{ROLE}'


def warnings(cluster, text: str) -> str:
    status, _, error = attempt(cluster, text)
    assert status == 0, error
    return error


def user(cluster, broker: str, name: str) -> dict:
    return cli(cluster, "user", "get", name, "--broker", broker)


def test_a_truncated_table_widens_no_permission(cluster):
    name, text = head()
    lines = ["[[broker.user]]", 'name = "u"', 'password = "p"', 'roles = ["sensor"]']
    lines += ['rules = ["deny all sensors/door", "allow read x"]', 'attributes = { room = "sensors", color = "red" }']
    whole = text + "\n".join(lines)
    assert not warnings(cluster, whole)

    def is_allowed(topic: str) -> bool:
        return cluster.run("user", "check", "u", "publish", topic, "--broker", name)[0] == 0

    for kept in (5, 4, 3):
        assert "never widens permissions" in warnings(cluster, text + "\n".join(lines[:kept]))
        assert [is_allowed(topic) for topic in ("sensors/1", "sensors/door", "sensors/secret", "x")] == [True] + [False] * 3
        apply(cluster, whole)
    assert "keeps the attribute room" in warnings(cluster, whole.replace('room = "sensors", ', ""))
    assert not warnings(cluster, text + "\n".join([*lines[:3], 'roles = ["readwrite"]', "rules = []"])) and is_allowed("x")
    apply(cluster, text + '[[broker.user]]\nname = "new"')
    assert user(cluster, name, "new")["roles"] == ["readwrite"]


def test_what_an_issuer_created_is_neither_widened_nor_kept_in_silence(cluster, service):
    (name, text), service.reply = head(), allow()
    text += f'[[broker.issuer]]\nname = "backend"\nhttp.url = "{service.url}"\ncreate_limit = 9\nroles = ["readwrite"]\n'
    broker = ids(cluster, text)[name]
    assert code(cluster, f"{broker}/early", "p") == 0
    text = text.replace('["readwrite"]', '["sensor"]')
    assert not warnings(cluster, text) and user(cluster, name, "early")["roles"] == ["sensor"]
    assert code(cluster, f"{broker}/late", "p") == 0
    for disabled in ("true", "false"):
        apply(cluster, f'{text}[[broker.user]]\nname = "late"\ndisabled = {disabled}')
    assert user(cluster, name, "late")["roles"] == ["sensor"]
    renamed = text.replace('"backend"', '"renamed"').replace('["sensor"]', '["readonly"]')
    for _ in range(2):
        assert "keep sensor if another issuer admits them" in warnings(cluster, renamed)


def test_a_listed_user_keeps_the_roles_of_its_table_when_its_issuer_gets_others(cluster, service):
    (name, text), service.reply = head(), allow()
    text += f'[[broker.issuer]]\nname = "backend"\nhttp.url = "{service.url}"\ncreate_limit = 9\nroles = ["sensor"]\n'
    broker = ids(cluster, text)[name]
    assert [code(cluster, f"{broker}/{login}", "p") for login in ("listed", "unlisted")] == [0, 0]
    text = text.replace('["sensor"]', '["readwrite"]') + '[[broker.user]]\nname = "listed"\nroles = ["sensor"]'
    assert apply(cluster, text) == [f"updated issuer {name}/backend"] and apply(cluster, text) == []
    assert [user(cluster, name, login)["roles"] for login in ("listed", "unlisted")] == [["sensor"], ["readwrite"]]


JWT = f'[[broker.issuer]]\nname = "x"\njwt.keys = [{{ secret = "{"a2tr" * 12}" }}]\n'
JWKS = '[[broker.issuer]]\nname = "x"\njwt.jwks_url = "https://127.0.0.1:1/"\njwt.issuer = "i"\njwt.audience = "a"\n'
HTTP = '[[broker.issuer]]\nname = "x"\nhttp.url = "https://127.0.0.1:1/"\n'
MQTT = '[[broker.issuer]]\nname = "x"\nmqtt.url = "mqtts://127.0.0.1:1"\n'
LIMITED = '[[broker.role]]\nname = "x"\nrules = []\n'
HOOK = '[[broker.integration]]\nname = "x"\nmqtt_topics = ["#"]\ntarget.webhook.url = "http://127.0.0.1:1/"\n'
TARGET = '[[broker.integration]]\nname = "x"\nmqtt_topics = ["#"]\ntarget.'
POSTGRES = TARGET + 'postgres.url = "postgres://u@127.0.0.1:1/d"\ntarget.postgres.table = "t"\n'
KAFKA = TARGET + 'kafka.bootstrap_servers = ["127.0.0.1:1"]\ntarget.kafka.topic = "t"\n'
CONNECTION = '[[stream_connection]]\ndatabase = "/kept"\nkafka.bootstrap_servers = ["127.0.0.1:1"]\n'
FIELDS = '{ user = "${username}", password = "${password}", tenant = "a" }'


@pytest.mark.parametrize("table, key, restricting, lifting", [
    (JWT, "jwt.issuer", '"login"', '""'),
    (JWT, "jwt.audience", '"mqtt"', '""'),
    (JWT + 'jwt.audience = "mqtt"\n', "jwt.audience_claim", '"azp"', '""'),
    (JWT, "jwt.acl_claim", '"acl"', '""'),
    (JWT, "strict_attributes", "true", "false"),
    (JWT, "login_field", '"email"', '"sub"'),
    (JWT, "attribute_fields", '{ room = "room" }', "{}"),
    (JWT, "devices", "true", "false"),
    (JWKS, "jwt.jwks_ca", "CA", '""'),
    (HTTP, "http.cache", '"0s"', '"60s"'),
    (HTTP, "http.fields", FIELDS, "{}"),
    (HTTP, "http.tls.ca_certificate", "CA", '""'),
    (MQTT, "mqtt.tls.ca_certificate", "CA", '""'),
    (LIMITED + JWT, "roles", '["x"]', "[]"),
    (LIMITED + '[[broker.user]]\nname = "x"\nrules = ["allow all $devices/#"]\n', "roles", '["x"]', "[]"),
    (LIMITED, "max_connections", "5", "0"),
    (LIMITED, "messages_per_second", "5", "0"),
    (LIMITED, "bytes_per_second", "5000", "0"),
    (HOOK, "transform", '"strict | del(.payload.pin)"', '""'),
    (HOOK.replace("http:", "https:"), "target.webhook.tls.ca_certificate", "CA", '""'),
    (TARGET + 'mqtt.url = "mqtts://127.0.0.1:1"\n', "target.mqtt.tls.ca_certificate", "CA", '""'),
    (POSTGRES, "target.postgres.tls.ca_certificate", "CA", '""'),
    (POSTGRES, "target.postgres.columns", '["temp"]', "[]"),
    (KAFKA + 'target.kafka.tls.client_key = ""\n', "target.kafka.tls.ca_certificate", "CA", '""'),
    (CONNECTION + 'kafka.tls.client_key = ""\n', "kafka.tls.ca_certificate", "CA", '""'),
    (HTTP, "http.reply", '"JSON"', '"EMQX"'),
], ids=lambda value: value if value.replace("_", "").replace(".", "").isalpha() else "")
def test_only_a_written_value_lifts_a_restriction(cluster, tmp_path, address, table, key, restricting, lifting):
    table = table.replace("127.0.0.1:1", address)
    text = f'[[registry]]\nname = "{unique("registry")}"\n{table.replace("[[broker.", "[[registry.")}'
    restricting = json.dumps(pki.root(tmp_path).pem().decode()) if restricting == "CA" else restricting
    apply(cluster, f"{text}{key} = {restricting}")
    status, out, said = attempt(cluster, text)
    assert status == 0 and out.startswith("0 created, 0 updated"), out + said
    assert "it keeps" in said and key in said
    assert [change.split()[0] for change in apply(cluster, f"{text}{key} = {lifting}")] == ["updated"]
    assert not warnings(cluster, text)


def test_only_the_labels_that_are_settings_outlast_their_omission(cluster):
    name = unique("broker")
    text = f'[[broker]]\nname = "{name}"\n'
    apply(cluster, text + 'labels = { mainstay-full-queue = "hold", team = "a" }')
    assert "it keeps labels.mainstay-full-queue" in warnings(cluster, text)
    assert cli(cluster, "broker", "get", name)["labels"] == {"mainstay-full-queue": "hold"}


def test_only_allow_plaintext_turns_off_the_tls_of_kafka(cluster, address):
    text = head()[1] + KAFKA.replace("127.0.0.1:1", address)
    apply(cluster, text + "target.kafka.tls = {}")
    assert apply(cluster, text) == []
    assert "target.kafka.tls" in apply(cluster, text + "target.kafka.allow_plaintext = true", "--dry-run")[1]


@pytest.mark.parametrize("table", [JWT, '[[broker.user]]\nname = "u"\nrules = ["allow publish a"]\n'], ids=["issuer", "user"])
@pytest.mark.parametrize("role", ["sensor", "metered"])
def test_a_role_that_allows_and_restricts_is_not_dropped_by_omission(cluster, table, role):
    text = head()[1] + '[[broker.role]]\nname = "metered"\nrules = ["allow read c"]\nmax_connections = 1\n' + table
    apply(cluster, f'{text}roles = ["{role}"]')
    status, _, error = attempt(cluster, text)
    assert status == 1 and f"roles: required, since it has the role {role}" in error, error
    assert len(apply(cluster, text + "roles = []")) == 1


def test_an_issuer_does_not_readmit_a_pruned_user_with_other_permissions(cluster):
    name, text = head()
    text += JWT.replace("a2tr" * 12, base64.b64encode(SECRET).decode()) + 'create_limit = 9\nroles = ["readwrite"]\n'
    users = {"blocked": "disabled = true", "reader": 'roles = ["readonly"]', "plain": ""}
    broker = ids(cluster, text + "".join(f'[[broker.user]]\nname = "{one}"\n{keys}\n' for one, keys in users.items()))[name]
    assert sorted(apply(cluster, text)) == [f"deleted user {name}/plain", f"updated user {name}/reader"]
    assert [code(cluster, f"{broker}/{one}", token(one)) == 0 for one in users] == [False, False, True]
    assert apply(cluster, text) == []


def test_a_renamed_issuer_needs_the_revocations_of_the_old_one(cluster, tmp_path):
    (name, text), ca = head(), pki.root(tmp_path)
    text += f'[[broker.issuer]]\nname = "factory"\nca.certificates = {json.dumps(ca.pem().decode())}\n'
    crl = f"crl = {json.dumps(ca.crl(serials=[5]).decode())}"
    apply(cluster, text + crl)
    renamed = text.replace('"factory"', '"works"')
    status, _, error = attempt(cluster, renamed)
    assert status == 1 and 'has revoked certificates that issuer "works" would admit' in error, error
    assert apply(cluster, renamed + crl) == [f"created issuer {name}/works", f"deleted issuer {name}/factory"]


@pytest.mark.parametrize("route", ['listener = "mqtt"', 'server_name = "closed.example.org"'], ids=["listener", "name"])
def test_a_pruned_route_does_not_fall_to_an_anonymous_one(cluster, route):
    text = head()[1] + "[[broker.user]]\nanonymous = true\n"
    default = "[[broker.route]]\nallow_anonymous = true\n"
    apply(cluster, f"{text}{default}[[broker.route]]\n{route}")
    status, _, error = attempt(cluster, text + default)
    apply(cluster, text)
    assert status == 1 and "admits more anonymous clients" in error, error


def test_an_empty_option_does_not_reset_the_login_field(cluster):
    name, text = head()
    apply(cluster, text + JWT + 'login_field = "email"')
    status, _, error = cluster.run("issuer", "set", "x", "--login-field", "", "--broker", name)
    assert status == 2 and "--clear login-field" in error, error


def test_a_rotated_key_leaves_the_checks_of_its_issuer(cluster):
    name, text = head()
    apply(cluster, text + JWT + 'jwt.audience = "mqtt"\njwt.aclClaim = "acl"')
    rotated = text + JWT.replace("a2tr", "bGxs")
    assert apply(cluster, rotated, "--dry-run") == [f"updated issuer {name}/x", "  changes jwt.keys"]
    assert apply(cluster, rotated + 'jwt.aclClaim = ""', "--dry-run")[1] == "  changes jwt.acl_claim, jwt.keys"


def test_an_error_names_the_keys_that_were_kept(cluster):
    text = f'[[registry]]\nname = "{unique("registry")}"\n{JWT.replace("broker", "registry")}'
    apply(cluster, text + "devices = true")
    status, _, error = attempt(cluster, text + 'roles = ["readonly"]')
    assert status == 1 and "the issuer keeps devices, which its table omits" in error, error


def test_a_credential_that_outlives_its_line_causes_a_warning(cluster):
    name = unique("registry")
    text = f'[[registry]]\nname = "{name}"\nprune = true\npassword = "p"\n[[registry.user]]\nname = "u"\npassword = "p"\n'
    text += '[[registry.device]]\nname = "d"\npassword = "p"\n'
    assert not warnings(cluster, text)
    said = warnings(cluster, text.replace('password = "p"\n', ""))
    for table in (f'registry "{name}"', f'user "{name}/u"', f'device "{name}/d"'):
        assert f"{table}: the file gives no password, and the stored one still logs in" in said


def test_a_dry_run_names_the_keys_and_no_value(cluster):
    name, url = unique("broker"), f"http://127.0.0.1:{free_port()}/"

    def text(secret: str, role: str, size: int, labels: str) -> str:
        return f"""
            [[broker]]
            name = "{name}"
            labels = {{ {labels} }}
            user = [{{ name = "u", password = "{secret}", roles = ["{role}"] }}]
            issuer = [{{ name = "i", http = {{ url = "{url}", bearer_token = "{secret}" }}, create_limit = {size} }}]
            [[broker.integration]]
            name = "hook"
            mqtt_topics = ["t"]
            target.webhook = {{ url = "{url}", bearer_token = "{secret}" }}
            transform = "{size}"
            delivery.batch_size = {size}
        """

    apply(cluster, text("hidden-1", "readonly", 1, 'mainstay-on-denied = "ignore"'))
    edited = text("hidden-2", "readwrite", 2, 'mainstay-on-denied = "refuse"')
    assert apply(cluster, edited, "--dry-run") == [
        f"updated broker {name}", "  changes labels.mainstay-on-denied",
        f"updated integration {name}/hook", "  changes delivery.batch_size, target.webhook.bearer_token, transform",
        f"updated user {name}/u", "  changes password, roles",
        f"updated issuer {name}/i", "  changes create_limit, http.bearer_token",
    ]
    out = attempt(cluster, edited, "--json")[1]
    assert json.loads(out)["changes"][2]["keys"] == ["password", "roles"] and "hidden" not in out


INTEGRATION = '[[broker.integration]]\nname = "i"\nmqtt_topics = ["t"]\n'
WEBHOOK = INTEGRATION + 'target.webhook.url = "http://127.0.0.1:1/"\n'
ISSUER = '[[broker.issuer]]\nname = "i"\nhttp.url = "http://127.0.0.1:1/?user=${username}"\n'


@pytest.mark.parametrize("tables, said", [
    (WEBHOOK + 'target.webhook.username = "u"\ntarget.webhook.password = "${secrets.hidden}"', "webhook.password: it looks like"),
    (WEBHOOK + 'target.webhook.signing_secret = "${HIDDEN}"', "webhook.signing_secret: it looks like"),
    (WEBHOOK + 'target.webhook.headers.Authorization = "Bearer ${secrets.hidden}"', "webhook.headers: it looks like"),
    (INTEGRATION + 'target.postgres = { url = "postgres://u:${HIDDEN}@127.0.0.1:1/d", table = "t" }', "url: it looks like"),
    (ISSUER + 'http.bearer_token = "$secret.hidden"', "http.bearer_token: it looks like"),
    ('[[stream_connection]]\ndatabase = "/d"\nkafka.bootstrap_servers = ["127.0.0.1:1"]\nkafka.sasl_mechanism = "PLAIN"\n'
     'kafka.username = "u"\nkafka.password = "${HIDDEN}"',
     "kafka.password: it looks like"),
    ('[[broker.user]]\nname = "u"\npassword = "{{secret.hidden}}"', "password: expected ${secret.NAME}"),
    (ISSUER + 'http.reply = "status"', "STATUS, JSON"),
    (WEBHOOK + 'delivery.full_backlog = "hold"', "DROP_OLDEST, HOLD_PUBLISHERS"),
])
def test_a_slip_is_refused_with_what_was_expected(cluster, tables, said):
    status, _, error = attempt(cluster, f'[[broker]]\nname = "slips"\n{tables}')
    assert status == 1 and "line " in error and said in error and "hidden" not in error.lower(), error


@pytest.mark.parametrize("secret", ["$ECRET_PASS", "{{Winter2026}}", "#secret.garden9", "x9${a}Kq2-long"])
def test_a_real_secret_that_resembles_a_variable_is_used_with_a_warning(cluster, secret):
    name = unique("broker")
    text = f'[[broker]]\nname = "{name}"\n[[broker.user]]\nname = "u"\npassword = "{secret}"\n{WEBHOOK}'
    text += f'target.webhook.username = "u"\ntarget.webhook.password = "{secret}"\ntarget.webhook.headers.Lang = "{{{{lang}}}}"\n'
    said = warnings(cluster, text)
    assert "webhook.password looks like a variable" in said and "webhook.headers looks like" in said and secret not in said
    assert (f'user "{name}/u": password looks like' in said) == (secret[0] != "x")
    assert not warnings(cluster, text)
    assert code(cluster, f"{cli(cluster, 'broker', 'get', name)['id']}/u", secret) == 0
    flags = ["--webhook", "http://127.0.0.1:1/", "--username", "u", "--password", secret, "--broker", name]
    status, _, said = cluster.run("integration", "add", "other", *flags)
    assert status == 0 and "looks like a variable" in said and secret not in said, said


def test_the_password_that_an_object_has_is_never_refused(cluster):
    name, secret = unique("broker"), "${PASSWORD}"
    text = f'[[broker]]\nname = "{name}"\n[[broker.user]]\nname = "u"\npassword = "{secret}"\n'
    assert attempt(cluster, text)[0] == 1
    apply(cluster, f'[[broker]]\nname = "{name}"\n')
    cli(cluster, "user", "add", "u", "--password", secret, "--broker", name)
    assert "looks like" not in warnings(cluster, text)


@pytest.mark.long
def test_a_file_of_0_4_with_such_secrets_is_still_applied():
    secret = "$secret.garden9"
    text = f'[[broker]]\nname = "b"\npassword = "{secret}"\n[[broker.user]]\nname = "u"\npassword = "{secret}"\n'
    text += f'{WEBHOOK}target.webhook.bearer_token = "{secret}"\n{ISSUER}http.bearer_token = "{secret}"\n'
    with Cluster(1, default_timing=True, program=released_binary("0.4.0")) as cluster:
        apply(cluster, text)
        cluster.program = binary()
        cluster.restart(0, signal.SIGTERM)
        assert len(apply(cluster, text + '[[broker.user]]\nname = "new"\npassword = "p"\n')) == 1


def test_commands_refuse_a_mistyped_reference_too(broker):
    for arguments in (
        ["integration", "add", "i", "--topic", "t", "--webhook", "http://127.0.0.1:1/", "--bearer-token", "${secrets.hidden}"],
        ["user", "add", "u", "--password", "${secret.hidden}"],
    ):
        status, _, error = broker.run(*arguments)
        assert status == 1 and "${secret.NAME}" in error and "hidden" not in error, error
