"""What a node takes for a configuration, where it listens, and how devices with old TLS reach it through HAProxy, all for real."""

import contextlib
import datetime
import os
import pathlib
import shutil
import socket
import subprocess
import urllib.request

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.x509.oid import NameOID

from support import packets
from support.polling import until
from support.ports import free_port

DEPLOY = pathlib.Path(__file__).parents[2] / "deploy"
DEVICES = {"password": "areoldtlspassword000", "valid": "areoldtlsvalid000000", "expired": "areoldtlsexpired0000"}
PASSWORD = "Old-password-0001"
SECONDS = 30
ACCEPTED, REFUSED = 0, 4


@pytest.fixture(scope="module")
def mainstay():
    """Runs a command without variables of whoever runs the tests, and with others; gives its status and all that it printed."""
    binary = os.environ.get("MAINSTAY_BIN")
    if not binary:
        pytest.skip("MAINSTAY_BIN is not set: there is no node to ask")

    def run(*command, **variables):
        done = subprocess.run([binary, *command], env=clean() | variables, capture_output=True, text=True, timeout=SECONDS)
        return done.returncode, done.stdout + done.stderr

    return run


def clean():
    return {name: value for name, value in os.environ.items() if not name.startswith("MAINSTAY_")}


@contextlib.contextmanager
def processes(log):
    """Starts processes that log to a file, and ends them."""
    with contextlib.ExitStack() as stack:

        def start(*command, **variables):
            out = stack.enter_context(open(log, "ab"))
            process = subprocess.Popen(command, env=clean() | variables, stdin=subprocess.DEVNULL, stdout=out, stderr=out)
            stack.callback(process.wait)
            stack.callback(process.kill)
            return process

        yield start


def serve(start, folder, admin):
    """Starts the node of a folder, and waits until it serves."""
    node = start(os.environ["MAINSTAY_BIN"], "serve", "--config", folder / "mainstay.toml")

    def ready():
        assert node.poll() is None, (folder / "log").read_text()
        with contextlib.suppress(OSError), urllib.request.urlopen(f"http://127.0.0.1:{admin}/readyz", timeout=5) as answer:
            return answer.status == 200

    until("the node is ready", ready, SECONDS)


def has_ipv6():
    """Some containers have none."""
    with contextlib.suppress(OSError), socket.create_server(("::1", 0), family=socket.AF_INET6):
        return True
    return False


def accepts(address, port):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family) as client:
        return client.connect_ex((address, port)) == 0


SMALL = '[node]\nname = "n0"\ndata = "data"\n[listeners.mqtt]\naddresses = ["127.0.0.1:1883"]\n'


@pytest.mark.parametrize(
    ("variables", "more", "told"),
    [
        ({"MAINSTAY_LOG_LEVEL": "inof"}, [], 'log.level: must be error, warn, info, debug, trace or off'),
        ({}, ["--set", "log.level=verbose,rustls"], 'found "verbose" in "verbose,rustls"'),
        ({"MAINSTAY_NODE_NAM": "n1"}, [], "did you mean MAINSTAY_NODE_NAME?"),
        ({}, ["--set", "admin.addresses=0.0.0.0:1883"], "127.0.0.1:1883, which listeners.mqtt.addresses already uses"),
    ],
)
def test_what_cannot_work_is_refused_and_named(mainstay, tmp_path, variables, more, told):
    file = tmp_path / "mainstay.toml"
    file.write_text(SMALL)
    assert mainstay("config", "check", file)[0] == 0
    for command in [["config", "check", file], ["serve", "--config", file]]:
        status, text = mainstay(*command, *more, **variables)
        assert status == 1 and told in text, text


