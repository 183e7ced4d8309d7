"""The commands of node/docs/kubernetes-recovery.md, on pods that lost most of their volumes for good.

A shell runs them as they stand there. `helm` and `kubectl` are programs that ask this process, which does to the processes of
pods.py what they would do to pods.
"""

import contextlib
import json
import os
import pathlib
import re
import shutil
import socketserver
import ssl
import subprocess
import sys
import textwrap
from collections.abc import Iterator

import paho.mqtt.client as paho
import pytest

from containers import READY_SECONDS, Containers, Server, binary
from pods import StatefulSet, secrets_of
from support.polling import until
from test_chart import CHART, KUBERNETES, ROOT, check_strictly, kind, one, parse, pods_of, render
from test_scaling import PASSWORD, broker, members, run, status
from traffic import Service

needs_binary = pytest.mark.skipif(not binary(), reason="MAINSTAY_BIN is not set: there is nothing to start")
PAGE = ROOT / "node" / "docs" / "kubernetes-recovery.md"
# What `helm` and `kubectl` are on the path of the shell.
COMMAND = """#!{python}
import json, pathlib, socket, sys
typed = sys.stdin.read() if "attach" in sys.argv else ""
with socket.create_connection(("127.0.0.1", {port})) as asked:
    asked.sendall(json.dumps([[pathlib.Path(sys.argv[0]).name, *sys.argv[1:]], typed]).encode() + b"\\n")
    status, text = json.loads(asked.makefile().read())
print(text, end="", file=sys.stderr if status else sys.stdout)
sys.exit(status)
"""


def steps(replaced: dict[str, str]) -> list[str]:
    """The shell commands of the page, block by block, with other numbers of pods."""
    text = PAGE.read_text()
    for old, new in replaced.items():
        assert old in text
        text = text.replace(old, new)
    return [textwrap.dedent(block) for block in re.findall(r"^ *```sh\n(.*?)^ *```", text, re.M | re.S)]


class Refused(Exception):
    """What Kubernetes does not do, with its reason."""


