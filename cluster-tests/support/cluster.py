"""The cluster launcher: `mainstay dev` on loopback, its nodes' processes and its command line."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Self

from . import admin
from .api import CALL_SECONDS, Api
from .polling import until
from .ports import free_base
from .processes import STOP_SECONDS, Argument, ProcessGroup, has_ended, is_stopped

START_SECONDS = 90
READY_SECONDS = 60
LOCAL_SECONDS = 60
# Whether the suites run their long form.
LONG = os.environ.get("MAINSTAY_LONG") == "1"
LOAD_ALLOWANCE_SECONDS = 20
# A lease of 15 s instead of 3 s, so that a busy machine does not cause a failover.
LONG_TIMEOUTS = {} if LONG else {"MAINSTAY_TIMING_SCALE": "5"}


def time_limit(seconds: float) -> float:
    """A limit that holds on an idle machine. Only the long form asserts it; the short form allows for load."""
    return seconds if LONG else seconds + LOAD_ALLOWANCE_SECONDS


def binary() -> str:
    """The binary under test."""
    path = os.environ.get("MAINSTAY_BIN")
    if not path or not os.access(path, os.X_OK):
        raise RuntimeError("MAINSTAY_BIN must name the binary to be tested")
    return os.path.abspath(path)


class Cluster:
    """A `mainstay dev` cluster. `with Cluster() as cluster` starts it; without `with`, call `start` and `close`.

    `program` defaults to MAINSTAY_BIN, `environment` to that of this process at each start, and `port_base` to free
    ports. `data` defaults to a directory in `folder`, the temporary directory that `close` removes. If `data` already
    holds a cluster, that cluster starts, on the ports that it was created with. In the short form the nodes have
    `LONG_TIMEOUTS`, unless a test asks for `default_timing`: one of leases or failover, or of a restore, after which
    changes wait until the backup's nodes are declared down.
    """

    # Set by `wait_started`, from dev.json.
    dev: dict[str, Any]
    nodes: list[dict[str, Any]]
    ca: str
    token: str
    folder_id: str
    apis: list[Api]
    # The latest `mainstay dev`; set by `launch`.
    process: subprocess.Popen[bytes]

    def __init__(
        self,
        nodes: int = 3,
        *,
        data_groups: int = 0,
        program: Argument | None = None,
        data: Argument | None = None,
        port_base: int | None = None,
        environment: Mapping[str, str] | None = None,
        default_timing: bool = False,
    ) -> None:
        self.count, self.port_base, self.environment = nodes, port_base, environment
        self.data_groups, self.timeouts = data_groups, {} if default_timing else LONG_TIMEOUTS
        self.program = os.path.abspath(program) if program else binary()
        self.folder = Path(tempfile.mkdtemp(prefix="mainstay-"))
        self.data = Path(data).absolute() if data else self.folder / "dev"
        self.processes = ProcessGroup(self.folder / "output")

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # --- The whole cluster

    def start(self) -> None:
        """Starts all nodes and waits until they are ready."""
        self.launch()
        self.wait_started()

    def launch(self) -> None:
        """Starts all nodes without waiting."""
        command: list[Argument] = [self.program, "dev", "--data", self.data]
        if not (self.data / "secrets.json").exists():
            self.port_base = self.port_base or free_base(self.count)
            command += ["--nodes", str(self.count), "--port-base", str(self.port_base)]
            command += ["--data-groups", str(self.data_groups)] if self.data_groups else []
        (self.data / "dev.json").unlink(missing_ok=True)
        self.process = self.processes.spawn(command, self._node_environment())

    def wait_started(self, seconds: float = START_SECONDS) -> None:
        """Waits for dev.json and for /readyz of every node."""
        manifest = self.data / "dev.json"

        def is_started() -> bool:
            assert self.process.poll() is None, f"dev exited with status {self.process.returncode}"
            return manifest.exists() and all(map(admin.is_ready, json.loads(manifest.read_text())["nodes"]))

        self._wait("the cluster starts", is_started, seconds)
        self.dev = json.loads(manifest.read_text())
        self.nodes, self.ca, self.token = self.dev["nodes"], self.dev["ca_file"], self.dev["api_token"]
        self.folder_id = self.dev["folder_id"]
        self.apis = [Api(node["api"], self.token, self.ca) for node in self.nodes]

    def stop(self) -> int:
        """Stops everything with SIGTERM and keeps the data; returns the exit status of `dev`."""
        self.processes.stop()
        return self.process.returncode

    def kill(self) -> None:
        """Kills all nodes at once and keeps the data."""
        # The nodes first: they would begin to drain when `dev` exits.
        for node in self.nodes:
            with contextlib.suppress(ProcessLookupError):
                os.kill(node["pid"], signal.SIGKILL)
        self.process.kill()
        self.process.wait()
        # A dying process still holds the lock on its data directory.
        self._wait("the nodes exit", lambda: all(has_ended(node["pid"]) for node in self.nodes), START_SECONDS)

    def kill_and_start(self) -> None:
        self.kill()
        self.start()

    def close(self) -> None:
        """Ends every process and removes `folder`."""
        try:
            self.processes.close()
        finally:
            shutil.rmtree(self.folder, ignore_errors=True)

    # --- One node

    def signal(self, node: int, number: int) -> None:
        os.kill(self.nodes[node]["pid"], number)
        if number == signal.SIGSTOP:
            # On a busy machine the other threads run on until one of them has handled the signal.
            self._wait(f"n{node} stops", lambda: is_stopped(self.nodes[node]["pid"]), STOP_SECONDS)

    def end_node(self, node: int, number: int, seconds: float = STOP_SECONDS) -> None:
        """Sends a signal and waits until the node has exited."""
        self.signal(node, number)
        self._wait(f"n{node} exits on signal {number}", lambda: has_ended(self.nodes[node]["pid"]), seconds)

    def start_node(self, node: int) -> None:
        """Starts a node again without waiting."""
        # Not by `dev --node`, which ignores the settings in the environment.
        self.nodes[node]["pid"] = self.serve(self.data / f"n{node}" / "mainstay.toml").pid

    def restart(self, node: int, number: int) -> None:
        """Ends a node with a signal, starts it again and waits until it is ready."""
        self.end_node(node, number, START_SECONDS)
        self.start_node(node)
        self.wait_ready(node, START_SECONDS)

    def serve(self, config: Argument) -> subprocess.Popen[bytes]:
        """Starts a node that `dev` does not know, in the directory of its configuration file, without waiting."""
        path = Path(config).absolute()
        return self.processes.spawn([self.program, "serve", "--config", path.name], self._node_environment(), path.parent)

    def is_ready(self, node: int) -> bool:
        return admin.is_ready(self.nodes[node])

    def wait_ready(self, node: int, seconds: float = READY_SECONDS) -> None:
        self._wait(f"n{node} is ready", lambda: self.is_ready(node), seconds)

    # --- The command line

    def local(self, *arguments: Argument, seconds: float = LOCAL_SECONDS) -> str:
        """The output of a command that uses the local socket (`--data`) and must succeed."""
        command: list[Argument] = [self.program, *arguments, "--data", self.data]
        done = subprocess.run(
            command, check=False, stdin=subprocess.DEVNULL, capture_output=True, text=True, env=self.environment, timeout=seconds
        )
        assert done.returncode == 0, f"{arguments}: exit code {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout

    def status(self, seconds: float = LOCAL_SECONDS) -> Any:
        """The JSON of `cluster status`."""
        return json.loads(self.local("cluster", "status", "--json", seconds=seconds))

    def leader(self, seconds: float = LOCAL_SECONDS) -> int | None:
        """The index of the leader, if there is one."""
        name = self.status(seconds)["leader"]
        return next((index for index, node in enumerate(self.nodes) if node["name"] == name), None)

    def wait_leader(self) -> int:
        """The index of the leader, once there is one."""
        return until("there is a leader", lambda: [one for one in [self.leader()] if one is not None], READY_SECONDS)[0]

    def spawn(self, *arguments: Argument, node: int = 0) -> subprocess.Popen[str]:
        """Starts a command that calls the API of one node as admin. Its output goes to pipes."""
        login = ["--endpoint", self.nodes[node]["api"], "--token", self.token, "--ca", self.ca]
        return self.processes.pipe([self.program, *arguments, *login], self.environment)

    def run(self, *arguments: Argument, node: int = 0, seconds: float = CALL_SECONDS) -> tuple[int, str, str]:
        """Exit code, standard output and standard error of such a command; the code is -1 after a timeout."""
        process = self.spawn(*arguments, node=node)
        try:
            out, err = process.communicate(timeout=seconds)
        except subprocess.TimeoutExpired:
            process.kill()
            out, err = process.communicate()
            return -1, out, f"{err}\nkilled after {seconds} s"
        return process.returncode, out, err

    def iot(self, *arguments: Argument, node: int = 0) -> Any:
        """The JSON of a `mainstay iot` command that must succeed."""
        code, out, err = self.run("iot", *arguments, "--format", "json", node=node)
        assert code == 0, f"iot {arguments}: exit code {code}: {err}"
        return json.loads(out) if out.strip() else None

    # --- The nodes' log, until `close`

    def output(self) -> str:
        return self.processes.output()

    def tail(self) -> str:
        return self.output()[-3_000:]

    def panics(self) -> list[str]:
        return [line.strip() for line in self.output().splitlines() if "panicked" in line]

    def _node_environment(self) -> dict[str, str]:
        return {**self.timeouts, **(os.environ if self.environment is None else self.environment)}

    def _wait(self, what: str, condition: Callable[[], bool], seconds: float) -> None:
        try:
            until(what, condition, seconds)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.tail()}") from None
