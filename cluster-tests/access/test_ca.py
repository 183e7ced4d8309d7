"""Logins with certificates of a trusted CA, and their revocation."""

import base64
import resource
import signal
import ssl
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID
from support import pki
from support.api import Api
from support.client import certificate_context
from support.cluster import LONG, time_limit
from support.packets import Login
from support.polling import until
from support.spaces import Space, cli, unique

BAD_CREDENTIALS, NOT_AUTHORIZED = 4, 5
USERS = ("--create", "--role", "readwrite")
DEVICES = ("--create", "--devices")


@pytest.fixture
def ca(tmp_path):
    return pki.root(tmp_path)


def trust(space, file, *flags, name="factory"):
    space.cli("issuer", "set", name, "--ca-cert", file, *flags)


def connect(space, files, **options):
    """The user name only selects the space."""
    return space.connect(Login(f"{space.id}/"), certificate=files, ca=space.cluster.ca, **options)


def accepted(space, files, **options):
    client = connect(space, files, **options)
    assert client.code == 0, f"refused with code {client.code}"
    return client


def assert_refused(space, files, reason, code=BAD_CREDENTIALS):
    """Repeats the login until it is logged, because these lines are rate-limited."""
    client_id = unique("refused") + "-id"

    def lines():
        assert connect(space, files, client_id=client_id).code == code
        return [line for line in space.cluster.output().splitlines() if client_id in line and "connection refused" in line]

    assert reason in until("the refusal is logged", lines, 10, 0.1)[0]


def path(space, rest="", name="factory"):
    return f"/mainstay/v1/spaces/{space.id}/issuers/{name}{rest}"


def issuer(space):
    return space.cluster.apis[0].get(path(space))


def upload(space, crl, name="factory"):
    return space.cluster.apis[0].call("POST", path(space, ":revoke", name), {"crl": base64.b64encode(crl).decode()})


def revoke(space, crl, name="factory"):
    status, response = upload(space, crl, name)
    assert status == 200, response


def users(space):
    return {user["name"]: user for user in space.cluster.apis[0].get(f"/mainstay/v1/spaces/{space.id}/users").get("users", [])}


def openssl(directory, command):
    subprocess.run(["openssl", *command.split()], cwd=directory, check=True, capture_output=True, timeout=60)


def test_many_devices_connect_without_being_added_and_a_crl_closes_one_on_any_node(three_nodes, ca, tmp_path):
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    # It has the same name, so only the key tells the two apart.
    other_ca = pki.root(tmp_path)
    count = 1_000 if LONG else 150
    devices = [ca.issue(f"CN=meter-{number}") for number in range(count)]
    with Space(three_nodes, "registry") as registry, Space(three_nodes, "registry") as other:
        trust(registry, ca.file(), *DEVICES)
        trust(other, other_ca.file(), *DEVICES)
        cli(three_nodes, "route", "set", "--default", *registry.flags)

        def without_user_name(device, node):
            return registry.connect(certificate=device.files(), ca=three_nodes.ca, node=node, keep_alive=0, seconds=30)

        with ThreadPoolExecutor(30) as pool:
            clients = list(pool.map(lambda number: without_user_name(devices[number], number % 3), range(count)))
        refused = {number: client.code for number, client in enumerate(clients) if client.code != 0}
        assert not refused, [line for line in three_nodes.output().splitlines() if "refused" in line or "WARN" in line]
        listed = three_nodes.apis[1].get("/iot-devices/v1/devices", registryId=registry.id, pageSize=1_000)["devices"]
        ids = {device["name"]: device["id"] for device in listed}
        assert set(ids) == {f"meter-{number}" for number in range(count)}
        assert issuer(registry)["createdIdentities"] == str(count)
        reader = registry.client(registry.own, node=2)
        assert reader.subscribe("$devices/+/events") == [1]
        clients[99].publish(f"$devices/{ids['meter-99']}/events", "reading")
        assert [message.payload for message in reader.receive()] == [b"reading"]

        for node in range(3):
            crl = ca.crl(*devices[: node + 1])
            start = time.monotonic()
            revoke(registry, crl)
            closed = clients[node].wait_closed()
            assert closed and closed - start < time_limit(1), (node, closed and closed - start)
            assert [without_user_name(devices[node], at).code for at in range(3)] == [BAD_CREDENTIALS] * 3
        for client in clients[3:]:
            client.ping()

        foreign = other_ca.issue("CN=meter-5")
        assert [without_user_name(foreign, at).code for at in range(3)] == [BAD_CREDENTIALS] * 3
        accepted(other, foreign.files())
        assert connect(other, devices[5].files()).code == BAD_CREDENTIALS
        cli(three_nodes, "route", "delete", "--default")


