"""Listeners on loopback that stand in for the targets of integrations, a JWKS URL, a login service and an old broker.
They keep what a node sends them.

Those for PostgreSQL and Kafka speak only as much as it takes to be told the password, and then refuse the login."""

import collections
import http.server
import json
import socketserver
import ssl
import struct
import threading

from support.properties import Reader, text, varint

from mqtt5 import pem_file, read_publish

OFFSETS = {"http": 50, "https": 51, "postgres": 52, "mqtt": 53, "kafka": 54, "old": 55}  # from `Subject.target_base`
Request = collections.namedtuple("Request", "path query headers body status client_name")


class Web(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        targets, (path, _, query) = self.server.targets, self.path.partition("?")
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        subject = self.connection.getpeercert()["subject"] if isinstance(self.connection, ssl.SSLSocket) else ()
        status, answer = targets.answers.get(path, lambda body: (503, b""))(body)
        targets.requests.append(
            Request(path, query, self.headers, body, status, dict(part[0] for part in subject).get("commonName"))
        )
        self.send_response(status)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    do_GET = do_POST

    def log_message(self, *_):
        pass


class Wire(socketserver.StreamRequestHandler):
    def read(self, size):
        data = self.rfile.read(size)
        if len(data) < size:
            raise EOFError
        return data

    def sized(self, own=0):
        """What follows a length of four bytes, which may count its `own` bytes."""
        return self.read(struct.unpack(">I", self.read(4))[0] - own)

    def packet(self):
        """The first byte and the body of an MQTT packet."""
        head, size = self.read(1)[0], self.read(1)
        while size[-1] & 128:
            size += self.read(1)
        return head, self.read(Reader(size).varint())


class Postgres(Wire):
    def handle(self):
        while (start := self.sized(4))[:2] != b"\x00\x03":  # a request for encryption
            self.wfile.write(b"N")
        words = start[4:].decode().split("\0")
        self.wfile.write(b"R" + struct.pack(">II", 8, 3))  # asks for the password as it is
        self.read(1)
        self.server.targets.logins.append(["postgres", words[words.index("user") + 1], self.sized(4)[:-1].decode()])
        error = b"SFATAL\0C28P01\0Mthis listener accepts no login\0\0"
        self.wfile.write(b"E" + struct.pack(">I", len(error) + 4) + error)


class Kafka(Wire):
    VERSIONS = ((0, 3, 8), (3, 1, 8), (17, 0, 1), (18, 0, 3), (22, 0, 1), (36, 0, 1))  # key, lowest, highest

    def handle(self):
        while True:
            request = Reader(self.sized())
            key, version, number = request.integer(2), request.integer(2), request.take(4)
            request.take(max(0, int.from_bytes(request.take(2), "big", signed=True)))
            if key == 18 and version >= 3:
                answer = (
                    bytes(2)
                    + varint(len(self.VERSIONS) + 1)
                    + b"".join(struct.pack(">HHHx", *one) for one in self.VERSIONS)
                    + bytes(5)
                )
            elif key == 18:
                answer = (
                    struct.pack(">HI", 0, len(self.VERSIONS))
                    + b"".join(struct.pack(">HHH", *one) for one in self.VERSIONS)
                    + bytes(4 if version else 0)
                )
            elif key == 17:
                answer = struct.pack(">HI", 0, 1) + text("PLAIN")
            elif key == 36:
                self.server.targets.logins.append(["kafka", *request.take(request.integer(4)).decode().split("\0")[1:]])
                answer = struct.pack(">H", 58) + text("this listener accepts no login") + bytes(12 if version else 4)
            else:
                return
            self.wfile.write(struct.pack(">I", len(answer) + 4) + number + answer)


class OldBroker(Wire):
    """A broker of MQTT 3.1.1 that only checks a login."""

    def handle(self):
        targets, reader = self.server.targets, Reader(self.packet()[1])
        reader.binary(), reader.take(4), reader.binary()
        user, password = reader.binary().decode(), reader.binary().decode(errors="replace")
        targets.old_logins.append(user)
        self.wfile.write(b"\x20\x02\x00" + (b"\x00" if targets.old_passwords.get(user) == password else b"\x04"))
        self.packet()


class Remote(Wire):
    """A broker of MQTT 5 that acknowledges everything."""

    def handle(self):
        targets, user = self.server.targets, None
        while True:
            head, body = self.packet()
            reader = Reader(body)
            if head == 0x10:
                reader.binary(), reader.take(4), reader.properties(), reader.binary()
                user = reader.binary().decode()
                targets.logins.append(["mqtt", user, reader.binary().decode()])
                self.wfile.write(b"\x20\x03\x00\x00\x00")
            elif head >> 4 == 3:
                targets.bridged[user].append(read_publish(head, body))
                self.wfile.write(b"\x40\x02" + struct.pack(">H", targets.bridged[user][-1].packet_id))
            elif head >> 4 == 8:  # one filter
                self.wfile.write(b"\x90\x04" + body[:2] + b"\x00\x01")
            elif head >> 4 == 12:
                self.wfile.write(b"\xd0\x00")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    block_on_close, request_queue_size, tls = False, 64, None

    def finish_request(self, request, address):
        try:
            super().finish_request(self.tls.wrap_socket(request, server_side=True) if self.tls else request, address)
        except (OSError, EOFError):  # the node has closed the connection
            pass


class Targets:
    """`answers` has a function from the body to (status, body) for each path; other paths are answered 503.
    `tls` has the certificate and key of the HTTPS listener, and the CA of its clients."""

    def __init__(self, base, tls, folder):
        self.answers, self.requests, self.logins, self.bridged, self.servers = {}, [], [], collections.defaultdict(list), []
        self.old_passwords, self.old_logins = {}, []
        self.ports = {name: base + offset for name, offset in OFFSETS.items()}
        handlers = {"http": Web, "https": Web, "postgres": Postgres, "mqtt": Remote, "kafka": Kafka, "old": OldBroker}
        for name, handler in handlers.items():
            try:
                server = Server(("127.0.0.1", self.ports[name]), handler)
            except OSError:
                self.close()
                raise RuntimeError(f"port {self.ports[name]} of 127.0.0.1 is in use; this data needs it") from None
            server.targets = self
            if name == "https":
                server.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
                server.tls.load_cert_chain(pem_file(folder, tls["certificate"]))
                server.tls.load_verify_locations(cadata=tls["ca"])
                server.tls.verify_mode = ssl.CERT_REQUIRED
            threading.Thread(target=server.serve_forever, args=(0.1,), daemon=True).start()
            self.servers.append(server)

    def messages(self, path, status):
        """Those of the requests to a path that got this status, in their order."""
        return [
            one
            for request in list(self.requests)
            if (request.path, request.status) == (path, status)
            for one in json.loads(request.body)["messages"]
        ]

    def close(self):
        for server in self.servers:
            server.shutdown(), server.server_close()