def test_files_that_are_missing_or_do_not_belong_together_are_told_apart(mainstay, tmp_path):
    file, certs = tmp_path / "mainstay.toml", tmp_path / "certs"
    pair = 'certificate_file = "{0}/{1}/tls.crt"\nkey_file = "{0}/{2}/tls.key"\n'
    file.write_text(SMALL + '[listeners.mqtts]\naddresses = ["127.0.0.1:8883"]\n' + pair.format(certs, "server", "server"))
    status, text = mainstay("config", "check", file)
    assert status == 0 and "warning: listeners.mqtts.certificate_file: " in text, text
    status, text = mainstay("serve", "--config", file)
    assert status == 1 and "configuration key listeners.mqtts.certificate_file: " in text, text

    names = ["config", "certs", "--out", certs, "--names"]
    for _ in range(2):
        status, text = mainstay(*names, "n0, n1,,https://n0")
        assert status == 0 and text.count('warning: "https://n0" is ignored') == 2, text
    status, text = mainstay(*names, "n0,n3")
    assert status == 1 and f"{certs}/server/tls.crt lacks n3: delete tls.crt" in text and f"{certs}/peer/tls.crt lacks n3" in text, text

    file.write_text(SMALL + '[listeners.mqtts]\naddresses = ["127.0.0.1:8883"]\n' + pair.format(certs, "server", "peer"))
    for command in [["config", "check", file], ["serve", "--config", file]]:
        status, text = mainstay(*command)
        assert status == 1 and "listeners.mqtts.key_file: the key in" in text, text


@pytest.mark.parametrize(("addresses", "ipv6"), [(["[::]"], True), (["0.0.0.0", "[::]"], True), (["0.0.0.0"], False)])
def test_all_listeners_treat_ipv4_and_ipv6_alike(mainstay, tmp_path, addresses, ipv6):
    assert mainstay("config", "certs", "--out", tmp_path / "certs", "--names", "n0")[0] == 0
    names = ["listeners.mqtts", "listeners.mqtt", "listeners.wss", "listeners.ws", "admin", "api", "cluster"]
    ports = {name: free_port() for name in names}
    text = f'[node]\nname = "n0"\ndata = "{tmp_path}/data"\n'
    for name, port in ports.items():
        text += f"[{name}]\n{'listen' if name == 'cluster' else 'addresses'} = {[f'{address}:{port}' for address in addresses]}\n"
        if name in ["listeners.mqtts", "listeners.wss", "api", "cluster"]:
            files = tmp_path / "certs" / ("peer" if name == "cluster" else "server")
            text += f'certificate_file = "{files}/tls.crt"\nkey_file = "{files}/tls.key"\n'
    address = f"127.0.0.1:{ports['cluster']}"
    text += f'advertise = "{address}"\nseeds = ["n0={address}"]\nca_file = "{tmp_path}/certs/peer/ca.crt"\n'
    (tmp_path / "mainstay.toml").write_text(text)
    with processes(tmp_path / "log") as start:
        serve(start, tmp_path, ports["admin"])
        # The API opens last.
        until("all listeners are open", lambda: all(accepts("127.0.0.1", port) for port in ports.values()), SECONDS)
        found = {name: accepts("::1", port) for name, port in ports.items()}
    assert found == dict.fromkeys(names, ipv6 and has_ipv6())


def certificate(folder, name, days):
    """A self-signed RSA certificate that ends after so many days, and a file with both it and its key."""
    key, now = rsa.generate_private_key(65537, 2048), datetime.datetime.now(datetime.timezone.utc)
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    made = x509.CertificateBuilder(subject, subject, key.public_key(), x509.random_serial_number())
    made = made.not_valid_before(now - datetime.timedelta(9)).not_valid_after(now + datetime.timedelta(days))
    pem = made.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    kind = serialization.PrivateFormat.TraditionalOpenSSL
    secret = key.private_bytes(serialization.Encoding.PEM, kind, serialization.NoEncryption())
    (folder / f"{name}.pem").write_bytes(pem + secret)
    return pem.decode()


def seed(certificates):
    text = 'folder = "old"\n[[registry]]\nname = "r"\n'
    for name, device in DEVICES.items():
        credential = f"password = '{PASSWORD}'" if name == "password" else f"certificate = '''\n{certificates[name]}'''"
        text += f'[[registry.device]]\nid = "{device}"\nname = "{name}"\n{credential}\n'
    return text


def config(folder, mqtts, mqtt, admin):
    proxy = 'proxy_protocol = "required"\ntrusted_networks = ["127.0.0.1"]\n'
    return f"""
[node]
name = "n0"
data = "{folder}/data"
[listeners.mqtts]
addresses = ["127.0.0.1:{mqtts}"]
certificate_file = "{folder}/certs/server/tls.crt"
key_file = "{folder}/certs/server/tls.key"
proxy_client_certificates = true
{proxy}
[listeners.mqtt]
addresses = ["127.0.0.1:{mqtt}"]
{proxy}
[tls]
refuse_expired_client_certificates = true
[admin]
addresses = ["127.0.0.1:{admin}"]
"""


