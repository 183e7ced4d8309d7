"""The brokers under test: each is started on free ports of loopback and ended by its process ID.

Used by the rows. A broker gives its address, the process IDs whose CPU counts, and the login for mqload.
It never touches a process that it did not start.
"""
import contextlib
import os
import shutil
import signal
import socket
import ssl
import subprocess
import tempfile
import time
from pathlib import Path

from support import admin
from support.cluster import Cluster
from support.polling import Timeout, until
from support.ports import free_port
from support.processes import ProcessGroup

from .machine import Failed, descendants, settle

READY_SECONDS = 60
# A peer's `buffer` where few clients send many messages, and where many clients send few.
BULK_BUFFER, SMALL_BUFFER = 16_384, 256


class Broker:
    """A started process and its folder; a context manager that ends the one and removes the other."""

    name = "?"

    def __init__(self):
        self.folder = Path(tempfile.mkdtemp(prefix="bench-"))
        self.group = ProcessGroup(self.folder / "log")
        self.process = None
        self.addresses = []
        self.pids = []
        self.login = []

    def start(self, command, environment=None):
        """Starts the process in the folder, and waits until it listens."""
        try:
            self.process = self.group.spawn([str(word) for word in command], environment, cwd=self.folder)
            self.pids = [self.process.pid]
            self.wait_until(self.listens)
        except BaseException:
            self.__exit__()
            raise

    def wait_until(self, condition):
        def look():
            if self.process.poll() is not None:
                raise Failed(f"{self.name} ended with {self.process.returncode}: {self.tail()}")
            return condition()

        try:
            return until(f"{self.name} is ready", look, READY_SECONDS)
        except Timeout as error:
            raise Failed(f"{error}; its log: {self.tail()}") from None

    def tail(self):
        return self.group.output()[-2000:]

    def listens(self):
        host, _, port = self.addresses[0].rpartition(":")
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    def options(self, publishers=0, subscribers=None):
        """mqload's options: where publishers (and other clients) and subscribers connect, and the login."""
        found = ["--addr", self.addresses[publishers], "--broker-pid", ",".join(map(str, self.pids))]
        if subscribers is not None:
            found += ["--sub-addr", self.addresses[subscribers]]
        return found + self.login

    def is_up(self):
        return self.process.poll() is None and all(Path(f"/proc/{pid}").exists() for pid in self.pids)

    def settle(self, quiet=0.5):
        return settle(self.pids, quiet)

    def kill(self):
        """Saves the time of an orderly shutdown."""
        for pid in self.pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.group.close()
        shutil.rmtree(self.folder, ignore_errors=True)


def mosquitto_program() -> str | None:
    return shutil.which("mosquitto", path=os.environ.get("PATH", "") + ":/usr/sbin:/usr/local/sbin")


def has_packet_buffer(program) -> bool:
    """Mosquitto 1 and 2.0 refuse the setting."""
    usage = subprocess.run([program, "-h"], capture_output=True, text=True).stdout
    return not usage.startswith(("mosquitto version 1.", "mosquitto version 2.0."))


class Peer(Broker):
    """A single-node broker that logs only errors and needs no login, with TLS on a second port.

    Both subclasses take these settings. `server` is a certificate and its key, which are created unless given. With
    `client`, the TLS port accepts only that certificate. `nodelay` turns off Nagle's algorithm, and `persists` saves the state.
    `buffer` is the size of each client's buffer; the default is the peer's own.
    """

    def __init__(self, server):
        super().__init__()
        self.port, self.tls_port = free_port(), free_port()
        self.server = server or self.make_certificate()
        self.addresses = [f"127.0.0.1:{self.port}"]
        self.tls = f"127.0.0.1:{self.tls_port}" if self.server else None

    def configure_and_start(self, program, lines, environment=None):
        (self.folder / "conf").write_text("\n".join(lines) + "\n")
        self.start([program, "-c", self.folder / "conf"], environment)

    def make_certificate(self):
        if not shutil.which("openssl"):
            return None
        made = subprocess.run(
            ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes",
             "-days", "2", "-subj", "/CN=localhost", "-keyout", self.folder / "key.pem",
             "-out", self.folder / "cert.pem"], capture_output=True)
        return (self.folder / "cert.pem", self.folder / "key.pem") if made.returncode == 0 else None


class Mosquitto(Peer):
    """`inflight` limits the unacknowledged messages to or from a client.

    `passwords` creates a password file in a directory; then every client needs a login.
    """

    name = "mosquitto"

    def __init__(self, program, server=None, client=None, nodelay=False, persists=False, buffer=4096, inflight=20, passwords=None):
        if not program:
            raise Failed("mosquitto is not on PATH; install it, or give its path with --mosquitto")
        super().__init__(server)
        # max_connections belongs to the listener named before it.
        lines = ["log_type error", f"allow_anonymous {'false' if passwords else 'true'}",
                 f"max_inflight_messages {inflight}", f"set_tcp_nodelay {str(nodelay).lower()}",
                 # More than the default saves no CPU time.
                 *([f"packet_buffer_size {buffer}"] if buffer < 4096 and has_packet_buffer(program) else []),
                 f"listener {self.port} 127.0.0.1", "max_connections -1"]
        if self.server:
            lines += [f"listener {self.tls_port} 127.0.0.1", "max_connections -1", f"certfile {self.server[0]}",
                      f"keyfile {self.server[1]}"]
        if client:
            lines += [f"cafile {client}", "require_certificate true"]
        if passwords:
            lines.append(f"password_file {passwords(self.folder)}")
        if persists:
            lines += ["persistence true", f"persistence_location {self.folder}/"]
        # Started by root it would give up its rights, and could not read its key.
        if os.geteuid() == 0:
            lines.insert(0, "user root")
        self.configure_and_start(program, lines)


