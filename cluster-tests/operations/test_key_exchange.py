"""Every TLS port and client uses a cheap key exchange without another round trip, whatever rustls prefers."""

import re
import socket
import subprocess

import pytest

from support.cluster import binary

# Options of `openssl s_client`, and the curve that each gets.
CHEAP = {
    "-tls1_3 -curves X25519:P-384": "X25519",
    "-tls1_3 -curves P-256:P-384": "prime256v1",
    # A ClientHello of over 4 KiB, as with the ticket of a client that has a certificate chain.
    f"-tls1_3 -curves X25519:P-384 -alpn mqtt,h2,{','.join(['x' * 250] * 20)}": "X25519",
    "-tls1_2 -curves P-521:P-384:P-256": "prime256v1",
}
P384 = {"-tls1_3 -curves P-384:P-256": "secp384r1", "-tls1_3 -curves P-384": "secp384r1"}
# The extension key_share, with one share of X25519.
X25519_SHARE = bytes.fromhex("0033 0026 0024 001d 0020")


@pytest.mark.parametrize("port", ["mqtts", "api", "peer"])
def test_a_port_takes_the_cheapest_curve_that_needs_no_second_hello(three_nodes, port):
    address = three_nodes.nodes[0][port].split("//")[-1]
    for flags, curve in (CHEAP if port == "peer" else CHEAP | P384).items():
        command = ["openssl", "s_client", "-msg", "-connect", address, *flags.split()]
        said = subprocess.run(command, input="", capture_output=True, text=True, timeout=30).stdout
        assert re.search(f"Temp Key: .*{curve}", said) and said.count("ClientHello") == 1, (flags, said)


def test_the_command_line_proposes_x25519(cluster):
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(30)
        address = f"127.0.0.1:{server.getsockname()[1]}"
        command = [binary(), "pub", "--mqtt-endpoint", address, "--cafile", cluster.ca, *"-u a -P b -t c -m d".split()]
        with subprocess.Popen(command) as client:
            try:
                with server.accept()[0] as connection, connection.makefile("rb") as stream:
                    hello = stream.read(int.from_bytes(stream.read(5)[3:]))
            finally:
                client.kill()
    assert X25519_SHARE in hello
