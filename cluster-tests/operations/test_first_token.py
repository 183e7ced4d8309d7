"""The file `first-admin-token` exists exactly when its token is valid, wherever the node crashes."""

import ctypes
import fcntl
import os
import signal
import subprocess

import pytest

from support.api import Api
from support.cluster import READY_SECONDS, Cluster
from support.polling import until
from support.processes import is_stopped

IN_MOVED_TO, IN_CREATE = 0x80, 0x100


class Node:
    """`mainstay serve` with the configuration of a `dev` node, but an empty data directory, so without a token."""

    def __init__(self, cluster):
        self.cluster, self.data = cluster, cluster.folder / "data"
        self.file, self.pending = self.data / "first-admin-token", self.data / ".first-admin-token.pending"

    def start(self):
        self.cluster.environment = os.environ | {"MAINSTAY_NODE_DATA": str(self.data)}
        self.cluster.start_node(0)

    def kill(self):
        self.cluster.end_node(0, signal.SIGKILL)

    def start_and_kill_at(self, *files):
        """Kills the node as soon as one of the files exists. The kernel stops it at each new name in its data directory."""
        self.data.mkdir(mode=0o700)
        libc = ctypes.CDLL(None)
        with open(libc.inotify_init1(os.O_CLOEXEC), "rb") as events:
            assert libc.inotify_add_watch(events.fileno(), bytes(self.data), IN_CREATE | IN_MOVED_TO) >= 0
            self.start()
            pid = self.cluster.nodes[0]["pid"]
            fcntl.fcntl(events, fcntl.F_SETFL, os.O_ASYNC)
            fcntl.fcntl(events, fcntl.F_SETSIG, signal.SIGSTOP)
            fcntl.fcntl(events, fcntl.F_SETOWN, pid)

            def has_appeared():
                was_stopped, exists = is_stopped(pid), any(file.exists() for file in files)
                if was_stopped and not exists:
                    os.kill(pid, signal.SIGCONT)
                return exists

            until("the node writes its token", has_appeared, READY_SECONDS)
            self.kill()

    def token(self):
        until("the token file exists", self.file.exists, READY_SECONDS, 0.001)
        return self.file.read_text().strip()

    def status_with(self, token):
        api = Api(self.cluster.nodes[0]["api"], token, self.cluster.ca)
        return api.call("GET", "/iot-devices/v1/registries", query={"folderId": self.cluster.folder_id})[0]


@pytest.fixture
def node():
    with Cluster(1) as cluster:
        cluster.stop()
        yield Node(cluster)
        assert not cluster.panics()


def test_the_token_is_committed_when_its_file_appears(node):
    node.start_and_kill_at(node.file)
    secret = node.file.read_text().strip()
    # Without the file, the node cannot add the token now.
    node.file.unlink()
    node.start()
    node.cluster.wait_ready(0)
    assert node.status_with(secret) == 200


def test_a_crash_before_the_commit_loses_nothing(node):
    node.start_and_kill_at(node.pending, node.file)
    node.start()
    # If the kill came late, the file exists before the node listens again.
    node.cluster.wait_ready(0)
    secret = node.token()
    assert node.status_with(secret) == 200
    assert node.file.stat().st_mode & 0o777 == 0o600 and not node.pending.exists()
    assert secret not in node.cluster.output()


def test_a_crash_after_the_commit_only_delays_the_file(node):
    node.start()
    secret = node.token()
    node.kill()
    node.file.rename(node.pending)
    node.start()
    assert node.token() == secret and node.status_with(secret) == 200


def test_a_pending_secret_is_discarded_if_the_cluster_has_got_another_token(node):
    node.start()
    other = node.token()
    node.kill()
    node.file.unlink()
    node.pending.write_text("mainstay_never-committed\n")
    node.start()
    until("the pending file is removed", lambda: not node.pending.exists(), READY_SECONDS)
    assert not node.file.exists()
    assert (node.status_with("mainstay_never-committed"), node.status_with(other)) == (401, 200)


def test_a_restart_replaces_the_last_token_and_does_not_revive_its_revoked_secret(node):
    node.start()
    revoked = node.token()
    api = Api(node.cluster.nodes[0]["api"], revoked, node.cluster.ca)
    [token] = api.get("/mainstay/v1/tokens")["tokens"]
    subprocess.run([node.cluster.program, "token", "revoke", token["id"], "--data", node.data], check=True, timeout=60)
    node.kill()
    node.start()
    until("the file has a new secret", lambda: node.token() != revoked, READY_SECONDS)
    assert (node.status_with(revoked), node.status_with(node.token())) == (401, 200)
