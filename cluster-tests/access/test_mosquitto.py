"""A real Mosquitto and Mainstay get the same files and the same clients. They differ only as mosquitto.md lists."""

import collections
import contextlib
import ipaddress
import re
import ssl
import subprocess
from pathlib import Path
from typing import NamedTuple

import pytest
from cryptography import x509
from integrations.servers.received import unavailable
from mosquitto_files import WAIT, entry, installation, password_of, program
from support import pki
from support import packets
from support.client import Client, Closed, certificate_context
from support.client5 import Client5
from support.packets import CONNACK, PUBACK, Login, Will
from support.polling import until
from support.ports import free_port
from support.spaces import unique

PAGE = Path(__file__).parents[2] / "node/docs/migrate/mosquitto.md"
SENTINEL = "sentinel"
ROUTES = ["--default", "--anonymous-on", "mqtt"]


class Peer(NamedTuple):
    """A user, or `None` for an anonymous client, and its client ID."""

    name: str | None
    client_id: str

    def login(self):
        return Login(self.name, self.name and password_of(self.name))


class Case(NamedTuple):
    acl: str | None
    peers: list[Peer]
    topics: list[str]
    # The peers that can read nothing, not even the sentinel.
    deaf: frozenset[Peer] = frozenset()


ADMIN, ALICE, BOB, ANONYMOUS = Peer("admin", "root"), Peer("alice", "a1"), Peer("bob", "b1"), Peer(None, "guest")
PEERS = [
    ADMIN, ALICE, BOB, ANONYMOUS, Peer("no section", "n 1"), Peer("test/1", "t1"), Peer("Иван", "иван"), Peer("a+b", "plus"),
    Peer("#", "hash"), Peer("%c", "%u"), Peer("${clientid}", "${username}"),
]
# They do not overlap, so a message arrives once.
FILTERS = ["#", "$app/#", "$devices/#", "${x}/#", "$SYS/broker/connection/#", "$SYS/other"]
ADMIN_ACL = "user admin\ntopic #\ntopic $app/#\ntopic $devices/#\ntopic ${x}/#\ntopic $SYS/#\n"
NASTY_ACL = f"""\
# Before the first user: only for anonymous clients.
topic read public/#
topic write inbox/anonymous
topic deny public/secret
topic read %u/literal

user alice
topic readwrite home/#
topic deny home/+/lock
topic   write    with spaces/a b \t
  topic read $app/+
topic read
topic ${{x}}/${{username}}
topic users/%u/own
pattern readwrite users/%u/#
pattern deny users/%u/locked
pattern deny shared/closed

user test/1
topic read home/+

user   bob\t
topic read home/+
topic write +/+/lock
topic deny users/bob/denied
topic shared/closed
topic write $SYS/#
topic $SYSTEM/#
topic write $SYSTEM
topic read /+
topic $share/group/home/#

user a+b
topic read {SENTINEL}
topic read public/#
user #
topic read {SENTINEL}
user ghost
topic #
{ADMIN_ACL}
user alice
topic deny home/cellar/#
topic read public/news
pattern shared/#
pattern write clients/%c/out
pattern read dev-%c-%u/%%u
pattern $devices/%c/events
pattern read {SENTINEL}
topic write after/pattern"""
NASTY_TOPICS = [
    "public/news", "public/secret", "inbox/anonymous", "%u/literal", "home", "home/", "home/hall", "home/door/lock",
    "home/cellar", "with spaces/a b", "$app/a", "$app/a/b", "read", "${x}/${username}", "${x}/alice", "users/%u/own",
    "users/alice",
    "users/alice/locked", "users/bob/denied", "users/bob/x", "users//x", "users/test/x", "users/no section/x", "users/Иван/x",
    "users/%c/x", "users/${clientid}/x", "users/ab/x", "shared/open", "shared/closed", "clients/guest/out", "clients/%u/out",
    "clients/plus/out", "dev-a1-alice/%alice", "$devices/b1/events", "/x", "after/pattern", "$SYS/other", "$SYSTEM",
    "$SYS/broker/connection/b1/state", "$SYS/broker/connection/b1/other", "$share/group/home/x",
]
FEW_TOPICS = ["a", "a/b", "/", "$SYS/other", "$SYS/broker/connection/x/state", "$SYS/broker/connection/x/other"]
FEW_PEERS = [ADMIN, ALICE, ANONYMOUS, Peer("a+b", "x+y/#")]
CASES = {
    "nasty": Case(NASTY_ACL.replace("\n", "\r\n"), PEERS, NASTY_TOPICS),
    "no-patterns": Case(f"{ADMIN_ACL}user a+b\ntopic read {SENTINEL}\ntopic a/#\nuser alice\ntopic write #\n", FEW_PEERS,
                        [*FEW_TOPICS, "$app/a"], frozenset([ALICE, ANONYMOUS])),
    "no-acl-file": Case(None, FEW_PEERS, FEW_TOPICS),
    "empty-acl-file": Case("", FEW_PEERS, FEW_TOPICS, frozenset(FEW_PEERS)),
}