class Kubernetes:
    """A context manager: it answers `helm` and `kubectl` for one release."""

    def __init__(self, pods: StatefulSet, values: dict):
        self.pods, self.values = pods, values
        self.specs: dict[str, dict] = {}
        # Of the pods beside the nodes. Those that wait for a volume have no process.
        self.recovering: dict[str, subprocess.Popen] = {}
        # Claims whose disks are gone, those that stay until no pod has them, and those whose volumes outlive them.
        self.lost: set[str] = set()
        self.ending: set[str] = set()
        self.retained: set[str] = set()
        # Commands that this class does not know, and what must never be asked for.
        self.faults: list[str] = []
        kubernetes = self

        class Asked(socketserver.StreamRequestHandler):
            def handle(handler) -> None:
                words, typed = json.loads(handler.rfile.readline())
                try:
                    answer = 0, kubernetes.answer(words, typed)
                except Refused as error:
                    answer = 1, f"Error from server: {error}\n"
                except BaseException as error:  # The shell would hide it.
                    kubernetes.faults.append(f"{words}: {error!r}")
                    answer = 2, f"{error!r}\n"
                handler.wfile.write(json.dumps(answer).encode())

        self._server = Server(Asked)
        self._programs = pods.containers.folder / "programs"
        self._programs.mkdir()
        for name in ["helm", "kubectl"]:
            program = self._programs / name
            program.write_text(COMMAND.format(python=sys.executable, port=self._server.server_address[1]))
            program.chmod(0o755)

    def shell(self, script: str, typed: str = "") -> str:
        """Runs commands as they would be pasted, and types a line; gives all that is printed."""
        environment = {"PATH": f"{self._programs}:{os.environ['PATH']}"}
        command = ["bash", "-c", script]
        done = subprocess.run(command, input=typed, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=120)
        print(script, done.stdout, sep="\n")
        assert not self.faults, self.faults
        return done.stdout

    def answer(self, words: list[str], typed: str) -> str:
        match words:
            case ["helm", "upgrade", "mainstay", "./helm/mainstay", "--reuse-values", "--set", setting]:
                self._upgrade(setting)
            case ["kubectl", "get", "pods"]:
                return "\n".join([*map(self.pods.pod, self.pods.processes), *self.specs, ""])
            case ["kubectl", "logs", pod]:
                return self._logs(pod)
            case ["kubectl", "attach", "-iq", pod]:
                return self._attach(pod, typed)
            case ["kubectl", "delete", "pod", "-l", "app.kubernetes.io/name=mainstay-recovery"]:
                self._delete(list(self.specs))
            case ["kubectl", "delete", "pod", pod]:
                self.pods.end([number(pod)])
                self._end_claims()
                self.pods.scale(self.values["replicaCount"])
            case ["kubectl", "get", "pvc", claim, "-o", "jsonpath={.spec.volumeName}"]:
                return f"volume-of-{claim}"
            case ["kubectl", "patch", "pv", volume, "-p", patch]:
                assert json.loads(patch) == {"spec": {"persistentVolumeReclaimPolicy": "Retain"}}
                claim = volume.removeprefix("volume-of-")
                if claim in self.lost:
                    raise Refused(f'persistentvolumes "{volume}" not found')
                self.retained.add(claim)
            case ["kubectl", "delete", "pvc", *claims, "--wait=false"]:
                is_spare = set(claims) <= self.retained | self.lost or len(self.pods.processes) == self.values["replicaCount"]
                assert is_spare, "volumes that are left would be deleted with their claims"
                self.ending |= set(claims)
            case ["kubectl", "rollout", "status", "statefulset/mainstay"]:
                assert not self.lost, f"pods wait for the volumes of {self.lost}"
                self.pods.wait_ready()
            case ["kubectl", "exec", pod, "--", "/mainstay", *words]:
                data = self.pods.data(number(pod))
                return run(*[data if word == "/var/lib/mainstay" else word for word in words])
            case _:
                raise NotImplementedError
        return ""

    def _upgrade(self, setting: str) -> None:
        key, value = setting.split("=")
        assert key == "recovery.enabled"
        objects = parse(render(self.values | {"recovery": {"enabled": json.loads(value)}}))
        specs = {pod["metadata"]["name"]: pod["spec"] for pod in recovery_pods(objects)}
        self._delete([name for name in self.specs if name not in specs])
        self.pods.scale(one(objects, "StatefulSet")["spec"]["replicas"])
        self.specs = specs
        for name, spec in specs.items():
            if claim_of(spec) not in self.lost:
                self.recovering[name] = self.pods.run(name, spec)

    def _logs(self, pod: str) -> str:
        if pod not in self.recovering:
            raise Refused(f"pod {pod} does not have a host assigned")
        process, file = self.recovering[pod], self.pods.containers.folder / f"{pod}.log"
        until(lambda: f"{pod} waits for the ID: {file.read_text()}", lambda: process.poll() is not None or "type the ID" in file.read_text(), READY_SECONDS)
        return file.read_text()

    def _attach(self, pod: str, typed: str) -> str:
        before = len(self._logs(pod))
        process = self.recovering[pod]
        process.communicate(typed.encode(), timeout=60)
        said = self._logs(pod)[before:]
        if process.returncode and self.specs[pod]["restartPolicy"] == "OnFailure":
            # `kubectl logs` has the newest container alone.
            (self.pods.containers.folder / f"{pod}.log").unlink()
            self.recovering[pod] = self.pods.run(pod, self.specs[pod])
        return said

    def _delete(self, pods: list[str]) -> None:
        for pod in pods:
            del self.specs[pod]
            if process := self.recovering.pop(pod, None):
                process.kill()
                process.communicate()
        self._end_claims()

    def _end_claims(self) -> None:
        nodes = {f"data-{self.pods.pod(ordinal)}" for ordinal in self.pods.processes}
        for claim in self.ending - nodes - set(map(claim_of, self.specs.values())):
            self.ending.remove(claim)
            self.lost.discard(claim)
            shutil.rmtree(self.pods.data(number(claim)), ignore_errors=True)

    def lose(self, ordinal: int, with_volume: bool) -> None:
        """A machine is gone. If it had the disk, the claim stays and leads to nothing."""
        process = self.pods.processes.pop(ordinal)
        process.kill()
        process.wait()
        if with_volume:
            self.lost.add(f"data-{self.pods.pod(ordinal)}")
            shutil.rmtree(self.pods.data(ordinal))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._server.end()
        self._delete(list(self.specs))


def number(name: str) -> int:
    """The ordinal at the end of a name."""
    return int(name.rpartition("-")[2])