def test_without_create_only_existing_identities_log_in(registry, ca):
    trust(registry, ca.file(), "--devices")
    assert_refused(registry, ca.issue("CN=stranger").files(), "does not create")
    accepted(registry, ca.issue(f"CN={registry.device().user}").files())
    assert_refused(registry, ca.issue(f"CN={registry.id}").files(), "does not create")


def test_creation_stops_at_the_limit_and_refuses_topic_characters(broker, ca):
    trust(broker, ca.file(), *USERS, "--create-limit", "2")
    for name in ("a/b", r"a\+b", "a#"):
        assert_refused(broker, ca.issue(f"CN={name}").files(), "must not contain")
    first, second, third = (ca.issue(f"CN={name}").files() for name in ("first", "second", "third"))
    accepted(broker, first)
    accepted(broker, second)
    assert_refused(broker, third, "limit of 2")
    accepted(broker, first)
    broker.cli("user", "delete", "second")
    accepted(broker, third)
    assert set(users(broker)) == {"first", "third"}


def test_disabling_closes_connections_and_is_not_undone_by_a_login(broker, registry, ca):
    files = ca.issue("CN=pump").files()
    trust(broker, ca.file(), *USERS)
    trust(registry, ca.file(), *DEVICES)
    user, device = accepted(broker, files), accepted(registry, files)
    [created] = registry.cluster.apis[0].get("/iot-devices/v1/devices", registryId=registry.id)["devices"]

    broker.cli("user", "disable", "pump")
    assert user.wait_closed()
    device.ping()
    registry.cluster.iot("device", "disable", "--id", created["id"])
    assert device.wait_closed()
    for space in (broker, registry):
        assert_refused(space, files, "disabled", NOT_AUTHORIZED)

    broker.cli("user", "enable", "pump")
    registry.cluster.iot("device", "enable", "--id", created["id"])
    accepted(broker, files)
    accepted(registry, files)


def test_two_tenants_trust_one_ca_and_revoke_independently(cluster, broker, ca):
    device = ca.issue("CN=shared")
    with Space(cluster, "broker") as other:
        for space in (broker, other):
            trust(space, ca.file(), *USERS)
        here, there = (accepted(space, device.files(), client_id="same") for space in (broker, other))
        assert users(broker)["shared"]["id"] != users(other)["shared"]["id"]
        there.subscribe("#")
        here.publish("t", "private")
        revoke(broker, ca.crl(device))
        assert here.wait_closed()
        there.expect_quiet()
        assert_refused(broker, device.files(), "revoked")
        accepted(other, device.files())


def test_a_revocation_in_one_issuer_is_not_bypassed_by_another_with_the_same_ca(broker, ca):
    device = ca.issue("CN=device")
    for name in ("a", "b"):
        trust(broker, ca.file(), *USERS, name=name)
    client = accepted(broker, device.files())
    revoke(broker, ca.crl(device), "b")
    assert client.wait_closed()
    assert_refused(broker, device.files(), "revoked")


def test_adding_a_ca_keeps_connections_and_removing_one_closes_them(broker, ca, tmp_path):
    successor = pki.root(tmp_path, "CN=Successor")
    old, new = ca.issue("CN=old").files(), successor.issue("CN=new").files()
    trust(broker, ca.file(), *USERS)
    client = accepted(broker, old)
    trust(broker, ca.file(successor), *USERS)
    client.ping()
    trust(broker, successor.file(), *USERS)
    assert client.wait_closed()
    assert_refused(broker, old, "unknown client certificate")
    client = accepted(broker, new)
    broker.cli("issuer", "delete", "factory")
    assert client.wait_closed()