class Broker:
    """The clients of one broker, in one version of MQTT."""

    def __init__(self, address, version=5):
        self.address, self.version, self.clients = address, version, []

    def attempt(self, login, client_id, context=None, is_persistent=None, **fields):
        """A client and the code of its CONNACK."""
        client = (Client5 if self.version == 5 else Client)(self.address, login, context, WAIT)
        self.clients.append(client)
        if self.version == 5:
            client.send_connect(client_id, clean=not is_persistent, session_expiry=600 if is_persistent else 0, **fields)
        else:
            client.send(packets.connect(client_id, login, clean=not is_persistent, **fields))
        client.is_present, code = client.expect(CONNACK)[:2]
        return client, code

    def code(self, login, context=None):
        return self.attempt(login, unique("login"), context)[1]

    def connect(self, peer, **fields):
        client, code = self.attempt(peer.login(), peer.client_id, **fields)
        assert code == 0, (self.address, peer, code)
        return client

    def close(self):
        while self.clients:
            self.clients.pop().drop()


def publish(client, topics, payload, retain=False):
    """The codes of the PUBACKs. MQTT 3.1.1 has none, and whether anybody subscribes is not a permission."""
    codes = {}
    # Mosquitto accepts 20 messages in flight.
    for start in range(0, len(topics), 16):
        sent = {client.publish(topic, payload, retain=retain, wait=False): topic for topic in topics[start:start + 16]}
        while sent:
            body = client.expect(PUBACK)
            codes[sent.pop(packets.read_number(body))] = body[2] if len(body) > 2 and body[2] >= 0x80 else 0
    return codes


def collect(case, admin, clients):
    """By peer, the messages before a new sentinel. A deaf peer is asked last, with a ping."""
    payload = unique(SENTINEL).encode()
    publish(admin, [SENTINEL], payload)
    received = {peer: client.until(payload) for peer, client in clients.items() if peer not in case.deaf}
    for peer in clients.keys() & case.deaf:
        clients[peer].ping()
        received[peer] = clients[peer].inbox
    return collections.Counter((peer, message.topic, message.payload.decode(), message.retain)
                               for peer, messages in received.items() for message in messages if message.topic != SENTINEL)


def observe_connect(broker, case):
    logins = [Login(None), Login("ghost", "x"), Login("ALICE", password_of("alice")), Login("alice"), Login("alice", ""),
              Login("alice", password_of("bob")), Login("#commented", password_of("#commented")), Login(""), Login("", ""),
              Login("real", "made by mosquitto_passwd"), Login("padded", password_of("padded")),
              *(peer.login() for peer in case.peers)]
    return {login: broker.code(login) == 0 for login in logins}


def observe_live(broker, case):
    clients, seen = {peer: broker.connect(peer) for peer in case.peers}, {}
    for peer, client in clients.items():
        seen["SUBACK", peer] = client.subscribe(*FILTERS, qos=0)
    for peer, client in clients.items():
        seen |= {("PUBACK", peer, topic): code for topic, code in publish(client, case.topics, peer.client_id).items()}
    return {**seen, **collect(case, clients[ADMIN], clients)}


def observe_queued(broker, case):
    for peer in case.peers:
        client = broker.connect(peer, is_persistent=True)
        client.subscribe(*FILTERS)
        client.disconnect()
    admin = broker.connect(ADMIN._replace(client_id="publisher"))
    publish(admin, case.topics, "queued")
    clients = {peer: broker.connect(peer, is_persistent=True) for peer in case.peers}
    seen = {("present", peer): client.is_present for peer, client in clients.items()}
    seen.update(collect(case, admin, clients))
    for peer in case.peers:
        broker.connect(peer).disconnect()
    return seen


