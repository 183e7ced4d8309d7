"""A server on which the commands of node/docs/install/single-node.md and docker.md run as they are written.

It is a folder with a network of its own. `mainstay` runs with that folder as its root, so that nothing of this machine
helps it; other commands run outside, on the same paths below the folder. `systemctl` runs what the installed unit says,
and a socket stands in for systemd. `docker run` runs what its words say, as the user of the image. It needs root.
"""

import json
import os
import pathlib
import re
import resource
import select
import shlex
import signal
import socket
import subprocess

from support.polling import until

ROOT = pathlib.Path(__file__).parents[2]
PAGE = ROOT / "node" / "docs" / "install/single-node.md"
WAIT = 60
# Brings up loopback and what the system mounts, then lives as long as its standard input.
SYSTEM = """
import fcntl, socket, struct, subprocess, sys
for name in ["dev", "proc"]:
    subprocess.run(["mount", "--rbind", f"/{name}", f"{sys.argv[1]}/{name}"], check=True)
subprocess.run(["mount", "--bind", f"{sys.argv[1]}/etc/hosts", "/etc/hosts"], check=True)
SIOCSIFFLAGS, IFF_UP = 0x8914, 1
fcntl.ioctl(socket.socket(), SIOCSIFFLAGS, struct.pack("16sh14x", b"lo", IFF_UP))
print("up", flush=True)
sys.stdin.read()
"""


def blocks(heading, language, page=PAGE):
    """The text blocks below a heading of the page."""
    section = re.search(rf"^#+ {re.escape(heading)}\n(.*?)(?=^#+ |\Z)", page.read_text(), re.DOTALL | re.MULTILINE)[1]
    return re.findall(rf"^```{language}\n(.*?)^```", section, re.DOTALL | re.MULTILINE)


def shell_blocks(heading, page=PAGE):
    """The shell commands below a heading of the page, as lists of lines."""
    return [block.replace("\\\n", " ").splitlines() for block in blocks(heading, "sh", page)]