def test_intermediates_are_sent_by_the_client_or_configured(broker, ca):
    region = ca.intermediate("CN=Region")
    line = region.intermediate("CN=Line")
    device = line.issue("CN=device")
    trust(broker, ca.file(), *USERS)
    assert_refused(broker, device.files(), "unknown client certificate")
    accepted(broker, device.files(line, region))
    accepted(broker, device.files(line, region, ca))
    # A device's certificate cannot sign.
    sibling = ca.issue("CN=sibling")
    assert_refused(broker, sibling.issue("CN=device").files(sibling), "EndEntityUsedAsCa")

    trust(broker, ca.file(region, line), *USERS)
    accepted(broker, device.files())
    trust(broker, line.file(), *USERS)
    accepted(broker, device.files())
    assert_refused(broker, region.issue("CN=device").files(region, ca), "unknown client certificate")


def test_sent_intermediates_that_repeat_a_name_are_ignored(broker, ca):
    """Trying them in every order would let an unauthenticated client occupy the node."""
    trust(broker, ca.file(), *USERS)
    namesake = ca.intermediate("CN=Factory")
    assert_refused(broker, namesake.issue("CN=device").files(namesake), "unknown client certificate")
    first, second = ca.intermediate("CN=Line"), ca.intermediate("CN=Line")
    assert_refused(broker, second.issue("CN=device").files(first, second), "unknown client certificate")
    accepted(broker, first.issue("CN=device").files(first, second))


@pytest.mark.parametrize("is_configured", [False, True])
def test_a_revoked_intermediate_closes_its_connections_and_refuses_new_ones(broker, ca, is_configured):
    line, other_line = ca.intermediate("CN=Line 1"), ca.intermediate("CN=Line 2")
    files = line.issue("CN=device").files(*([] if is_configured else [line]))
    trust(broker, ca.file(*([line] if is_configured else [])), *USERS)
    other_files = other_line.issue("CN=device").files(other_line)
    client, other = accepted(broker, files, will=("will", "gone")), accepted(broker, other_files)
    other.subscribe("will")
    revoke(broker, ca.crl(line))
    assert client.wait_closed()
    assert_refused(broker, files, "revoked")
    accepted(broker, other_files).publish("will", "end")
    assert [message.payload for message in other.receive_until("end")] == [b"end"]


@pytest.mark.parametrize("name", ["factory", "second"])
def test_a_revoked_intermediate_is_refused_as_a_trust_anchor(broker, registry, ca, name):
    line = ca.intermediate("CN=Line")
    files = line.issue("CN=device").files()
    trust(broker, ca.file(), *USERS)
    revoke(broker, ca.crl(line))
    code, _, err = broker.run("issuer", "set", name, "--ca-cert", line.file(), *USERS)
    assert_refused(broker, files, "revoked")
    assert code == 0 and "CA certificate 1 or a CA above it is revoked" in err, err
    trust(registry, line.file(), *USERS)
    accepted(registry, files)


@pytest.mark.parametrize("revoked", ["anchor", "its signer"])
def test_revoking_a_ca_closes_the_connections_of_other_issuers_on_every_node(three_nodes, ca, revoked):
    region = ca.intermediate("CN=Region")
    # The namesake has another key, so the revocations do not concern it.
    line, other_line = region.intermediate("CN=Line"), ca.intermediate("CN=Region").intermediate("CN=Other line")
    files, other_files = (one.issue("CN=device").files() for one in (line, other_line))
    with Space(three_nodes) as broker:
        trust(broker, ca.file(region))
        trust(broker, line.file(other_line), *USERS, name="lines")
        clients, other = [accepted(broker, files, node=node) for node in range(3)], accepted(broker, other_files)
        revoke(broker, region.crl(line) if revoked == "anchor" else ca.crl(region))
        assert all(client.wait_closed() for client in clients)
        assert connect(broker, files).code == BAD_CREDENTIALS
        other.ping()
        accepted(broker, other_files)


def test_a_root_is_not_revoked_by_a_client_with_its_serial_number(broker, ca):
    trust(broker, ca.file(), *USERS)
    revoke(broker, ca.crl(ca))
    accepted(broker, ca.issue("CN=device").files())