def observe_wills(broker, case):
    watcher = ADMIN._replace(client_id="watcher")
    admin = broker.connect(watcher)
    admin.subscribe(*FILTERS, qos=0)
    for peer in case.peers:
        # Each CONNECT takes the session over, so the previous will has been published by its CONNACK.
        for topic in case.topics:
            client = broker.connect(peer, will=Will(topic, peer.client_id))
            client.send(packets.packet(CONNACK, b"\0\0"))
            with contextlib.suppress(Closed):
                while True:
                    client.next()
            client.drop()
        broker.connect(peer).disconnect()
    return collect(case, admin, {ADMIN: admin})


def observe_retained(broker, case):
    """What each peer can store, and then what each receives of the administrator's messages."""
    clients, seen = {peer: broker.connect(peer) for peer in case.peers}, {}
    for peer in [*case.peers[1:], ADMIN]:
        publish(clients[peer], case.topics, peer.client_id, retain=True)
        readers = clients if peer == ADMIN else {ADMIN: clients[ADMIN]}
        for client in readers.values():
            client.subscribe(*FILTERS, qos=0)
        seen |= {(peer, *key): count for key, count in collect(case, clients[ADMIN], readers).items()}
        clients[ADMIN].unsubscribe(*FILTERS)
    return seen


@pytest.fixture
def site(cluster, tmp_path):
    if not program():
        unavailable("mosquitto is not installed")
    with installation(cluster, tmp_path) as site:
        yield site


@pytest.fixture
def both(site):
    """A function that starts Mosquitto, imports its files, and returns the two as brokers."""
    with contextlib.ExitStack() as stack:

        def start(version=5, flags=ROUTES):
            site.start(program())
            site.load(*flags)
            addresses = site.address, site.cluster.nodes[0]["mqtt"]
            return [stack.enter_context(contextlib.closing(Broker(address, version))) for address in addresses]

        yield start


@pytest.mark.parametrize("version", [4, 5])
@pytest.mark.parametrize("name", CASES)
def test_each_client_may_do_what_it_could_do_in_mosquitto(site, both, name, version):
    case, real = CASES[name], site.write("real", "")
    subprocess.run(["mosquitto_passwd", "-b", real, "real", "made by mosquitto_passwd"], check=True, capture_output=True)
    # A space keeps the user `#` from being a comment.
    lines = [" " * (peer.name == "#") + entry(peer.name, kind=6 + n % 2) for n, peer in enumerate(case.peers) if peer.name]
    padded = entry("padded").replace(":", " \t: ").replace("\n", " :comment\n")
    passwords = "".join([entry("#commented"), "\nno colon\n", padded, *lines, real.read_text().strip()])
    site.configure(passwords.replace("\n", "\r\n"), case.acl, "allow_anonymous true")
    mosquitto, mainstay = both(version)
    for observe in (observe_connect, observe_live, observe_queued, observe_wills, observe_retained):
        expected, found = observe(mosquitto, case), observe(mainstay, case)
        keys = expected.keys() | found.keys()
        differences = {key: (expected.get(key), found.get(key)) for key in keys if expected.get(key) != found.get(key)}
        assert not differences, f"{observe.__name__}, as (Mosquitto, Mainstay): " + "\n".join(map(str, differences.items()))
        assert expected or ADMIN in case.deaf, f"{observe.__name__} observed nothing"
        mosquitto.close()
        mainstay.close()


# --- The differences. Each test is named after its row in the manual.


def may_publish(broker, peer, topic):
    return publish(broker.connect(peer), [topic], "")[topic] == 0


def test_each_listed_difference_is_tested():
    table = PAGE.read_text().split("\n## Differences\n")[1].split("\n## ")[0]
    rows = [line.split("|")[1] for line in table.splitlines() if line.startswith("|")][2:]
    listed = {"test_difference_" + "_".join(re.findall("[a-z]+", row.lower())) for row in rows}
    assert listed == {name for name in globals() if name.startswith("test_difference_")}


@pytest.mark.parametrize(("version", "codes"), [(4, [5, 4]), (5, [0x87, 0x86])])
def test_difference_wrong_password(site, both, version, codes):
    site.configure(entry("alice"))
    assert [broker.code(Login("alice", "wrong")) for broker in both(version, ["--default"])] == codes


def test_difference_password_without_a_user_name(site, both):
    site.configure(entry("alice"), None, "allow_anonymous true")
    assert [[broker.code(Login(name, "x")) == 0 for name in (None, "")] for broker in both()] == [[True] * 2, [False] * 2]


