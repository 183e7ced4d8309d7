"""What the benchmark needs of the machine: open-file limits, builds, CPU use from /proc.

Used by `brokers` and by `run`. It starts nothing that outlives a call.
"""
import contextlib
import os
import resource
import shutil
import subprocess
import sys
import time
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or REPOSITORY / "target").resolve()
MQLOAD = REPOSITORY / "cluster-tests/bench/mqload"
# Above what a broker and the generator need for 9,000 clients each.
OPEN_FILES = 100_000
TICK = os.sysconf("SC_CLK_TCK")


class Failed(Exception):
    """Something could not be built, started or measured; the text is for a person."""


def say(text):
    """A line about the progress; the figures alone go to standard output."""
    print(text, file=sys.stderr, flush=True)


def raise_open_files():
    """Raises the open-file limit as far as it goes, for all that is started later; returns it."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for limit in ((OPEN_FILES, max(hard, OPEN_FILES)), (hard, hard)):
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, limit)
            break
        except (ValueError, OSError):
            continue
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]


def cargo(*arguments):
    say("building: cargo " + " ".join(arguments))
    if subprocess.run(["cargo", *arguments], stdout=sys.stderr).returncode:
        raise Failed("cargo " + " ".join(arguments) + " failed")


def build_generator():
    """Builds mqload and mqrelay; returns their directory."""
    target = TARGET / "bench"
    cargo("build", "--release", "--locked", "--quiet", "--manifest-path", str(MQLOAD / "Cargo.toml"),
          "--target-dir", str(target))
    return target / "release"


def build(folder, needs_fleet):
    """Builds the generator and the broker; returns the paths of copies in `folder`.

    Copies, so that another build does not change what is measured in the middle of a run. The broker is linked
    statically, as `cluster-tests/run` does. MAINSTAY_BIN, MQLOAD (with mqrelay beside it) and FLEET_BIN name programs
    that were built already.
    """
    generator = Path(os.environ["MQLOAD"]).parent if os.environ.get("MQLOAD") else build_generator()
    broker = os.environ.get("MAINSTAY_BIN")
    if not broker:
        cargo("rustc", "--release", "--quiet", "--manifest-path", str(REPOSITORY / "Cargo.toml"), "--target-dir",
              str(TARGET), "-p", "mainstay", "--bin", "mainstay", "--", "-C", "target-feature=+crt-static")
        broker = TARGET / "release/mainstay"
    found = {"mqload": generator / "mqload", "mqrelay": generator / "mqrelay", "mainstay": broker}
    if needs_fleet and os.environ.get("FLEET_BIN"):
        found["fleet"] = os.environ["FLEET_BIN"]
    elif needs_fleet:
        cargo("build", "--release", "--quiet", "--manifest-path", str(REPOSITORY / "Cargo.toml"), "--target-dir",
              str(TARGET), "-p", "cluster-tests", "--bin", "fleet")
        found["fleet"] = TARGET / "release/fleet"
    return {name: shutil.copy2(path, Path(folder) / name) for name, path in found.items()}


def cpu_seconds(pids):
    """CPU time of the processes, to the nanosecond; one that is gone counts nothing."""
    total = 0
    for pid in pids:
        with contextlib.suppress(OSError):
            # The clock ID that clock_getcpuclockid(3) returns on Linux.
            total += time.clock_gettime(~pid << 3 | 2)
    return total


def descendants(pid):
    """The process IDs of all children, and of theirs."""
    children = [int(child) for file in Path(f"/proc/{pid}/task").glob("*/children") for child in file.read_text().split()]
    return children + [below for child in children for below in descendants(child)]


def idle_seconds():
    """How long processors have been idle, all together."""
    fields = Path("/proc/stat").read_text().splitlines()[0].split()
    return (int(fields[4]) + int(fields[5])) / TICK


def disk_bytes(directory):
    """Bytes written to the block device of a directory, by all programs; None if it has none.

    `write_bytes` of /proc/PID/io counts whole folios of up to a megabyte, however little of them reaches the disk.
    """
    device = os.stat(directory).st_dev
    counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    return int(counters.read_text().split()[6]) * 512 if counters.exists() else None


def settle(pids, quiet=0.5, limit=60.0):
    """Waits until the processes are about as quiet as idle nodes for `quiet` seconds, at most `limit` seconds."""
    cores = max(0.08, 0.06 * len(pids))
    end = time.monotonic() + limit
    before, since = cpu_seconds(pids), time.monotonic()
    while since < end:
        time.sleep(quiet)
        now, moment = cpu_seconds(pids), time.monotonic()
        if (now - before) / (moment - since) < cores:
            return True
        before, since = now, moment
    return False