def with_critical_policy(ca):
    line = ca.intermediate("CN=Line")
    made = line.certificate
    builder = x509.CertificateBuilder(made.issuer, made.subject, made.public_key(), 2, pki.day(-1), pki.day(1))
    builder = builder.add_extension(x509.BasicConstraints(True, None), critical=True)
    line.certificate = builder.add_extension(x509.PolicyConstraints(None, 0), critical=True).sign(ca.key, hashes.SHA256())
    return line


def constrained(name):
    return lambda ca: ca.issue("CN=Line", x509.BasicConstraints(True, None), x509.NameConstraints([name], None))


@pytest.mark.parametrize(("make", "warning"), [
    (constrained(x509.DirectoryName(x509.Name.from_rfc4514_string("O=Acme"))), "a directory name constraint"),
    (constrained(x509.UniformResourceIdentifier("example.org")), "a URI name constraint"),
    (constrained(x509.RFC822Name("example.org")), "an email name constraint"),
    (with_critical_policy, "a critical policy extension"),
    (constrained(x509.DNSName("example.org")), None),
])
def test_a_ca_whose_certificates_are_refused_is_a_warning(broker, ca, make, warning):
    line = make(ca)
    names = [x509.DNSName("example.org"), x509.UniformResourceIdentifier("urn://example.org"), x509.RFC822Name("a@example.org")]
    files = line.issue("CN=device,O=Acme", x509.SubjectAlternativeName(names)).files()
    for command in (["set", "factory", "--ca-cert", ca.file(line), *USERS], ["get", "factory"], ["list"]):
        code, _, err = broker.run("issuer", *command)
        assert code == 0 and (f"CA certificate 2 has {warning}" in err if warning else "warning" not in err), err
    assert (connect(broker, files).code, len(issuer(broker).get("warnings", []))) == ((BAD_CREDENTIALS, 1) if warning else (0, 0))


def test_the_critical_extensions_of_a_trust_anchor_are_ignored(broker, ca):
    line = with_critical_policy(ca)
    trust(broker, line.file(), *USERS)
    assert "warnings" not in issuer(broker)
    accepted(broker, line.issue("CN=device").files())


def test_strict_attributes_refuse_a_slash_in_a_field(broker, ca):
    trust(broker, ca.file(), *USERS, "--attribute", "site=ou", "--strict-attributes")
    accepted(broker, ca.issue("CN=pump,OU=berlin").files())
    assert_refused(broker, ca.issue("CN=cmd,OU=berlin/pump").files(), "the attribute site contains /")


def test_one_file_has_the_crls_of_several_cas(broker, ca, tmp_path):
    line = ca.intermediate("CN=Line")
    direct, indirect = ca.issue("CN=direct"), line.issue("CN=indirect")
    trust(broker, ca.file(line), *USERS)
    clients = [accepted(broker, one.files()) for one in (direct, indirect)]
    # The same serial number from another CA is another certificate.
    revoke(broker, ca.crl(indirect, encoding=Encoding.DER) + line.crl(direct, encoding=Encoding.DER))
    for client in clients:
        client.ping()
    file = tmp_path / "all.crl"
    file.write_bytes((ca.crl(direct) + line.crl(indirect)).decode().replace("\n", "\r\n").encode("utf-16"))
    broker.cli("issuer", "revoke", "factory", "--crl", file)
    assert all(client.wait_closed() for client in clients)
    assert issuer(broker)["revokedCertificates"] == "4"