def test_difference_no_password_file(site, both):
    site.configure(None, None, "allow_anonymous true")
    brokers = both()
    assert [broker.code(Login(None)) for broker in brokers] == [0, 0]
    for login in (Login("DVES_USER", "DVES_PASS"), Login("no password")):
        assert [broker.code(login) for broker in brokers] == [0, 0]
    site.cli("user", "add", "added")
    assert [broker.code(Login("added", "anything")) == 0 for broker in brokers] == [True, False]


def test_difference_no_acl_file(site, both):
    site.configure(entry("alice"))
    assert [may_publish(broker, ALICE, "$app/a") for broker in both(flags=["--default"])] == [True, False]


def test_difference_slash_in_a_client_id(site, both):
    site.configure(entry("alice"), "pattern clients/%c/#\n")
    brokers = both(flags=["--default"])
    assert [may_publish(broker, Peer("alice", "b1/x"), "clients/b1/x/y") for broker in brokers] == [True, False]


def test_difference_wildcard_in_a_client_id(site, both):
    site.configure(entry("alice"), "pattern clients/%c/#\npattern users/%u\n")
    brokers, peer = both(flags=["--default"]), Peer("alice", "+")
    assert [may_publish(broker, peer, "users/alice") for broker in brokers] == [False, True]
    assert [may_publish(broker, peer, "clients/b1/x") for broker in brokers] == [False, False]


def test_difference_dollar_sign_from_a_placeholder(site, both):
    site.configure(entry("alice"), "pattern %c/#\n")
    assert [may_publish(broker, Peer("alice", "$app"), "$app/a") for broker in both(flags=["--default"])] == [True, False]


def test_difference_shared_subscription(site, both):
    site.configure(entry("alice"), "user alice\ntopic read jobs/a/#\n")
    codes = [broker.connect(ALICE).subscribe("$share/g/jobs/a/+", "$share/g/jobs/#") for broker in both(flags=["--default"])]
    assert codes == [[1, 1], [1, 0x87]]


def test_difference_same_client_id_another_user(site, both):
    site.configure(entry("alice") + entry("bob"))
    results = []
    for broker in both(flags=["--default"]):
        first = broker.connect(ALICE, is_persistent=True)
        first.subscribe("a")
        is_present = broker.connect(Peer("bob", ALICE.client_id), is_persistent=True).is_present
        first.send(packets.PING)
        try:
            results.append((is_present, first.next()[0] == packets.PINGRESP))
        except Closed:
            results.append((is_present, False))
    assert results == [(True, False), (False, True)]


def test_difference_retained_message_after_its_publisher_loses_access(site, both):
    passwords = entry("admin") + entry("alice")
    site.configure(passwords, f"{ADMIN_ACL}user alice\ntopic a\n", "check_retain_source true")
    brokers = both(flags=["--default"])
    for broker in brokers:
        assert publish(broker.connect(ALICE), ["a"], "stored", retain=True) == {"a": 0}
    site.write("acl_file", ADMIN_ACL)
    site.reload()
    site.load()
    received = []
    for broker in brokers:
        admin = broker.connect(ADMIN)
        admin.subscribe("#")
        received.append([key[1] for key in collect(Case(None, [], []), admin, {ADMIN: admin})])
    assert received == [[], ["a"]]


def test_difference_slash_in_a_user_name(site, both):
    """Mosquitto 2.1 denies it too."""
    site.configure(entry("ann/door"), "pattern users/%u/#\n")
    code, _, err = site.attempt()
    assert code == 1 and 'allow nothing to a name with /: "ann/door"' in err and not site.exists(), err
    site.configure(entry("ann/door"), "pattern users/%u/#\nuser ann/door\ntopic doors/ann\n")
    brokers = both(flags=["--default"])
    assert [may_publish(broker, Peer("ann/door", "a"), "users/ann/door/x") for broker in brokers] == [True, False]


def test_difference_slash_or_wildcard_in_a_common_name(site, secure):
    ca, brokers = secure("user listed/1\ntopic a\n")
    assert [broker.code(None, ca.context("listed/1")) for broker in brokers] == [0, 0]
    assert [broker.code(None, ca.context("unlisted/1")) == 0 for broker in brokers] == [True, False]


# --- Client certificates


