"""An archive under test: the `mainstay backup` commands for a bucket or a directory, its objects and its follower."""

import base64
import contextlib
import http.client
import json
import os
import re
import shutil
import signal
import subprocess
import time
import zlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple

from support.cluster import Cluster, binary
from support.polling import until
from support.processes import Argument, ProcessGroup

WAIT = 120.0
MIB = 2**20
MILLISECOND = timedelta(milliseconds=1)
NAME_TIME = r"\d{8}T\d{6}\.\d{3}Z"
BASE = re.compile(rf"\w+/base/(\d{{20}})-({NAME_TIME})(\.standalone)?\.backup")
SEGMENT = re.compile(rf"\w+/log/(\d{{20}})-(\d{{20}})(?:-({NAME_TIME})-({NAME_TIME}))?\.segment")
LAST_TIME = re.compile(r"the last time that can be restored is (\S+Z)")
NO_TIME = "no earlier time can be restored"
CONFIRM = "/mainstay/v1/backups:confirm"
GZIP_MAGIC = b"\x1f\x8b\x08"


def now() -> datetime:
    return datetime.now(UTC)


def rfc3339(moment: datetime) -> str:
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def name_time(moment: datetime) -> str:
    return re.sub("[-:]", "", rfc3339(moment))


def sleep_until(moment: datetime) -> None:
    time.sleep(max(0.0, (moment - now()).total_seconds()))


def new_key(path: Path) -> Path:
    path.write_bytes(base64.b64encode(os.urandom(32)) + b"\n")
    path.chmod(0o600)
    return path


def connection(cluster: Cluster, token: str | None = None, endpoint: str | None = None) -> list[str]:
    """The flags for the API of the first node, as admin."""
    return ["--endpoint", endpoint or cluster.nodes[0]["api"], "--token", token or cluster.token, "--ca", cluster.ca]


def new_token(cluster: Cluster, role: str = "backup", *flags: str) -> Any:
    return json.loads(cluster.local("token", "create", "--role", role, "--json", *flags))


def add_log_entry(cluster: Cluster) -> None:
    """If the cluster can commit one now. A follower stores the marks of an idle log only once a minute."""
    for node in filter(cluster.is_ready, range(cluster.count)):
        with contextlib.suppress(OSError, http.client.HTTPException):
            cluster.apis[node].call("POST", CONFIRM, {}, seconds=5)
            return


def readable(content: bytes) -> bytes:
    """The bytes, and what gunzip makes of them from any offset."""
    found = [content]
    for magic in re.finditer(re.escape(GZIP_MAGIC), content):
        with contextlib.suppress(zlib.error):
            found.append(zlib.decompressobj(wbits=31).decompress(content[magic.start():]))
    return b"".join(found)


class Range(NamedTuple):
    """Both ends can be restored."""

    start: datetime
    end: datetime
    cluster_id: str
    has_data_groups: bool

    @classmethod
    def of_json(cls, body: Any) -> "Range":
        start, end = (datetime.fromisoformat(body[name]) for name in ("from", "until"))
        return cls(start, end, body["cluster_id"], body["standalone"])


class Base(NamedTuple):
    name: str
    position: int
    time: datetime


class Segment(NamedTuple):
    name: str
    first: int
    last: int
    # None without marks.
    start: datetime | None
    end: datetime | None


def bases_of(names: Sequence[str]) -> list[Base]:
    matches = filter(None, map(BASE.fullmatch, sorted(names)))
    return [Base(match[0], int(match[1]), datetime.fromisoformat(match[2])) for match in matches]


def segments_of(names: Sequence[str]) -> list[Segment]:
    def moment(text: str | None) -> datetime | None:
        return datetime.fromisoformat(text) if text else None

    matches = filter(None, map(SEGMENT.fullmatch, sorted(names)))
    return [Segment(match[0], int(match[1]), int(match[2]), moment(match[3]), moment(match[4])) for match in matches]


class Outcome(NamedTuple):
    """Of a command with `--json`."""

    command: str
    code: int
    output: str
    error: str

    def good(self) -> Any:
        assert self.code == 0, self
        return json.loads(self.output)

    def made_at(self) -> datetime:
        return datetime.fromisoformat(self.good()["made_at"])

    def failure(self) -> str:
        assert self.code > 0 and "panicked" not in self.error, self
        return self.error

    def last_time(self) -> datetime | None:
        """What a failure offers instead."""
        found = LAST_TIME.search(self.failure())
        assert found or NO_TIME in self.error, self
        return datetime.fromisoformat(found[1]) if found else None

    def warnings(self) -> list[str]:
        return [line for line in self.error.splitlines() if "warning:" in line]