def recovery_pods(objects: list[dict]) -> list[dict]:
    return [pod for pod in kind(objects, "Pod") if "helm.sh/hook" not in pod["metadata"].get("annotations", {})]


def claim_of(spec: dict) -> str:
    (claim,) = [volume["persistentVolumeClaim"]["claimName"] for volume in spec["volumes"] if "persistentVolumeClaim" in volume]
    return claim


class Keeper:
    """The client of a persistent session."""

    def __init__(self, port: int, user: str, ca: pathlib.Path):
        self.arrived: list[bytes] = []
        self.is_subscribed = False
        self.client = paho.Client(paho.CallbackAPIVersion.VERSION2, client_id="keeps", clean_session=False)
        self.client.username_pw_set(user, PASSWORD)
        self.client.tls_set(str(ca), tls_version=ssl.PROTOCOL_TLS_CLIENT)
        self.client.on_message = lambda _, __, message: self.arrived.append(message.payload)
        self.client.on_subscribe = lambda *_: setattr(self, "is_subscribed", True)
        self.client.connect("localhost", port)
        self.client.loop_start()
        until("the client is connected", self.client.is_connected, READY_SECONDS)

    def end(self) -> None:
        self.client.disconnect()
        self.client.loop_stop()


def leave_a_message(port: int, user: str, ca: pathlib.Path) -> None:
    """Queues one for a persistent session whose client is away."""
    keeper = Keeper(port, user, ca)
    keeper.client.subscribe("orders", 1)
    until("the session has its subscription", lambda: keeper.is_subscribed, READY_SECONDS)
    keeper.end()
    publisher = paho.Client(paho.CallbackAPIVersion.VERSION2, client_id="publishes")
    publisher.username_pw_set(user, PASSWORD)
    publisher.tls_set(str(ca), tls_version=ssl.PROTOCOL_TLS_CLIENT)
    publisher.connect("localhost", port)
    publisher.loop_start()
    publisher.publish("orders", b"before the loss", qos=1).wait_for_publish(30)
    publisher.disconnect()
    publisher.loop_stop()


@contextlib.contextmanager
def release(count: int) -> Iterator[tuple[StatefulSet, Kubernetes, pathlib.Path]]:
    """Pods that are ready and all vote, with what answers for them, and the clients' CA."""
    values = {"replicaCount": count, "config": {"cluster": {"max_voters": count}}}
    with Containers() as containers:
        secrets = secrets_of((CHART / "README.md").read_text(), containers.folder)
        with StatefulSet(containers, parse(render(values)), secrets) as pods, Kubernetes(pods, values) as kubernetes:
            pods.scale(count)
            pods.wait_ready()
            wait_for_members(pods, count)
            yield pods, kubernetes, containers.folder / "certs" / "server" / "ca.crt"


def wait_for_members(pods: StatefulSet, count: int) -> None:
    names = [pods.pod(ordinal) for ordinal in range(count)]
    until(lambda: f"{count} nodes vote: {status(pods)}", lambda: members(pods) == (names, names), READY_SECONDS)


def lag(pods: StatefulSet, ordinal: int) -> int:
    (found,) = [member["lag"] for member in status(pods)["members"] if member["name"] == pods.pod(ordinal)]
    return found


# Pods whose disks are lost, those that stopped earlier and have their disks, and what the page says for other numbers of pods.
LOSSES = {
    "three": ([0, 1], [], {}),
    "five": ([0, 1, 3], [4], {"0 1 2;": "0 1 2 3 4;", "0 1;": "0 1 3 4;", "{0,1}": "{0,1,3,4}"}),
}