def test_version_1_certificates_and_crls_of_openssl(broker, tmp_path):
    """As in mosquitto-tls(7). `openssl ca` signs, because `openssl x509 -req` makes version 3 since OpenSSL 3.2."""
    (tmp_path / "index").touch()
    (tmp_path / "serial").write_text("80\n")
    (tmp_path / "ca.cnf").write_text(
        "[ca]\ndefault_ca=own\n[own]\ndatabase=index\nserial=serial\nnew_certs_dir=.\ndefault_md=sha256\ndefault_days=30\n"
        "default_crl_days=30\npolicy=any\nunique_subject=no\n[any]\ncommonName=supplied\n"
    )
    for name in ("ca", "impostor"):
        openssl(tmp_path, f"req -new -x509 -days 30 -extensions v3_ca -nodes -subj /CN=Home -keyout {name}.key -out {name}.crt")
    openssl(tmp_path, "req -new -nodes -subj /CN=sensor -keyout client.key -out client.csr")

    def sign(name, flags="", by="ca"):
        signer = f"-config ca.cnf -cert {by}.crt -keyfile {by}.key"
        openssl(tmp_path, f"ca -batch -notext {signer} -in client.csr -out {name}.crt {flags}")
        return str(tmp_path / f"{name}.crt"), str(tmp_path / "client.key")

    good, expired = sign("good"), sign("expired", "-startdate 20010101000000Z -enddate 20020101000000Z")
    if x509.load_pem_x509_certificate((tmp_path / "good.crt").read_bytes()).version != x509.Version.v1:
        pytest.skip("this OpenSSL does not make version 1 certificates")
    openssl(tmp_path, "x509 -req -in client.csr -CA ca.crt -CAkey ca.key -CAcreateserial -out manual.crt -days 30")
    manual = str(tmp_path / "manual.crt"), good[1]

    trust(broker, tmp_path / "ca.crt", *USERS)
    client = accepted(broker, good)
    assert_refused(broker, sign("forged", by="impostor"), "unknown client certificate")
    assert_refused(broker, expired, "expired")
    trust(broker, tmp_path / "ca.crt", *USERS, "--ignore-dates")
    accepted(broker, expired)

    openssl(tmp_path, "ca -config ca.cnf -cert ca.crt -keyfile ca.key -revoke good.crt")
    openssl(tmp_path, "ca -config ca.cnf -cert ca.crt -keyfile ca.key -gencrl -md sha1 -out sha1.crl")
    assert "SHA-1" in upload(broker, (tmp_path / "sha1.crl").read_bytes())[1]["message"]
    openssl(tmp_path, "ca -config ca.cnf -cert ca.crt -keyfile ca.key -gencrl -out ca.crl")
    broker.cli("issuer", "revoke", "factory", "--crl", tmp_path / "ca.crl")
    assert client.wait_closed()
    assert_refused(broker, good, "revoked")
    accepted(broker, manual)


def test_dates_are_checked_unless_the_issuer_ignores_them(broker, ca):
    old_line, new_line = ca.intermediate("CN=Old line", days=(-90, -10)), ca.intermediate("CN=New line", days=(-30, 30))
    cases = [
        (ca.issue("CN=expired", days=(-20, -10)).files(), "expired"),
        (ca.issue("CN=early", days=(10, 20)).files(), "not yet valid"),
        (old_line.issue("CN=of-expired", days=(-50, 30)).files(old_line), "expired"),
        (new_line.issue("CN=misdated", days=(-9_000, -10)).files(new_line), "expired"),
    ]
    trust(broker, ca.file(), *USERS)
    for files, reason in cases:
        assert_refused(broker, files, reason)
    trust(broker, ca.file(), *USERS, "--ignore-dates")
    clients = [accepted(broker, files) for files, _ in cases]
    broker.cli("issuer", "set", "factory", "--clear", "ignore-dates")
    assert all(client.wait_closed() for client in clients)


def test_usage_and_name_constraints_are_checked(broker, tmp_path):
    ca = pki.root(tmp_path, "CN=Factory", x509.NameConstraints([x509.DNSName("example.org")], None))
    trust(broker, ca.file(), *USERS)
    for extension, reason in [
        (x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), "clientAuth"),
        (x509.BasicConstraints(True, None), "CA:TRUE"),
        (x509.SubjectAlternativeName([x509.DNSName("a.example.com")]), "NameConstraintViolation"),
    ]:
        assert_refused(broker, ca.issue("CN=device", extension).files(), reason)
    accepted(broker, ca.issue("CN=device", x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])).files())


def test_each_field_can_be_the_login_name(broker, ca):
    names = [x509.DNSName("a.example.org"), x509.RFC822Name("a@example.org"), x509.UniformResourceIdentifier("urn:dev:1")]
    files = ca.issue("CN=Zähler 1,O=Works,OU=North,2.5.4.5=SN-17", x509.SubjectAlternativeName(names)).files()
    expected = {"cn": "Zähler 1", "o": "Works", "ou": "North", "serial_number": "SN-17", "san.dns": "a.example.org",
                "san.email": "a@example.org", "san.uri": "urn:dev:1"}
    for field, name in expected.items():
        trust(broker, ca.file(), *USERS, "--login-field", field)
        assert name not in users(broker)
        accepted(broker, files)
        assert name in users(broker)