@dataclass(frozen=True)
class Archive:
    """`variables` are the only AWS_* variables that its commands get."""

    location: str | Path
    keys: Sequence[Path] = ()
    variables: Mapping[str, str] = field(default_factory=dict)

    def with_keys(self, *keys: Path) -> "Archive":
        return replace(self, keys=keys)

    def with_variables(self, **variables: str) -> "Archive":
        return replace(self, variables={**self.variables, **variables})

    # --- Commands

    def command(self, name: str, *flags: Argument) -> list[str]:
        keys = [] if name == "list" else [word for key in self.keys for word in ("--key-file", key)]
        return [binary(), "backup", name, *map(str, [self.location, *keys, *flags])]

    def environment(self) -> dict[str, str]:
        """Without proxies either, so that no request leaves the machine."""
        kept = {name: value for name, value in os.environ.items() if not re.match(r"AWS_|.*_PROXY$", name.upper())}
        return {**kept, **self.variables}

    def run(self, name: str, *flags: Argument, at: datetime | None = None, is_json: bool = True) -> Outcome:
        command = self.command(name, *flags, *(["--at", rfc3339(at)] if at else []), *(["--json"] if is_json else []))
        done = subprocess.run(command, env=self.environment(), stdin=subprocess.DEVNULL, capture_output=True, text=True,
                              timeout=WAIT, check=False)
        return Outcome(" ".join(command), done.returncode, done.stdout, done.stderr)

    def verify(self, at: datetime | None = None) -> Outcome:
        return self.run("verify", at=at)

    def restore(self, data: Path, at: datetime | None = None, *flags: str) -> Outcome:
        return self.run("restore", "--data", data, *flags, at=at)

    def ranges(self) -> list[Range]:
        return list(map(Range.of_json, self.run("list").good()))

    @contextlib.contextmanager
    def follower(self, cluster: Cluster, log: Path, *flags: Argument, interval: str = "1s") -> Iterator["Follower"]:
        """Starts it without waiting."""
        with ProcessGroup(log) as processes:
            follower = Follower(self, cluster, processes, self.command("follow", "--interval", interval, *flags))
            follower.start()
            try:
                yield follower
            finally:
                # Shown with a failure.
                print(f"{log.name}:\n{follower.output()[-3_000:]}")
            assert "panicked" not in follower.output()

    # --- The objects in a directory

    def path(self, name: str) -> Path:
        return Path(self.location, name)

    def names(self) -> list[str]:
        paths = (Path(top, name) for top, _, names in os.walk(self.location) for name in names)
        return sorted(str(path.relative_to(self.location)) for path in paths)

    def bases(self) -> list[Base]:
        return bases_of(self.names())

    def segments(self) -> list[Segment]:
        return segments_of(self.names())

    def copy(self, directory: Path) -> "Archive":
        """Adds its objects to the directory."""
        return replace(self, location=shutil.copytree(self.location, directory, dirs_exist_ok=True))


def in_directory(path: Path, *keys: Path) -> Archive:
    path.mkdir()
    return Archive(path, keys)


class Follower:
    process: subprocess.Popen[bytes]

    def __init__(self, archive: Archive, cluster: Cluster, processes: ProcessGroup, command: Sequence[str]) -> None:
        self.archive, self.cluster, self.processes, self.command = archive, cluster, processes, command

    def start(self) -> None:
        self.process = self.processes.spawn(self.command, self.archive.environment())

    def stop(self) -> None:
        self.process.send_signal(signal.SIGTERM)
        assert self.process.wait(WAIT) == 0, self.output()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def output(self) -> str:
        return self.processes.output()

    def wait_logged(self, pattern: str, offset: int = 0) -> None:
        until(lambda: f"the follower logs {pattern!r}: {self.output()[offset:]}",
              lambda: re.search(pattern, self.output()[offset:], re.IGNORECASE), WAIT, 0.1)

    def wait_past(self, moment: datetime | None = None, archive: Archive | None = None) -> datetime:
        """Waits until a restore has everything up to the moment (default: now), and returns a time for `--at` that gives that.

        That takes the second mark behind the moment, since the first may have begun before it.
        """
        listed, passed = archive or self.archive, [moment or now()]

        def has_passed() -> bool:
            assert self.process.poll() is None, f"the follower exited with status {self.process.returncode}: {self.output()}"
            add_log_entry(self.cluster)
            # It fails while there is no object.
            outcome = listed.run("list")
            ranges = map(Range.of_json, outcome.good() if outcome.code == 0 else [])
            end = max((one.end for one in ranges if one.start < one.end), default=None)
            if end and end > passed[-1]:
                passed.append(end)
            return len(passed) > 2

        until(lambda: f"the archive passes {passed[0]}: {listed.run('list')}\n{self.output()[-3_000:]}", has_passed, WAIT, 0.2)
        return passed[-1]
