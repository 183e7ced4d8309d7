"""The official SDK and other clients of a cluster's API, for its tests.

Nothing here knows what a method should answer.
"""

import datetime
import functools
import json
import os
import re
import subprocess
from pathlib import Path

# Before grpc is imported: a proxy of the machine must not stand between the tests and loopback.
os.environ["no_grpc_proxy"] = os.environ["no_proxy"] = os.environ["NO_PROXY"] = "localhost,127.0.0.1"
# Killing nodes is part of the tests, and each lost connection would be a line.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")

import grpc  # noqa: E402
import requests  # noqa: E402
from cryptography import x509  # noqa: E402
from cryptography.hazmat.primitives import hashes, serialization  # noqa: E402
from cryptography.hazmat.primitives.asymmetric import ec  # noqa: E402
from support.polling import until  # noqa: E402
from support.processes import STOP_SECONDS  # noqa: E402
from yandexcloud import SDK, RetryInterceptor  # noqa: E402

from yandex.cloud.endpoint.api_endpoint_service_pb2 import ListApiEndpointsRequest  # noqa: E402
from yandex.cloud.endpoint.api_endpoint_service_pb2_grpc import ApiEndpointServiceStub  # noqa: E402

PASSWORD = "Correct-horse-1"
# A call that takes longer has failed; the slowest waits for a dead node to be declared down.
CALL_SECONDS = 30


@functools.cache
def token(cluster, role, folder=None):
    """A token of this role, made once."""
    place = ["--folder", folder] if folder else []
    return json.loads(cluster.local("token", "create", "--role", role, *place, "--json"))["token"]


def service_account(cluster, name, role, folder=None):
    """The key file of a new service account, as it is."""
    place = ["--folder", folder] if folder else []
    return json.loads(cluster.local("token", "service-account", "create", "--name", name, "--role", role, *place))


def ca(cluster):
    """The CA certificate, as gRPC takes it."""
    return Path(cluster.ca).read_bytes()


class Recorder(grpc.UnaryUnaryClientInterceptor):
    """Notes the full name of each method that was called."""

    def __init__(self):
        self.methods = set()

    def intercept_unary_unary(self, continuation, client_call_details, request):
        method = client_call_details.method
        self.methods.add(method if isinstance(method, str) else method.decode())
        return continuation(client_call_details, request)


class Client:
    """The official SDK at one node, and the services that it cannot name by itself."""

    def __init__(self, cluster, node=0, recorder=None, retries=0, **login):
        self.address = cluster.apis[node].address
        self.recorder = recorder or Recorder()
        self._retry = RetryInterceptor(
            max_retry_count=retries,
            retriable_codes=(grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.RESOURCE_EXHAUSTED),
            back_off_func=lambda attempt: min(0.05 * 2**attempt, 1.0),
            per_call_timeout=CALL_SECONDS,
        )
        self.sdk = SDK(endpoint=self.address, root_certificates=ca(cluster), **login)

    def stub(self, service):
        """A stub of a service under the address that discovery gives."""
        try:
            stub = self.sdk.client(service, interceptor=self.recorder)
        except RuntimeError:
            # The SDK's own table leaves out the services of brokers, although it has their modules.
            channel = self.sdk._channels.channel("iot-broker")
            stub = service(grpc.intercept_channel(channel, self.recorder))
        return stub

    def retrying(self, service):
        """A stub that asks again, each call with an idempotency key of its own."""
        return self.sdk.client(service, interceptor=self._retry)

    def done(self, operation, response=None, metadata=None):
        """What the SDK's own waiter makes of an operation."""
        return self.sdk.wait_operation_and_get_result(operation, response, metadata, timeout=CALL_SECONDS)


def endpoints(cluster, node=0):
    """Discovery without a token, as `{id: address}`."""
    with channel(cluster, node) as plain:
        listed = ApiEndpointServiceStub(plain).List(ListApiEndpointsRequest(page_size=100), timeout=CALL_SECONDS)
        return {one.id: one.address for one in listed.endpoints}


def channel(cluster, node=0, token=None):
    """A bare channel to a node, with a bearer token if one is given."""
    credentials = grpc.ssl_channel_credentials(ca(cluster))
    if token is not None:
        bearer = grpc.access_token_call_credentials(token)
        credentials = grpc.composite_channel_credentials(credentials, bearer)
    return grpc.secure_channel(cluster.apis[node].address, credentials)


def direct():
    """HTTP that no setting of the machine leads elsewhere."""
    session = requests.Session()
    session.trust_env = False
    return session


def failure(call, *arguments, **named):
    """The error that a call ends with."""
    try:
        answer = call(*arguments, timeout=CALL_SECONDS, **named)
    except grpc.RpcError as error:
        return error
    raise AssertionError(f"expected a failure, found {answer}")


def certificate(name="test"):
    """A new self-signed certificate and its key, both PEM."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    now = datetime.datetime.now(datetime.timezone.utc)
    builder = x509.CertificateBuilder(subject, subject, key.public_key(), x509.random_serial_number())
    builder = builder.not_valid_before(now).not_valid_after(now + datetime.timedelta(days=30))
    signed = builder.sign(key, hashes.SHA256())
    private = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return signed.public_bytes(serialization.Encoding.PEM).decode(), private.decode()


def fingerprint(pem):
    """As the service shows it: SHA-1 of the DER."""
    return x509.load_pem_x509_certificate(pem.encode()).fingerprint(hashes.SHA1()).hex()


class Subscriber:
    """A `mosquitto_sub` that has its SUBACK."""

    def __init__(self, cluster, node, topic, login):
        host, port = cluster.nodes[node]["mqtts"].split(":")
        arguments = ["-h", host, "-p", port, "--cafile", cluster.ca, "-q", "1", "-t", topic]
        # A line at a time, though it writes to a pipe.
        arguments = ["stdbuf", "-oL", "mosquitto_sub", "-d", "-F", "GOT %t %p", *arguments, *login]
        self._process = subprocess.Popen(arguments, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        os.set_blocking(self._process.stdout.fileno(), False)
        self._text = ""
        self._wait(r"^Subscribed \(mid", "SUBACK")

    def next(self, seconds=10):
        """Topic and payload of the next message."""
        found = self._wait(r"^GOT (\S+) (.*)\n", "a message", seconds)
        return found[1], found[2]

    def _wait(self, pattern, what, seconds=10):
        def look():
            self._text += (self._process.stdout.read() or b"").decode(errors="replace")
            return re.search(pattern, self._text, re.M)

        found = until(lambda: f"{what}; found {self._text!r}", look, seconds)
        self._text = self._text[found.end() :]
        return found

    def end(self):
        self._process.terminate()
        self._process.wait(STOP_SECONDS)
        self._process.stdout.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.end()