def test_a_missing_ambiguous_or_malformed_field_refuses_the_login(broker, ca):
    trust(broker, ca.file(), *USERS, "--attribute", "site=ou")
    for subject, reason in [
        ("OU=north", "has no cn"),
        ("CN=a", "has no ou"),
        ("CN=a,CN=b,OU=north", "several values of cn"),
        ("CN=a,OU=north+OU=south", "several values of ou"),
        (r"CN=admin\00x,OU=north", "without control characters"),
    ]:
        assert_refused(broker, ca.issue(subject).files(), reason)
    assert not users(broker)


def test_attributes_of_the_certificate_are_used_in_rules(broker, ca):
    broker.cli("role", "set", "site", "--rule", "allow all sites/${attr.site}/${username}/#")
    trust(broker, ca.file(), "--create", "--role", "site", "--attribute", "site=ou")
    north = accepted(broker, ca.issue("CN=pump,OU=north").files())
    assert north.subscribe("sites/north/pump/x", "sites/south/pump/x", "sites/north/valve/x") == [1, 0x80, 0x80]
    north.publish("sites/north/pump/x", "on")
    assert [message.payload for message in north.receive()] == [b"on"]

    south = accepted(broker, ca.issue("CN=pump,OU=south").files())
    assert south.subscribe("sites/north/pump/x", "sites/south/pump/x") == [0x80, 1]
    assert north.subscribe("sites/north/pump/y", "sites/south/pump/y") == [1, 0x80]

    north.disconnect()
    south.disconnect()
    until("the sessions have ended", lambda: not broker.cli("client", "list"), 10)
    accepted(broker, ca.issue("CN=pump,OU=south").files())
    assert users(broker)["pump"]["attributes"] == {"site": "south"}


class ResumingContext:
    """Offers the session of an earlier connection."""

    def __init__(self, context, session):
        self.context, self.session = context, session

    def wrap_socket(self, connected, **options):
        return self.context.wrap_socket(connected, session=self.session, **options)


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_a_resumed_tls_session_keeps_its_chain_and_is_checked_for_revocation(broker, ca, version):
    line = ca.intermediate("CN=Line")
    device = line.issue("CN=device")
    trust(broker, ca.file(), *USERS)
    context = certificate_context(broker.cluster.ca, device.files(line))
    context.maximum_version = version
    resuming = ResumingContext(context, accepted(broker, None, context=context).socket.session)
    assert accepted(broker, None, context=resuming).socket.session_reused
    revoke(broker, ca.crl(line))
    refused = connect(broker, None, context=resuming)
    assert (refused.socket.session_reused, refused.code) == (True, BAD_CREDENTIALS)


def test_a_stale_crl_only_warns(broker, ca, tmp_path):
    """https://github.com/eclipse-mosquitto/mosquitto/issues/1826"""
    lost, kept = ca.issue("CN=lost"), ca.issue("CN=kept")
    trust(broker, ca.file(), *USERS)
    client = accepted(broker, kept.files())
    file = tmp_path / "ca.crl"
    file.write_bytes(ca.crl(lost, due=-1))
    code, _, err = broker.run("issuer", "revoke", "factory", "--crl", file)
    assert code == 0 and "warning" in err, err
    until("the node warns", lambda: "the CRL is stale" in broker.cluster.output(), 30)
    client.ping()
    accepted(broker, kept.files())
    assert_refused(broker, lost.files(), "revoked")

    # A newer CRL ends the warning, but not the revocation.
    file.write_bytes(ca.crl())
    code, _, err = broker.run("issuer", "revoke", "factory", "--crl", file)
    assert code == 0 and "warning" not in err, err
    assert_refused(broker, lost.files(), "revoked")