class Authority:
    """The files of a CA, of a server, and of a CRL that lists the client `revoked`."""

    def __init__(self, site):
        self.site, self.root = site, pki.root(site.directory)
        address = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
        self.server, self.revoked = self.root.issue("CN=server", address).files(), self.root.issue("CN=revoked")
        self.crl_file = site.write("crl.pem", self.root.crl(self.revoked).decode())

    def context(self, name=None):
        """For a client with this common name. It trusts both servers."""
        holder = self.revoked if name == "revoked" else name and self.root.issue(f"CN={name}")
        context = certificate_context(self.root.file(), holder and holder.files())
        context.load_verify_locations(self.site.cluster.ca)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # The certificates of `pki` have no key identifiers.
        return context

    def listener(self, port):
        return (f"listener {port} 127.0.0.1\ncertfile {self.server[0]}\nkeyfile {self.server[1]}\ncafile {self.root.file()}\n"
                f"crlfile {self.crl_file}\nrequire_certificate true\nuse_identity_as_username true\n")


@pytest.fixture
def secure(site, both):
    """As `both`, for a second listener that takes user names from certificates. It also returns the CA."""

    def start(acl=None):
        ca, port = Authority(site), free_port()
        site.configure(entry("alice"), acl, ca.listener(port))
        brokers = both(flags=["--default"])
        brokers[0].address, brokers[1].address = f"127.0.0.1:{port}", site.cluster.nodes[0]["mqtts"]
        return ca, brokers

    return start


def test_a_certificate_logs_in_with_the_permissions_of_its_common_name(site, secure):
    ca, brokers = secure("user alice\ntopic a\nuser listed\ntopic b\ntopic deny users/#\npattern users/%u\n")
    topics = ["a", "b", "users/alice", "users/listed", "users/unlisted"]
    for broker in brokers:
        for name, allowed in (("alice", ["a", "users/alice"]), ("listed", ["b"]), ("unlisted", ["users/unlisted"])):
            # The certificate decides, whatever the CONNECT says.
            for login in (None, Login("ignored", "ignored"), ALICE.login()):
                client, code = broker.attempt(login, name, ca.context(name))
                assert code == 0, (broker.address, name, login)
                codes = publish(client, topics, "")
                assert [topic for topic in topics if codes[topic] == 0] == allowed, (broker.address, name, login)
    with pytest.raises((Closed, OSError)):
        brokers[0].code(None, ca.context("revoked"))
    assert brokers[1].code(None, ca.context("revoked")) != 0

    summary = site.load("--default")
    assert summary["issuers"] == {"created": 0, "updated": 0, "unchanged": 1, "removed": 0}
    client.ping()
    site.configure(entry("alice"))
    assert site.load()["issuers"]["removed"] == 1
    assert brokers[1].code(None, ca.context("unlisted")) != 0


def test_a_port_that_requires_a_certificate_admits_nobody_else(site):
    ca, port, data = Authority(site), free_port(), site.directory / "data"
    site.configure(entry("admin"), None, "allow_anonymous true\n" + ca.listener(port))
    foreign = certificate_context(ca.root.file(), pki.root(site.directory, "CN=Other").issue("CN=admin").files())
    foreign.verify_flags &= ~ssl.VERIFY_X509_STRICT
    secure = f"127.0.0.1:{port}"
    attempts = {
        "password on the other port": (site.address, ADMIN.login(), None),
        "certificate": (secure, None, ca.context("device")),
        "certificate and wrong password": (secure, Login("admin", "wrong"), ca.context("device")),
        "password": (secure, ADMIN.login(), ca.context()),
        "anonymous": (secure, None, ca.context()),
        "unknown name": (secure, Login("ghost", "x"), ca.context()),
        "foreign certificate": (secure, None, foreign),
        "foreign certificate and password": (secure, ADMIN.login(), foreign),
        "revoked certificate and password": (secure, ADMIN.login(), ca.context("revoked")),
    }

    def is_admitted(address, login, context):
        with contextlib.closing(Broker(address)) as broker, contextlib.suppress(Closed, OSError):
            return broker.code(login, context) == 0
        return False

    def local(*arguments):
        return subprocess.run([site.cluster.program, *arguments, "--data", data], capture_output=True, timeout=60, check=False)

    site.start(program())
    expected = [name for name, attempt in attempts.items() if is_admitted(*attempt)]
    assert expected == list(attempts)[:3]
    site.server.terminate()
    site.server.wait(WAIT)

    config = site.write("mainstay.toml", site.load("--dry-run")["listener_config"])
    site.processes.spawn([site.cluster.program, "serve", "-c", config, "--data", data,
                          "--set", f"admin.addresses=127.0.0.1:{free_port()}"])
    until("the import", lambda: local("import", "mosquitto", site.config).returncode == 0, 60, 0.5)
    until("the node serves", lambda: is_admitted(*attempts["password on the other port"]), WAIT)
    assert [name for name, attempt in attempts.items() if is_admitted(*attempt)] == expected
    assert local("route", "set", "--default", "--allow-anonymous", "--allow-any-login").returncode == 0
    assert is_admitted(site.address, None, None)
    assert [name for name, attempt in attempts.items() if is_admitted(*attempt)] == expected