@pytest.fixture(scope="module")
def devices(mainstay, tmp_path_factory):
    """A node, HAProxy before it, and three devices of which two have certificates."""
    for tool in ["haproxy", "openssl"]:
        if not shutil.which(tool):
            pytest.skip(f"{tool} is not installed")
    folder = tmp_path_factory.mktemp("old-tls")
    certificates = {name: certificate(folder, name, days) for name, days in {"valid": 9, "expired": -1, "unknown": 9}.items()}
    certificate(folder, "server", 9)
    mqtts, mqtt, admin, balancer, old = (free_port() for _ in range(5))
    (folder / "mainstay.toml").write_text(config(folder, mqtts, mqtt, admin))
    (folder / "seed.toml").write_text(seed(certificates))
    assert mainstay("config", "certs", "--out", folder / "certs", "--names", "n0")[0] == 0
    addresses = {f"MAINSTAY_N{n}_MQTTS": f"127.0.0.1:{mqtts}" for n in range(3)} | {f"MAINSTAY_N{n}_ADMIN": str(admin) for n in range(3)}
    addresses |= {"MAINSTAY_LB_MQTTS": f"127.0.0.1:{balancer}", "MAINSTAY_OLD_TLS": f"127.0.0.1:{old}"}
    addresses |= {"MAINSTAY_OLD_TLS_FILE": f"{folder}/server.pem", "MAINSTAY_OLD_TLS_CA": f"{folder}/certs/server/ca.crt"}
    with processes(folder / "log") as start:
        serve(start, folder, admin)
        status, text = mainstay("node", "seed", "--data", folder / "data", "--file", folder / "seed.toml")
        assert status == 0, text
        start("haproxy", "-db", "-f", DEPLOY / "haproxy.cfg", "-f", DEPLOY / "haproxy-old-tls.cfg", **addresses)
        until("HAProxy listens", lambda: accepts("127.0.0.1", old), SECONDS)
        yield {"folder": folder, "old": old, "mqtt": mqtt}


def connect(username=None, password=None):
    return packets.connect("c", packets.Login(username, password))


def old_client(devices, port, packet, own=None):
    """The code of the CONNACK, by a client that has RSA key exchange with a CBC suite alone; none without one."""
    folder = devices["folder"]
    command = ["openssl", "s_client", "-connect", f"127.0.0.1:{port}", "-tls1_2", "-cipher", "AES128-SHA:@SECLEVEL=0"]
    command += ["-CAfile", folder / "server.pem", "-verify_return_error", "-quiet"]
    command += ["-cert", folder / f"{own}.pem", "-key", folder / f"{own}.pem"] if own else []
    with open(folder / "client", "wb") as errors:
        client = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors)
        try:
            client.stdin.write(packet)
            client.stdin.flush()
            answer = client.stdout.read(4)
        finally:
            client.kill()
            client.communicate()
    assert not answer or answer[:3] == b"\x20\x02\x00", answer
    return answer[3] if answer else None


def test_a_device_with_rsa_key_exchange_and_cbc_logs_in_by_password(devices):
    device = DEVICES["password"]
    assert old_client(devices, devices["old"], connect(device, PASSWORD)) == ACCEPTED, (devices["folder"] / "log").read_text()
    assert old_client(devices, devices["old"], connect(device, "wrong")) == REFUSED


@pytest.mark.parametrize(("own", "code"), [("valid", ACCEPTED), ("expired", REFUSED), ("unknown", REFUSED), (None, REFUSED)])
def test_such_a_device_logs_in_by_its_certificate(devices, own, code):
    assert old_client(devices, devices["old"], connect(), own) == code


def test_the_header_names_a_certificate_only_where_the_setting_says_so(devices):
    der = x509.load_pem_x509_certificate((devices["folder"] / "valid.pem").read_bytes()).public_bytes(serialization.Encoding.DER)
    digest = hashes.Hash(hashes.SHA256())
    digest.update(der)
    value = digest.finalize().hex().encode()
    body = socket.inet_aton("192.0.2.7") * 2 + bytes(4) + b"\x05" + len(value).to_bytes(2, "big") + value
    header = b"\r\n\r\n\0\r\nQUIT\n\x21\x11" + len(body).to_bytes(2, "big") + body
    with socket.create_connection(("127.0.0.1", devices["mqtt"]), SECONDS) as client:
        client.sendall(header + connect())
        assert client.recv(4) == bytes([0x20, 2, 0, REFUSED])