def test_a_large_crl_is_listed_copied_and_survives_a_restart(cluster, broker, ca):
    lost, kept = ca.issue("CN=lost"), ca.issue("CN=kept")
    trust(broker, ca.file(), *USERS)
    for _ in range(2):
        revoke(broker, ca.crl(lost, serials=range(1, 12_000)))
        assert issuer(broker)["revokedCertificates"] == "12000"

    with Space(cluster, "broker") as copy:
        trust(copy, ca.file(), *USERS)
        page = {"nextPageToken": ""}
        while True:
            page = cluster.apis[0].get(path(broker, "/revoked"), pageSize=1_000, pageToken=page["nextPageToken"])
            cluster.apis[0].good("POST", path(copy, ":revoke"), {"serialHashes": page["serialHashes"]})
            if not page.get("nextPageToken"):
                break
        assert issuer(copy)["revokedCertificates"] == "12000"

        cluster.restart(0, signal.SIGKILL)
        cluster.apis[0] = Api(cluster.nodes[0]["api"], cluster.token, cluster.ca)
        for space in (broker, copy):
            assert_refused(space, lost.files(), "revoked")
            accepted(space, kept.files())


def test_a_bad_crl_is_refused_and_revokes_nothing(broker, ca, tmp_path):
    device = ca.issue("CN=device")
    trust(broker, ca.file(), *USERS)
    for crl, reason in [
        (b"", "expected either a CRL or serial_hashes"),
        (b"0 revoked", "not a CRL"),
        (ca.pem(), "not a CRL"),
        (ca.certificate.public_bytes(Encoding.DER), "expected a CRL"),
        (ca.crl(device, encoding=Encoding.DER)[:-1], "truncated"),
        (ca.crl(device)[:-30], "malformed PEM"),
        (pki.root(tmp_path).crl(device), 'not made by the key of the issuer\'s CA "Factory"'),
        (ca.crl(device) + ca.intermediate("CN=Line").crl(), '"Line", which is not one of the issuer\'s'),
    ]:
        status, response = upload(broker, crl)
        assert status == 400 and reason in response["message"], response
    status, response = broker.cluster.apis[0].call("POST", path(broker, ":revoke"), {"serialHashes": ["+" + "0" * 19]})
    assert status == 400 and "serial_hashes[0]" in response["message"], response
    accepted(broker, device.files())


def test_a_bad_ca_or_field_is_refused(broker, ca, tmp_path):
    openssl(tmp_path, "req -x509 -newkey rsa:1024 -nodes -subj /CN=Weak -keyout weak.key -out weak.crt")
    good, key = ca.pem().decode(), (tmp_path / "weak.key").read_text()
    for spec, reason in [
        ({"ca": {"certificates": "hello"}}, "expected PEM"),
        ({"ca": {"certificates": good + key}}, "private key"),
        ({"ca": {"certificates": good + ca.issue("CN=device").pem().decode()}}, 'certificate 2 ("device") is not a CA'),
        ({"ca": {"certificates": (tmp_path / "weak.crt").read_text()}}, "1024 bits"),
        ({"ca": {"certificates": good * 200}}, "the limit is"),
        ({"ca": {"certificates": good}, "loginField": "sub"}, "expected cn"),
        ({"ca": {"certificates": good}, "attributeFields": {"site": "l"}}, "expected cn"),
    ]:
        status, response = broker.cluster.apis[0].call("POST", path(broker), {"spec": spec})
        assert status == 400 and reason in response["message"], response
        assert key.splitlines()[1] not in response["message"]


def test_adding_a_ca_as_a_client_certificate_warns(cluster, registry, ca, tmp_path):
    def add(file):
        flags = ["--registry-id", registry.id, "--certificate-file", file]
        code, _, err = cluster.run("iot", "registry", "certificate", "add", *flags)
        assert code == 0, err
        return err

    assert "mainstay issuer set" in add(ca.file())
    # It has CA:TRUE too.
    openssl(tmp_path, "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=own -keyout own.key -out own.crt")
    assert "warning" not in add(tmp_path / "own.crt")


def test_generated_certificates_are_valid_for_a_clock_at_1970(cluster, tmp_path):
    command = [cluster.program, "config", "certs", "--out", tmp_path, "--names", "n0"]
    subprocess.run(command, check=True, capture_output=True, timeout=60)
    files = list(tmp_path.rglob("*.crt"))
    assert len(files) >= 2
    for file in files:
        assert x509.load_pem_x509_certificate(file.read_bytes()).not_valid_before_utc.timestamp() == 0, file
