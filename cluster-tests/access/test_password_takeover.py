"""Users move from a real Mosquitto without its password file."""

import base64
import json

import pytest
from integrations.servers.received import unavailable
from login_service import ACCEPTED, BAD_CREDENTIAL, DISABLED, UNAVAILABLE, final_codes
from mosquitto_files import entry, installation, password_of, program

from support.client import Client
from support.cluster import LONG
from support.packets import Login
from support.polling import until
from support.spaces import Space

USERS = [f"user-{number}" for number in range(1_000 if LONG else 20)]
ODD_NAME, ODD_PASSWORD = 'Иван "&', "p\"&=\r\n%20 é"


@pytest.fixture
def old(cluster, tmp_path):
    if not program():
        unavailable("mosquitto is not installed")
    with installation(cluster, tmp_path) as site:
        yield site


def start(old, passwords):
    """Without `passwords` it accepts everybody."""
    old.configure(passwords, more="" if passwords else "allow_anonymous true")
    old.start(program())


def test_users_log_in_again_after_the_old_broker_has_stopped_and_never_with_a_wrong_password(three_nodes, old):
    start(old, "".join(map(entry, [*USERS, "late"])))
    with Space(three_nodes) as broker:
        broker.cli("issuer", "set", "old", "--mqtt", f"mqtt://{old.address}", "--create", "--role", "readwrite")
        right = [broker.login(name, password_of(name)) for name in USERS]
        wrong = [broker.login(name, password_of(name) + "x") for name in USERS]
        assert final_codes(broker, [*wrong, broker.login("nobody")]) == {BAD_CREDENTIAL}
        assert not broker.cli("user", "list")
        first = broker.client(right[0], keep_alive=0)
        assert final_codes(broker, right) == {ACCEPTED}
        assert final_codes(broker, wrong) == {BAD_CREDENTIAL}

        old.processes.stop()
        assert broker.connect(broker.login("late", password_of("late"))).code == UNAVAILABLE
        assert final_codes(broker, right[::-1]) == {ACCEPTED}
        broker.cli("issuer", "delete", "old")
        first.publish("still", "connected")
        assert final_codes(broker, right) == {ACCEPTED}
        assert final_codes(broker, wrong) == {BAD_CREDENTIAL}
        assert len(broker.cli("user", "list")) == len(USERS)
        output = three_nodes.output()
        assert "mainstay.TakeOverPassword" in output and password_of(USERS[0]) not in output


def test_existing_users_keep_their_settings_and_their_sessions_on_the_old_broker(cluster, old):
    start(old, entry("ann") + entry("off") + entry("local") + entry("unknown") + entry(ODD_NAME, ODD_PASSWORD))
    there = Client(old.address, Login("ann", password_of("ann")))
    there.connect("ann-1")
    with Space(cluster) as broker:
        broker.clients.append(there)
        for name in "ann", "off", ODD_NAME:
            broker.cli("user", "add", name, "--no-password", "--rule", "allow read own")
        broker.cli("user", "disable", "off")
        broker.user("local")
        broker.cli("issuer", "set", "old", "--mqtt", f"mqtt://{old.address}")
        test = ["issuer", "test", "old", "--username", "ann", "--password"]
        assert broker.cli(*test, password_of("ann"))["decision"] == "ACCEPTED"
        status, out, _ = broker.run(*test, "wrong")
        assert status == 1 and "CONNACK 5" in out
        assert not broker.cli("user", "get", "ann").get("passwords")

        assert broker.client(broker.login("ann", password_of("ann")), "ann-1").subscribe("own", "other") == [1, 0x80]
        there.ping()
        broker.client(broker.login(ODD_NAME, ODD_PASSWORD))
        codes = [broker.connect(broker.login(name, password_of(name))).code for name in ("off", "local", "unknown")]
        assert codes == [DISABLED, BAD_CREDENTIAL, BAD_CREDENTIAL]
        assert [len(broker.cli("user", "get", name).get("passwords") or []) for name in ("ann", "off")] == [1, 0]


def test_a_token_does_not_become_a_password(cluster, old):
    parts = [json.dumps(part).encode() for part in ({"alg": "HS256"}, {"sub": "ann", "exp": 1})] + [b"signature"]
    token = ".".join(base64.urlsafe_b64encode(part).decode().rstrip("=") for part in parts)
    start(old, entry("ann", token))
    with Space(cluster) as broker:
        broker.cli("issuer", "set", "old", "--mqtt", f"mqtt://{old.address}", "--create")
        assert broker.connect(broker.login("ann", token)).code == BAD_CREDENTIAL
        assert not broker.cli("user", "list")
        assert "the password is a JWT" in broker.run("issuer", "test", "old", "--username", "ann", "--password", token)[1]


def test_a_broker_that_accepts_any_password_proves_nothing(cluster, old):
    start(old, None)
    with Space(cluster) as broker:
        broker.cli("issuer", "set", "old", "--mqtt", f"mqtt://{old.address}", "--create")
        assert broker.connect(broker.login("ann")).code == BAD_CREDENTIAL
        assert not broker.cli("user", "list")
        until("the cause is logged", lambda: "the old broker accepts any password" in cluster.output(), 10)
