"""Certificates of every kind log in over TLS 1.2 and 1.3 on three nodes; those that cannot are named by the API.

    MAINSTAY_BIN=... python -m pytest cluster-tests/api/certificates.py
"""

import datetime
import ssl

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import NameOID

import pytest
from identities import fingerprint
from support.client import Mqtt, certificate_context

DEVICES = "/iot-devices/v1/devices"
NOW = datetime.datetime.now(datetime.timezone.utc).replace(tzinfo=None)
YEAR = datetime.timedelta(days=365)


def made(key, starts=NOW - YEAR, ends=NOW + YEAR, is_ca=False, version_1=False):
    """DER of a certificate that signs itself."""
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "a device")])
    builder = (x509.CertificateBuilder().subject_name(name).issuer_name(name).public_key(key.public_key())
               .serial_number(x509.random_serial_number()).not_valid_before(starts).not_valid_after(ends))
    if is_ca:
        builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    signed = builder.sign(key, None if isinstance(key, ed25519.Ed25519PrivateKey) else hashes.SHA256())
    if not version_1:
        return signed.public_bytes(serialization.Encoding.DER)
    # Without its version the certificate is of X.509 v1; signed anew.
    body = signed.tbs_certificate_bytes
    start = body.index(b"\xa0\x03\x02\x01\x02")
    body = sequence(body[start + 5:])
    signature = key.sign(body, ec.ECDSA(hashes.SHA256()))
    algorithm = bytes.fromhex("300a06082a8648ce3d040302")
    return sequence(body + algorithm + b"\x03" + length(len(signature) + 1) + b"\x00" + signature)


def length(size):
    if size < 128:
        return bytes([size])
    data = size.to_bytes((size.bit_length() + 7) // 8, "big")
    return bytes([0x80 | len(data)]) + data


def sequence(content):
    return b"\x30" + length(len(content)) + content


def curve(kind):
    return ec.generate_private_key(kind)


# Name and certificate with key; what works, and what is refused with a word of the reason.
def working():
    p256 = curve(ec.SECP256R1())
    yield "P-256", p256, made(p256)
    for name, key in [("P-384", curve(ec.SECP384R1())), ("Ed25519", ed25519.Ed25519PrivateKey.generate()),
                      ("RSA 2048", rsa.generate_private_key(65_537, 2_048)),
                      ("RSA 4096", rsa.generate_private_key(65_537, 4_096))]:
        yield name, key, made(key)
    for name, more in [("X.509 v1", {"version_1": True}), ("CA:TRUE", {"is_ca": True}),
                       ("expired", {"starts": NOW - 2 * YEAR, "ends": NOW - YEAR}),
                       ("not yet valid", {"starts": NOW + YEAR, "ends": NOW + 2 * YEAR})]:
        key = curve(ec.SECP256R1())
        yield name, key, made(key, **more)


def refused():
    # The library makes no RSA key of 1,024 bits.
    for name, key, words in [("P-521", curve(ec.SECP521R1()), "P-256"), ("secp256k1", curve(ec.SECP256K1()), "P-256")]:
        yield name, made(key), words
    yield "no certificate", b"\x30\x03\x02\x01\x01", "certificate"


def pem(data):
    return ssl.DER_cert_to_PEM_cert(data)


WORKING, REFUSED = list(working()), list(refused())


@pytest.mark.parametrize("number", range(len(WORKING)), ids=[name for name, _, _ in WORKING])
def test_a_certificate_logs_in_as_its_device(cluster, tmp_path, number):
    api, registry = cluster.apis[0], cluster.dev["registry"]["id"]
    _, key, data = WORKING[number]
    device = api.device(registry, f"certificate-{number}")["id"]
    added = cluster.apis[number % 3].good("POST", f"{DEVICES}/{device}/certificates", {"certificateData": pem(data)})
    assert added.get("fingerprint") == fingerprint(pem(data)), "the fingerprint is SHA-1 of the DER"
    files = tmp_path / "device.pem", tmp_path / "device.key"
    files[0].write_text(pem(data))
    files[1].write_bytes(
        key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()))
    for version in ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3:
        for node in range(3):
            context = certificate_context(cluster.ca, files)
            context.minimum_version = context.maximum_version = version
            client = Mqtt(cluster.nodes[node], "kind", context=context)
            assert client.code == 0 and client.subscribe(f"$devices/{device}/commands") == [1], f"{version.name} on n{node}"
            client.disconnect()
    other = api.device(registry, f"other-{number}")["id"]
    status, answer = cluster.apis[(number + 1) % 3].call("POST", f"{DEVICES}/{other}/certificates",
                                                         {"certificateData": pem(data)})
    assert (status, answer.get("code")) == (409, 6), f"it belongs to one principal only: {answer}"


@pytest.mark.parametrize("number", range(len(REFUSED)), ids=[name for name, _, _ in REFUSED])
def test_a_certificate_is_refused_with_its_reason(cluster, number):
    api, (_, data, words) = cluster.apis[0], REFUSED[number]
    device = api.device(cluster.dev["registry"]["id"], f"refused-{number}")["id"]
    status, answer = api.call("POST", f"{DEVICES}/{device}/certificates", {"certificateData": pem(data)})
    assert status == 400 and answer.get("code") == 3 and words in answer.get("message", ""), (status, answer)