def test_a_ca_without_a_crl_stops_the_import(site):
    ca, port, added = Authority(site), free_port(), pki.root(site.directory, "CN=Added")
    both_cas = site.write("cas.pem", (ca.root.pem() + added.pem()).decode())
    site.configure(entry("alice"), None, ca.listener(port).replace(f"cafile {ca.root.file()}", f"cafile {both_cas}"))
    context = certificate_context(ca.root.file(), added.issue("CN=device").files())
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    site.start(program())
    with contextlib.closing(Broker(f"127.0.0.1:{port}")) as mosquitto:
        assert mosquitto.code(None, ca.context("device")) == 0
        with pytest.raises((Closed, OSError)):
            mosquitto.code(None, context)
    code, _, err = site.attempt()
    assert code == 1 and "crlfile has no CRL of CA certificate 2" in err and not site.exists(), err


def test_a_root_without_a_crl_admits_no_client_of_its_other_cas(site, both):
    ca, port = Authority(site), free_port()
    listed, sibling = ca.root.intermediate("CN=Listed"), ca.root.intermediate("CN=Sibling")
    ca.crl_file.write_bytes(listed.crl())
    cas = site.write("cas.pem", (ca.root.pem() + listed.pem()).decode())
    site.configure(entry("alice"), None, ca.listener(port).replace(f"cafile {ca.root.file()}", f"cafile {cas}"))
    brokers = both(flags=["--default"])
    brokers[0].address, brokers[1].address = f"127.0.0.1:{port}", site.cluster.nodes[0]["mqtts"]

    def is_admitted(broker, signer, *chain):
        context = ca.context()
        context.load_cert_chain(*signer.issue("CN=device").files(*chain))
        try:
            return broker.code(None, context) == 0
        except (Closed, OSError):
            return False

    for broker in brokers:
        assert [is_admitted(broker, *one) for one in ([listed, listed], [sibling, sibling], [ca.root])] == [True, False, False]


def test_an_expired_ca_does_not_become_a_trust_anchor(site):
    ca = Authority(site)
    expired = ca.root.intermediate("CN=Expired", days=(-30, -1))
    ca.crl_file.write_bytes(expired.crl())
    cas = site.write("cas.pem", (ca.root.pem() + expired.pem()).decode())
    site.configure(entry("alice"), None, ca.listener(free_port()).replace(f"cafile {ca.root.file()}", f"cafile {cas}"))
    code, _, err = site.attempt()
    assert code == 1 and "CA certificate 2 has expired" in err and not site.exists(), err


def test_a_crl_of_another_ca_leaves_no_broker_behind(site):
    ca = Authority(site)
    Authority(site)  # It overwrites the CRL.
    site.configure(entry("alice"), None, ca.listener(free_port()))
    code, _, err = site.attempt("--default")
    assert code == 1 and "crl" in err.lower(), err
    assert not site.exists()


@pytest.mark.parametrize("signer", ["CN=Unrelated", "CN=Added"])
def test_a_rejected_crl_leaves_an_added_ca_untrusted(site, secure, signer):
    """The name of a CRL's CA is checked before anything is written, its signature afterwards."""
    ca, (_, mainstay) = secure()
    trusted, added = ca.root, pki.root(site.directory, "CN=Added")
    revoked = added.issue("CN=device")
    Path(trusted.file()).write_bytes(trusted.pem() + added.pem())
    ca.crl_file.write_bytes(pki.root(site.directory, signer).crl() + added.crl(revoked) + trusted.crl())
    if signer == "CN=Unrelated":
        code, _, err = site.attempt("--dry-run")
        assert code == 1 and "crl.pem:1: expected a CRL of a CA in cafile" in err, err
    code, _, err = site.attempt()
    assert code == 1 and "CRL" in err, err
    assert mainstay.code(None, certificate_context(site.cluster.ca, revoked.files())) != 0
    assert mainstay.code(None, ca.context("device")) == 0
