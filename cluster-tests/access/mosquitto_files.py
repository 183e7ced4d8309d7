"""Mosquitto's files in a directory, a real Mosquitto that runs with them, and their import."""

import base64
import contextlib
import getpass
import hashlib
import json
import os
import shutil
import signal
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from support.cluster import Cluster
from support.polling import until
from support.ports import free_port
from support.processes import ProcessGroup
from support.spaces import cli, unique

WAIT = 30.0


def password_of(name: str) -> str:
    return f"pw of {name}"


def entry(name: str, password: str | None = None, kind: int = 7) -> str:
    """A line of a password file. The salt depends only on the name, so that the line is repeatable."""
    secret, salt = (password or password_of(name)).encode(), hashlib.sha1(name.encode()).digest()[:12]
    digest = hashlib.pbkdf2_hmac("sha512", secret, salt, 101) if kind == 7 else hashlib.sha512(secret + salt).digest()
    return f"{name}:{'$7$101' if kind == 7 else '$6'}${base64.b64encode(salt).decode()}${base64.b64encode(digest).decode()}\n"


class Installation:
    """A mosquitto.conf with one listener on `address`, and the name of the broker that its import creates."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster, self.directory, self.broker = cluster, directory, unique("home")
        self.config, self.port = directory / "mosquitto.conf", free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.processes = ProcessGroup(directory / "mosquitto.log")
        self.server: subprocess.Popen[bytes] | None = None

    def write(self, name: str, text: str) -> Path:
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(text.encode())
        return path

    def configure(self, passwords: str | None, acl: str | None = None, more: str = "") -> None:
        lines = [f"user {getpass.getuser()}", "set_tcp_nodelay true", f"listener {self.port} 127.0.0.1"]
        for name, text in (("password_file", passwords), ("acl_file", acl)):
            if text is not None:
                lines.append(f"{name} {self.write(name, text)}")
        self.write(self.config.name, "\n".join([*lines, more]))

    def start(self, program: str) -> None:
        """Starts Mosquitto."""
        server = self.server = self.processes.spawn([program, "-c", self.config])

        def accepts() -> bool:
            assert server.poll() is None, f"Mosquitto exited: {self.processes.output()}"
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.port)) == 0

        until("Mosquitto starts", accepts, WAIT)

    def reload(self) -> None:
        """Mosquitto handles no packet between this line of its log and the end of the reload."""
        assert self.server
        self.server.send_signal(signal.SIGHUP)
        until("Mosquitto reloads", lambda: "Reloading config" in self.processes.output(), WAIT)

    def attempt(self, *flags: str) -> tuple[int, str, str]:
        """Exit code, standard output and standard error of the import."""
        return self.cluster.run("import", "mosquitto", self.config, "--broker", self.broker, *self.folder(), *flags, seconds=120)

    def load(self, *flags: str) -> Any:
        """The summary of an import that must succeed, with its standard error as `stderr`."""
        code, out, err = self.attempt(*flags, "--format", "json")
        assert code == 0, err
        return {**json.loads(out), "stderr": err}

    def cli(self, *arguments: str) -> Any:
        return cli(self.cluster, *arguments, "--broker", self.broker, *self.folder())

    def folder(self) -> list[str]:
        return ["--folder-id", self.cluster.folder_id]

    def exists(self) -> bool:
        """Whether the broker exists."""
        return any(broker["name"] == self.broker for broker in self.cluster.iot("broker", "list", *self.folder()))


def program() -> str | None:
    return shutil.which("mosquitto", path=f"{os.environ['PATH']}:/usr/sbin")


@contextlib.contextmanager
def installation(cluster: Cluster, directory: Path) -> Iterator[Installation]:
    """Afterwards Mosquitto has ended, and the cluster has no routes."""
    site, api = Installation(cluster, directory), cluster.apis[0]
    try:
        yield site
    finally:
        site.processes.close()
        for route in api.get("/mainstay/v1/routes").get("routes", []):
            api.good("POST", "/mainstay/v1/routes:delete", {"listener": route.get("listener", "")})