class Server:
    def __init__(self, folder):
        self.root, self.folder, self.environment = folder / "root", folder, {"PATH": os.environ["PATH"]}
        self.node = None
        for name in ["dev", "proc", "etc", "run", "root", "tmp", "var/lib/dpkg/info", "var/lib/dpkg/updates"]:
            (self.root / name).mkdir(parents=True)
        for name in ["passwd", "group"]:
            (self.root / "etc" / name).write_text("root:x:0:0:root:/root:/bin/sh\n" if name == "passwd" else "root:x:0:\n")
        (self.root / "etc/hosts").write_text("127.0.0.1 localhost mqtt.example.org\n")
        (self.root / "var/lib/dpkg/status").touch()
        command = ["unshare", "--net", "--mount", "python3", "-c", SYSTEM, str(self.root)]
        self.system = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.system.stdout.readline() == b"up\n", "the server has no network or mounts of its own"
        self.manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.manager.bind(str(self.root / "run/notify"))
        os.chmod(self.root / "run/notify", 0o777)

    def end(self):
        if self.node and self.node.poll() is None:
            self.node.kill()
            self.node.wait()
        self.system.stdin.close()
        self.system.wait()
        self.manager.close()

    def path(self, word):
        """An absolute path of the server, as it is outside."""
        return f"{self.root}{word}" if word.startswith("/") else word

    def user(self):
        """User and group of the service, by number."""
        line = re.search(r"^mainstay:.*$", (self.root / "etc/passwd").read_text(), re.MULTILINE)[0]
        return ":".join(line.split(":")[2:4])

    def enter(self):
        spaces = f"/proc/{self.system.pid}/ns"
        return ["nsenter", f"--net={spaces}/net", f"--mount={spaces}/mnt", f"--wd={self.folder}"]

    def inside(self, *command, user="0:0"):
        """The command that runs another one on the server."""
        return [*self.enter(), "chroot", f"--userspec={user}", str(self.root), *command]

    def outside(self, *command, cwd=None):
        done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT, cwd=cwd or self.folder)
        assert done.returncode == 0, f"{shlex.join(command)}: {done.stdout}{done.stderr}"
        return done.stdout

    # --- the commands of the page ----------------------------------------------------------------------

    def follow(self, lines, folder=None, **placeholders):
        """Runs the lines of a block, in a folder outside; gives what the last one printed."""
        printed, folder = "", folder or self.folder
        for line in lines:
            match self.words(line, placeholders):
                case []:
                    pass
                case ["cd", name]:
                    folder = folder / name
                case ["export", setting]:
                    name, value = setting.split("=", 1)
                    self.environment[name] = value
                case ["systemctl", *words]:
                    self.systemctl(*[word for word in words if not word.startswith("-")])
                case ["echo", text, ">>", file]:
                    with open(self.path(file), "a") as out:
                        out.write(f"{text}\n")
                case ["mainstay", *words, ">", file]:
                    (folder / file).write_text(self.mainstay(*words))
                case ["mainstay", *words]:
                    printed = self.mainstay(*words)
                case ["mosquitto_pub" | "mosquitto_sub", *_] as words:
                    printed = self.outside(*self.enter(), *words)
                case ["useradd", *words]:
                    self.outside("useradd", "--prefix", str(self.root), *words)
                case ["chown", "-R", "mainstay:", *paths]:
                    self.outside("chown", "-R", self.user(), *map(self.path, paths))
                case ["install", *words] if "-o" in words:
                    user, group = self.user().split(":")
                    words[words.index("-o") + 1], words[words.index("-g") + 1] = user, group
                    self.outside("install", *map(self.path, words))
                case ["docker", "cp", "copy:/mainstay", place]:
                    self.outside("install", "-D", os.environ["MAINSTAY_BIN"], self.path(place))
                case ["docker", "run", *words]:
                    self.node = self.container(words)
                    until("the container serves", lambda: self.probe("/readyz") == 200, WAIT)
                case ["docker", "exec", "mainstay", "/mainstay", *words]:
                    command = self.inside("/usr/local/bin/mainstay", *words, user=self.user())
                    printed = self.outside(*command)
                case ["docker", "build" | "create" | "rm", *_]:
                    pass
                case words:
                    self.outside(*map(self.path, words), cwd=folder)
        return printed

    def words(self, line, placeholders):
        """The words of a command, with values for the capitals in it."""
        for name, value in placeholders.items():
            line = re.sub(rf"\b{name}\b", value, line)
        return shlex.split(line, comments=True)

    def command(self, *words):
        """The command that runs `mainstay` as root."""
        place = next(p for p in ["usr/bin", "usr/local/bin"] if (self.root / p / "mainstay").exists())
        return self.inside(f"/{place}/mainstay", *words)

    def mainstay(self, *words):
        done = subprocess.run(self.command(*words), env=self.environment, capture_output=True, text=True, timeout=WAIT)
        assert done.returncode == 0, f"mainstay {shlex.join(words)}: {done.stdout}{done.stderr}"
        return done.stdout

    # --- the service manager ---------------------------------------------------------------------------

    def systemctl(self, verb, *_):
        match verb:
            case "enable" | "start":
                self.node = self.start()
                self.told("READY=1")
            case "stop":
                self.node.send_signal(signal.SIGTERM)
                assert self.node.wait(WAIT) == 0, self.log()
            case "restart":
                self.systemctl("stop")
                self.systemctl("start")
            case "daemon-reload":
                pass
            case _:
                raise NotImplementedError(verb)

    def unit(self):
        places = ["usr/lib/systemd/system", "etc/systemd/system"]
        return next(f for p in places if (f := self.root / p / "mainstay.service").exists())

    def start(self):
        """Runs the unit's command as its user, without waiting for it."""
        settings = dict(re.findall(r"^(\w+)=(.*)$", self.unit().read_text(), re.MULTILINE))
        assert (settings["Type"], settings["User"]) == ("notify", "mainstay")
        state = self.root / "var/lib" / settings["StateDirectory"]
        state.mkdir(mode=int(settings["StateDirectoryMode"], 8), exist_ok=True)
        os.chown(state, *map(int, self.user().split(":")))
        # Only systemd may raise the hard limit.
        files = min(int(settings["LimitNOFILE"]), resource.getrlimit(resource.RLIMIT_NOFILE)[1])
        environment = pathlib.Path(self.path(settings["EnvironmentFile"].removeprefix("-")))
        lines = environment.read_text().splitlines() if environment.exists() else []
        variables = {"NOTIFY_SOCKET": "/run/notify", "PATH": os.environ["PATH"]} | dict(line.split("=", 1) for line in lines)
        # Not by preexec_fn: that runs gRPC's fork handlers in the child, which can crash it.
        command = ["prlimit", f"--nofile={files}", *self.inside(*settings["ExecStart"].split(), user=self.user())]
        with open(self.folder / "log", "ab") as log:
            return subprocess.Popen(command, env=variables, stdout=log, stderr=log, umask=int(settings["UMask"], 8))

    def container(self, words):
        """Runs the image with the files and variables that it gets; all else that it may write to belongs to others."""
        options = list(zip(words, words[1:]))
        mounts = [value.split(":")[:2] for name, value in options if name == "-v"]
        # The image follows the last mount; a named volume starts as the image's directory, which the caller has prepared.
        image, *arguments = words[len(words) - words[::-1].index("-v") + 1 :]
        assert image == "mainstay" and all(outside in (inside, "mainstay") for outside, inside in mounts)
        dockerfile = (ROOT / "deploy/Dockerfile").read_text()
        (user,) = re.findall(r"^USER (.*)$", dockerfile, re.MULTILINE)
        command = arguments or json.loads(re.search(r"^CMD (.*)$", dockerfile, re.MULTILINE)[1])
        environment = dict(value.split("=", 1) for name, value in options if name == "-e")
        with open(self.folder / "log", "ab") as log:
            command = self.inside("/usr/local/bin/mainstay", *command, user=user)
            return subprocess.Popen(command, env=environment | {"PATH": os.environ["PATH"]}, stdout=log, stderr=log)

    def told(self, wanted):
        """Waits until the service manager is told this; gives the whole message."""

        def hear():
            ready, _, _ = select.select([self.manager], [], [], 0)
            assert ready or self.node.poll() is None, self.log()
            message = self.manager.recv(4096).decode() if ready else ""
            return message if wanted in message else None

        return until(f"{wanted} is said", hear, WAIT)

    def log(self):
        return (self.folder / "log").read_text()

    def ports(self):
        """The TCP ports on which something listens."""
        tables = pathlib.Path(f"/proc/{self.system.pid}/net").glob("tcp*")
        rows = [line.split() for table in tables for line in table.read_text().splitlines()[1:]]
        return {int(row[1].rpartition(":")[2], 16) for row in rows if row[3] == "0A"}

    def probe(self, path):
        """The status of a probe; 0 while nobody answers."""
        ask = "import sys, http.client as c; k = c.HTTPConnection('127.0.0.1', 9464, timeout=5); " \
              "k.request('GET', sys.argv[1]); print(k.getresponse().status)"  # fmt: skip
        asked = subprocess.run([*self.enter(), "python3", "-c", ask, path], capture_output=True, text=True)
        return int(asked.stdout or 0)