@needs_binary
@pytest.mark.parametrize("lost, behind, replaced", LOSSES.values(), ids=LOSSES)
def test_the_commands_of_the_page_recover_a_cluster_from_one_volume(lost, behind, replaced):
    stop, compare, recover, keep, drop, start, renew = steps(replaced)
    count = len(lost) + len(behind) + 1
    with release(count) as (pods, kubernetes, ca):
        service = Service(pods)
        service.wait_ready()
        user = broker(pods, ca)
        for ordinal in behind:
            kubernetes.lose(ordinal, with_volume=False)
        leave_a_message(service.port, user, ca)
        # A majority may have it without the pod that will be left.
        until(lambda: f"mainstay-2 has all: {status(pods)}", lambda: lag(pods, 2) == 0, READY_SECONDS)
        former = status(pods)["cluster_id"]
        for ordinal in lost:
            kubernetes.lose(ordinal, with_volume=True)

        kubernetes.shell(stop)
        found = kubernetes.shell(compare)
        entries = re.findall(r"^cluster (\w+), as (\S+) has it\nlast entry: term (\d+), index (\d+)$", found, re.M)
        assert {name for _, name, *_ in entries} == {"mainstay-2", *map(pods.pod, behind)}, found
        cluster, name, *_ = max(entries, key=lambda entry: (int(entry[2]), int(entry[3])))
        assert (cluster, name) == (former, "mainstay-2")
        assert "that is not the ID" in kubernetes.shell(recover, "yes\n")
        said = kubernetes.shell(recover, f"{cluster}\n")
        assert "recovered: " in said and "systemctl" not in said
        (step,) = re.findall(r'step (\d) of "Recover in Kubernetes"', said)
        assert f"\n{step}. Keep the volumes of all other pods" in PAGE.read_text()
        for step in [keep, drop, start]:
            kubernetes.shell(step)
        wait_for_members(pods, count)
        assert status(pods)["cluster_id"] != former
        assert list(pods.data(2).glob("before-recover-*"))
        kubernetes.shell(renew)
        pods.wait_ready()
        wait_for_members(pods, count)
        assert not list(pods.data(2).glob("before-recover-*"))

        keeper = Keeper(service.port, user, ca)
        until(lambda: f"the message is there: {keeper.arrived}", lambda: keeper.arrived == [b"before the loss"], READY_SECONDS)
        keeper.end()
        service.end()


@needs_binary
def test_a_cluster_whose_volumes_are_all_there_goes_on_as_before():
    """The page says so of a majority, and goes on with the start of all nodes."""
    stop, compare, *_, start, _ = steps({})
    with release(3) as (pods, kubernetes, _):
        former = status(pods)["cluster_id"]
        kubernetes.shell(stop)
        assert kubernetes.shell(compare).count("last entry: term ") == 3
        kubernetes.shell(start)
        assert status(pods)["cluster_id"] == former


VALUES = {
    "podLabels": {"app.kubernetes.io/name": "mainstay", "team": "a"}, "extraEnv": [{"name": "MAINSTAY_LOG_LEVEL", "value": "debug"}],
    "tolerations": [{"operator": "Exists"}], "networkPolicy": {"enabled": True}, "replicaCount": 5, "backup": {"enabled": True},
}  # fmt: skip


@pytest.mark.parametrize("values", [{}, VALUES], ids=["default", "many"])
def test_each_volume_has_a_pod_that_is_like_its_node(values):
    objects = parse(render(values | {"recovery": {"enabled": True}}))
    for version in KUBERNETES:
        check_strictly(objects, version)
    stateful = one(objects, "StatefulSet")["spec"]
    node, pods = stateful["template"]["spec"], recovery_pods(objects)
    assert stateful["replicas"] == 0
    assert [claim_of(pod["spec"]) for pod in pods] == [f"data-mainstay-{n}" for n in range(values.get("replicaCount", 3))]
    selector = stateful["selector"]["matchLabels"].items()
    for ordinal, pod in enumerate(pods):
        assert not selector <= pod["metadata"]["labels"].items()
        spec = pod["spec"]
        for same in ["securityContext", "affinity", "tolerations"]:
            assert spec.get(same) == node.get(same)
        assert spec["volumes"][:-1] == node["volumes"]
        (container,), (usual,) = spec["containers"], node["containers"]
        assert {key: container[key] for key in ["image", "volumeMounts", "securityContext"]}.items() <= usual.items()
        assert container["env"] == [{"name": "MAINSTAY_NODE_NAME", "value": f"mainstay-{ordinal}"}, *usual["env"][1:]]
    for policy in kind(objects, "NetworkPolicy"):
        (peers,) = [rule["from"] for rule in policy["spec"]["ingress"] if rule["ports"] == [{"port": "peer"}]]
        assert any(peer["podSelector"]["matchLabels"].items() <= pods[0]["metadata"]["labels"].items() for peer in peers)
    assert len(pods_of(parse(render(values)))) == len(pods_of(objects)) - len(pods)
