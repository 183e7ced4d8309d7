"""Gives servers one core and their clients another, or a part of a core."""

import contextlib
import os
from collections.abc import Iterable, Iterator
from pathlib import Path

SERVER_CORE, DEVICE_CORE = min(os.sched_getaffinity(0)), max(os.sched_getaffinity(0))
# As in Kubernetes.
PERIOD_US = 100_000
CGROUPS = Path("/sys/fs/cgroup")


class NoQuota(Exception):
    """This user cannot create a control group with a CPU quota."""


def pin(pid: int, core: int) -> None:
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(ProcessLookupError):
            os.sched_setaffinity(int(task.name), {core})


@contextlib.contextmanager
def server_core() -> Iterator[None]:
    """Processes that this thread starts meanwhile run on the servers' core."""
    before = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {SERVER_CORE})
    try:
        yield
    finally:
        os.sched_setaffinity(0, before)


@contextlib.contextmanager
def quota(pids: Iterable[int], cores: float) -> Iterator[None]:
    """Limits each process to so many cores, in a control group of its own."""
    with contextlib.ExitStack() as stack:
        for pid in pids:
            own, file, value = _cpu_group(pid, round(cores * PERIOD_US))
            # In cgroup v2, a group with processes cannot pass controllers on, so the new one is its sibling.
            parent = own.parent if file == "cpu.max" and own != CGROUPS else own
            group = parent / f"mainstay-test-{pid}"
            try:
                group.mkdir()
                stack.callback(group.rmdir)
                (group / file).write_text(value)
                (group / "cgroup.procs").write_text(str(pid))
            except OSError as error:
                raise NoQuota(f"cannot set a CPU quota: {error}") from None
            stack.callback(_move_all, group, own)
        yield


def _cpu_group(pid: int, quota_us: int) -> tuple[Path, str, str]:
    """The group of the process, and the file and text that set a quota."""
    groups = dict(line.split(":", 2)[1:] for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines())
    for controllers, path in groups.items():
        if "cpu" in controllers.split(","):
            return CGROUPS / controllers / path.lstrip("/"), "cpu.cfs_quota_us", str(quota_us)
    return CGROUPS / groups.get("", "").lstrip("/"), "cpu.max", f"{quota_us} {PERIOD_US}"


def _move_all(source: Path, target: Path) -> None:
    for pid in (source / "cgroup.procs").read_text().split():
        with contextlib.suppress(ProcessLookupError):
            (target / "cgroup.procs").write_text(pid)