class FlashMQ(Peer):
    name = "flashmq"

    def __init__(self, program, server=None, client=None, nodelay=False, persists=False, buffer=1024):
        super().__init__(server)

        def listener(port, *more):
            return ["listen {", "protocol mqtt", "inet_protocol ip4", "inet4_bind_address 127.0.0.1", f"port {port}",
                    f"tcp_nodelay {str(nodelay).lower()}", *more, "}"]

        # One thread is cheapest per message, but handshakes gain from more.
        threads = os.cpu_count() if client else 1
        lines = [f"log_file {self.group.log}", "log_level error", "allow_anonymous true", f"thread_count {threads}",
                 f"client_initial_buffer_size {buffer}",
                 # A message above these limits is dropped, not queued.
                 "max_qos_msg_pending_per_client 65535", f"max_qos_bytes_pending_per_client {2**26}", *listener(self.port)]
        if self.server:
            lines += listener(self.tls_port, f"fullchain {self.server[0]}", f"privkey {self.server[1]}",
                              *([f"client_verification_ca_file {client}"] if client else []))
        if persists:
            lines.append(f"storage_dir {self.folder}")
        # Only one FlashMQ can run for each home directory.
        self.configure_and_start(program, lines, {**os.environ, "HOME": str(self.folder)})


class Relay(Broker):
    """`mqrelay --mode frame`: no broker's work at all, what the machine's sockets cost."""

    name = "relay"

    def __init__(self, programs):
        super().__init__()
        self.addresses = [f"127.0.0.1:{free_port()}"]
        self.start([programs["mqrelay"], "--listen", self.addresses[0], "--mode", "frame"])


class Other(Broker):
    """Any other MQTT broker, named after the program that starts it.

    `PROGRAM PORT` runs in an empty directory. It must stay in the foreground and accept clients without a login on
    127.0.0.1:PORT. The CPU of its child processes counts too.
    """

    def __init__(self, program):
        super().__init__()
        self.name, port = program.name, free_port()
        self.addresses = [f"127.0.0.1:{port}"]
        self.start([program, port])
        self.pids += descendants(self.process.pid)


class Mainstay(Broker):
    """`mainstay dev`, one node or several, with login, metrics and lease on; a login of its broker space."""

    name = "Mainstay"

    def __init__(self, programs, nodes=1, variables=None, data_groups=0):
        environment = {**os.environ, **(variables or {})}
        self.cluster = Cluster(nodes, default_timing=True, program=programs["mainstay"], environment=environment, data_groups=data_groups)
        self.program, self.data = self.cluster.program, self.cluster.data
        self.folder, self.group = self.cluster.folder, self.cluster.processes
        try:
            self.cluster.launch()
            self.look()
        except BaseException:
            self.__exit__()
            raise
        self.addresses = [node["mqtt"] for node in self.manifest["nodes"]]
        # An earlier build may have none.
        self.websocket = self.manifest["nodes"][0].get("ws")
        self.tls_addresses = ["127.0.0.1:" + node["mqtts"].rpartition(":")[2] for node in self.manifest["nodes"]]
        self.tls = self.tls_addresses[0]
        self.login = login(self.manifest["broker"])

    def look(self):
        """Reads the manifest of the nodes that run now, once they are ready."""
        self.cluster.wait_started(READY_SECONDS)
        self.process, self.manifest = self.cluster.process, self.cluster.dev
        self.pids = [node["pid"] for node in self.manifest["nodes"]]

    def kill(self):
        self.cluster.kill()

    def restart_killed(self, limit):
        """Ends all nodes by kill -9, and starts them again; the seconds from the start until all are ready."""
        self.cluster.kill()
        begun = time.monotonic()
        self.cluster.launch()
        until("all nodes are ready again", lambda: all(map(admin.is_ready, self.manifest["nodes"])), limit, 0.05)
        back = time.monotonic() - begun
        self.look()
        return back

    def seed(self, text):
        """Creates what `text` (the TOML of `mainstay node seed`) says."""
        file = self.folder / "seed.toml"
        file.write_text(text)
        done = subprocess.run([str(self.program), "node", "seed", "--data", str(self.data), "--file", str(file)],
                              capture_output=True, text=True)
        if done.returncode:
            raise Failed(f"mainstay node seed: {done.stderr.strip()}")

    def show(self, server):
        """Replaces the first node's server certificate and key, and has the node read them."""
        for path, kind in zip(server, ("crt", "key")):
            shutil.copy2(path, self.data / "n0" / f"server.{kind}")
        os.kill(self.pids[0], signal.SIGHUP)
        wanted = ssl.PEM_cert_to_DER_cert(Path(server[0]).read_text())
        host, _, port = self.tls.rpartition(":")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE

        def is_shown():
            with socket.create_connection((host, int(port)), 5) as plain, context.wrap_socket(plain) as tls:
                return tls.getpeercert(True) == wanted

        self.wait_until(is_shown)

    def leader(self):
        with contextlib.suppress(AssertionError):
            return self.cluster.status().get("leader")
        return None


def rss(pids, field="VmRSS"):
    """Resident memory of each process, or the part of it that `field` names, in MiB."""
    found = []
    for pid in pids:
        lines = Path(f"/proc/{pid}/status").read_text().splitlines()
        found.append(next(int(line.split()[1]) for line in lines if line.startswith(f"{field}:")) / 1024)
    return found


def login(account):
    """mqload's options for the login of a resource of `dev.json`."""
    return ["--user", account["id"], "--password", account["password"]]
