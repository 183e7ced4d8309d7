"""What operators do with the chart. Their commands come from the manual; those written here inject faults or check results."""

import contextlib
import json
import os
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from ledger import INTERRUPTED
from release import PASSWORD, ROOT, Release, blocks, replaced
from support import packets
from support.polling import until
from support.ports import free_port
from webhook import Webhook

README = ROOT / "helm/mainstay/README.md"
INSTALLATION = ROOT / "node/docs/install/kubernetes.md"
OPERATIONS = ROOT / "node/docs/operate/kubernetes-operations.md"
DATA_GROUPS = ROOT / "node/docs/operate/data-groups.md"
RELEASES = {
    "0.6.0": "b2c3de269f30b7cf2085f3f31a97679c52947b76",
    "0.5.0": "a963380a547d9977a81ef8e62d58b12ca2088121",
    "0.4.0": "37d55378ac672268587278d37774952a101ca10c",
    "0.3.0": "9439034065729dd696370be97611e74b23122424",
    "0.2.0": "33f51d88db6f6696e0c8a4df8e4492b457a28d01",
}
LATEST = "0.6.0"
# Small requests let the pods of all scenarios fit one machine.
REGISTRY = "=localhost --set resources.requests.cpu=20m,resources.requests.memory=64Mi"
HELM_UPGRADE = "helm upgrade mainstay ./helm/mainstay --reuse-values"


def install_chart(release: Release, replicas: int = 3, readme: Path = README, *, shared: bool = False) -> None:
    (commands,) = blocks(readme, "Install")
    assert len(commands.replace("\\\n", "").splitlines()) == 3
    count = "" if replicas == 3 else f",replicaCount={replicas}"
    with release.step(f"install {replicas} in three commands, up to the first message"):
        output = release.run(replaced(commands, "=REGISTRY", REGISTRY + count))
        assert "message: arrived" in output
    # The notes have commands to paste, and those must work as well.
    (save_ca,) = re.findall(r"^ +(kubectl .* > ca\.crt)$", output, re.M)
    (check,) = re.findall(r"^ +(kubectl .* iot mqtt check .*)$", output, re.M)
    assert "message: arrived" in release.run(check)
    release.start_ledger(release.run(f"{save_ca}; cat ca.crt; rm ca.crt"), shared=shared)


def wait_for_members(release: Release, count: int) -> None:
    def is_complete() -> bool:
        members = release.status()["members"]
        voters = [member for member in members if member["role"] != "learner"]
        names = sorted(member["name"] for member in members)
        return names == [f"mainstay-{ordinal}" for ordinal in range(count)] and len(voters) == min(count, 3)

    release.wait(f"the cluster has {count} members", is_complete)


def pods(release: Release) -> dict[str, str]:
    """The UID of each node's pod, by name."""
    found = release.get("pods -l app.kubernetes.io/name=mainstay")["items"]
    return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in found}


def scaling_commands(count: int) -> list[str]:
    """By Helm, by kubectl, and the wait."""
    return [re.sub(r"=5\b", f"={count}", block) for block in blocks(INSTALLATION, "Scaling")]


def scale_to(release: Release, count: int, tool: str) -> None:
    by_helm, by_kubectl, wait = scaling_commands(count)
    with release.step(f"scale to {count} with {tool}"):
        release.run({"helm": by_helm, "kubectl": by_kubectl}[tool] + wait)
        assert len(pods(release)) == count
        wait_for_members(release, count)


def advice(release: Release, ordinal: int) -> str:
    return release.attempt(f"kubectl exec mainstay-{ordinal} -- /mainstay cluster status --data /var/lib/mainstay")


def certificates(release: Release) -> dict[str, str]:
    return {name: release.secret(name, "tls.crt") for name in ["mainstay-tls", "mainstay-peer-tls"]}


def install(release: Release) -> None:
    install_chart(release)
    with release.step("the first device, with Mosquitto's clients"):
        create, forward, subscribe, publish = blocks(README, "The first device")
        port = free_port()
        ids = release.run(f"{create}declare -p REGISTRY_ID DEVICE_ID")
        with release.background(replaced(forward, " 8883", f" {port}:8883") + "wait") as forwarder:
            assert forwarder.stdout and "Forwarding" in forwarder.stdout.readline()
            # Its debug output shows the SUBACK. Publishing is not repeated, since a disconnect can stop the port forward.
            verbose = replaced(subscribe, "mosquitto_sub", "timeout 60 stdbuf -oL mosquitto_sub -d")
            with release.background(ids + replaced(verbose, "8883", str(port)) + "wait") as subscriber:
                assert subscriber.stdout and any(line.startswith("Subscribed") for line in subscriber.stdout)
                release.run(ids + replaced(publish, "8883", str(port)))
                assert "hello\n" in subscriber.stdout
    with release.step("helm test --logs, twice"):
        token, test = blocks(README, "Test the installation")
        assert release.run(token + test + test).count("message: arrived") == 2
    before, started = certificates(release), pods(release)
    with release.step("an upgrade keeps the certificates; a new name keeps the CA"):
        ca = release.secret("mainstay-tls", "ca.crt")
        assert "set clusterDomain back" in release.attempt(f"{HELM_UPGRADE} --set clusterDomain=other.test")
        release.run(f"{HELM_UPGRADE} --wait")
        assert certificates(release) == before
        release.run(f"{HELM_UPGRADE} --set 'tls.extraNames={{mqtt.example.org,192.0.2.1}}' --wait")
        after = certificates(release)
        (release.directory / "first-ca.crt").write_text(ca)
        verify = "openssl verify -CAfile first-ca.crt -verify_hostname mqtt.example.org -verify_ip 192.0.2.1"
        release.run(verify, after["mainstay-tls"])
        assert after["mainstay-peer-tls"] == before["mainstay-peer-tls"] and pods(release) == started
    with release.step("uninstall, and install over the kept volumes and certificates"):
        release.run("helm get values mainstay -o yaml > values.yaml; helm uninstall mainstay --wait")
        release.wait("the pods are gone", lambda: not pods(release))
        release.run("helm install mainstay ./helm/mainstay -f values.yaml --wait")
        assert certificates(release) == after


@contextlib.contextmanager
def api_server_cut_off(release: Release) -> Iterator[None]:
    """Drops the packets of the release's pods to the API server, in the network namespace of the rig."""
    addresses = ",".join(pod["status"]["podIP"] for pod in release.get("pods")["items"])
    rule = f"INPUT --source {addresses} --protocol tcp --dport 6443 --jump DROP"
    release.run(f"iptables --wait --insert {rule}")
    try:
        yield
    finally:
        release.run(f"iptables --wait --delete {rule}")


def scale(release: Release) -> None:
    install_chart(release, replicas=1)
    first = pods(release)
    scale_to(release, 3, "helm")
    scale_to(release, 5, "kubectl")
    scale_to(release, 3, "helm")
    with release.step("scaling in while the pods lose their Role is refused"):
        assert "scale in first" in release.attempt(f"{HELM_UPGRADE} --set replicaCount=1,scaling.enabled=false $FORCE")
    scale_to(release, 1, "helm")
    assert pods(release) == first
    if not os.environ.get("MAINSTAY_IN_RIG"):
        print(f"SKIPPED: {release.title}: the API server is cut off only in a cluster of the test's own")
        return
    _, scale_in, wait = scaling_commands(1)
    scale_to(release, 3, "kubectl")
    with release.step("scale to 1, API server cut off for 45 s"):
        with api_server_cut_off(release):
            release.run(scale_in)
            time.sleep(45)
        release.run(wait)
        wait_for_members(release, 1)
    scale_to(release, 3, "kubectl")
    with release.step("scale to 1, API server cut off until the pods are gone; scale to 3 as the status advises"):
        with api_server_cut_off(release):
            release.run(scale_in)
            release.wait("the surplus pods are gone", lambda: len(pods(release)) == 1)
        release.wait("the status advises to scale up", lambda: "scale it up again" in advice(release, 0))
        release.run("".join(scaling_commands(3)[1:]))
        wait_for_members(release, 3)


def upgrade(release: Release, old: str = LATEST) -> None:
    check_out_release(release, old)
    install_chart(release, readme=release.directory / "helm/mainstay/README.md")
    before = certificates(release)
    upgrade_and_roll_back(release, old)
    assert certificates(release) == before


def upgrade_0_5(release: Release) -> None:
    upgrade(release, "0.5.0")


def upgrade_0_4(release: Release) -> None:
    upgrade(release, "0.4.0")


def upgrade_0_3(release: Release) -> None:
    upgrade(release, "0.3.0")


def upgrade_0_2(release: Release) -> None:
    check_out_release(release, "0.2.0")
    with release.step("install 0.2.0 by its README, with own Secrets"):
        _, secrets, commands = blocks(release.directory / "helm/mainstay/README.md", "Install")
        release.run(replaced(secrets, "NAMESPACE", release.namespace) + replaced(commands, "=REGISTRY", REGISTRY))
    release.start_ledger(release.run("cat certs/server/ca.crt"))
    upgrade_and_roll_back(release, "0.2.0")
    with release.step("tls.generate leaves own Secrets alone"):
        before = certificates(release)
        release.run(f"{HELM_UPGRADE} --set tls.generate=true")
        assert certificates(release) == before


def check_out_release(release: Release, version: str) -> None:
    release.run(f"mkdir released; git -C '{ROOT}' archive {RELEASES[version]} helm | tar -x -C released")
    release.check_out(release.directory / "released")


def upgrade_and_roll_back(release: Release, old: str) -> None:
    def expect_versions(*versions: str) -> None:
        """No waiting: the manual's commands must have done that."""
        found = release.get("pods -l app.kubernetes.io/name=mainstay")["items"]
        assert [pod["spec"]["containers"][0]["image"].rpartition(":")[2] for pod in found] == list(versions)
        assert all(pod["status"]["containerStatuses"][0]["ready"] and "deletionTimestamp" not in pod["metadata"] for pod in found)
        wait_for_members(release, len(versions))

    ((new, newest_level),) = re.findall(r"mainstay (\S+)\nfeature levels 1 to (\d+)", release.run("mainstay --version"))
    level = release.status()["feature_level"]
    if level == int(newest_level):
        print(f"{release.title}: finalization raises nothing, since both releases have feature level {level}")
    release.check_out(ROOT)
    scale_to(release, 4, "kubectl")
    with release.step(f"upgrade from {old}, with manual finalization"):
        release.run(*blocks(OPERATIONS, "Upgrade"))
        expect_versions(new, new, new)
    scale_to(release, 4, "kubectl")
    with release.step(f"roll back to {old}"):
        assert release.status()["feature_level"] == level
        release.run(replaced(blocks(OPERATIONS, "Roll back")[0], "REVISION", "1"))
        expect_versions(old, old, old)
    hold, finish = blocks(OPERATIONS, "Keep one pod on the old release")
    with release.step("upgrade all pods but the first"):
        release.run(hold)
        expect_versions(old, new, new)
    with release.step("upgrade the first pod, finalize and verify"):
        release.run(finish)
        expect_versions(new, new, new)
        assert release.status()["feature_level"] == level
        release.run(*blocks(OPERATIONS, "Finalize"))
        release.wait("the feature level rises", lambda: release.status()["feature_level"] == int(newest_level))
        release.run("kubectl exec mainstay-0 -- /mainstay cluster verify --data /var/lib/mainstay")


def backup(release: Release) -> None:
    install_chart(release)
    token, _ = blocks(README, "Test the installation")
    enable, run_now = blocks(OPERATIONS, "Schedule backups")
    browse, fetch, close = blocks(OPERATIONS, "List and fetch backups")
    empty, create_ca, begin, restore, start = blocks(OPERATIONS, "Restore")

    def restore_and_start() -> None:
        release.run(begin)
        assert "truncated" in release.attempt("head -c -20 mainstay.backup > cut; " + replaced(restore, "mainstay.backup", "cut"))
        assert "restored" in release.run(restore)
        release.run(start)
        wait_for_members(release, 3)

    with release.step("enable backups with --wait"):
        release.run(token + enable)
        release.run(*blocks(OPERATIONS, "Save the settings"))
    with release.step("a restore beside the volumes of a running cluster is refused"):
        assert "needs empty volumes" in release.attempt(begin)
    with release.step("back up to a local file, and restore in place"):
        release.ledger.pause()
        former = release.status()["cluster_id"]
        release.run(*blocks(OPERATIONS, "Save a backup to your machine"))
        release.run(empty)
        release.ledger.resume()
        restore_and_start()
        assert release.status()["cluster_id"] != former
    with release.step("back up by the CronJob, list, fetch, delete the namespace, and restore in another"):
        release.ledger.pause()
        release.run(f"rm mainstay.backup\n{run_now}")
        (listed,) = re.findall(r"^/backups/\S+\.backup", release.run(browse), re.M)
        release.run(replaced(fetch, "/backups", listed) + "mv mainstay.backup named.backup")
        release.run(f"{fetch}cmp mainstay.backup named.backup\n{close}")
        release.run(f"kubectl delete namespace {release.namespace}")
        release.namespace += "-new"
        release.create_namespace()
        release.ledger.address = release.expose()
        release.ledger.resume()
        release.run(create_ca)
        restore_and_start()
    with release.step("the restored cluster is backed up"):
        release.run(token + run_now)


def recovery(release: Release) -> None:
    install_chart(release)
    stop, compare, recover, keep, drop, start, renew = blocks(OPERATIONS, "Recover in Kubernetes")
    # These leave volumes behind, and a conflict for Helm 4.
    scale_to(release, 5, "kubectl")
    scale_to(release, 3, "kubectl")
    former = release.status()["cluster_id"]

    def inspect(volumes: int) -> list[tuple[str, str]]:
        def listed() -> list[tuple[str, str]] | None:
            found = re.findall(r"^cluster (\w+), as (\S+) has it\nlast entry: ", release.attempt(compare), re.M)
            return found if len(found) == volumes else None

        release.run(stop)
        release.wait("the nodes are gone", lambda: not pods(release))
        return release.wait(f"{volumes} volumes are listed", listed)

    def asks_for_id() -> bool:
        log = release.attempt("kubectl logs mainstay-recovery-2")
        return "type the ID" in log and "not the ID" not in log

    def answer(line: str) -> str:
        """The input stays open, as in a terminal: closing it would detach before the response."""
        with release.background(recover) as attached:
            assert attached.stdin
            print(line, file=attached.stdin, flush=True)
            attached.wait(120)
            return "".join(attached.communicate())

    with release.step("begin a recovery although no volume is lost, and skip to step 6"):
        inspect(3)
        release.run(start)
        assert release.status()["cluster_id"] == former
    with release.step("lose two of three volumes, and recover"):
        # What only the two others have would be lost for good.
        release.ledger.pause()
        release.wait("all nodes have all", lambda: all(member["lag"] == 0 for member in release.status()["members"]))
        release.run("kubectl delete pvc data-mainstay-{0,1} --wait=false; kubectl delete pod mainstay-{0,1} --grace-period=1")
        release.ledger.resume()
        release.wait("the status names the page", lambda: "Recover in Kubernetes" in advice(release, 2))
        assert inspect(1) == [(former, "mainstay-2")]
        release.wait("a new volume is reported", lambda: "is empty" in release.attempt("kubectl logs mainstay-recovery-0"))
        release.wait("the pod asks for the ID", asks_for_id)
        # All that have been members, and none of the other seeds.
        assert re.findall(r"^mainstay-(\d) at ", release.run("kubectl logs mainstay-recovery-2"), re.M) == list("0134")
        assert "not the ID" in answer("yes")
        release.wait("the pod asks again", asks_for_id)
        (step,) = re.findall(r'recovered: .* step (\d) of "Recover in Kubernetes"', answer(former), re.S)
        assert f"\n{step}. Keep the volumes of all other pods" in OPERATIONS.read_text()
        volumes = " ".join(claim["spec"]["volumeName"] for claim in release.get("pvc data-mainstay-{0,1,3,4}")["items"])
        release.run(keep + drop + start)
        wait_for_members(release, 3)
        assert release.status()["cluster_id"] != former
        assert [volume["status"]["phase"] for volume in release.get(f"pv {volumes}")["items"]] == ["Released"] * 4
        release.run(f"""kubectl patch pv {volumes} -p '{{"spec": {{"persistentVolumeReclaimPolicy": "Delete"}}}}'""")
    with release.step("replace the recovered volume"):
        release.wait("all nodes have all", lambda: all(member["lag"] == 0 for member in release.status()["members"]))
        release.run(renew + "kubectl rollout status statefulset/mainstay")
        wait_for_members(release, 3)
    scale_to(release, 5, "helm")


def wait_for_data_groups(release: Release, count: int) -> None:
    def is_complete() -> bool:
        groups = release.status()["data_groups"]
        states = [[group["state"], *(replica["state"] for replica in group["replicas"])] for group in groups]
        return states == [["available", "up", "up", "up"]] * count

    release.wait(f"{count} data groups have all their replicas", is_complete)


def wait_for_repartitioning(release: Release, count: int) -> None:
    """A spool follows a change only as its backlog is consumed."""
    def is_done() -> bool:
        release.ledger.read_offline()
        status = release.status()
        return not status["repartitioning_spools"] and [group["partitions"] for group in status["data_groups"]] == [2] * count

    release.wait(f"both spools of the ledger are in {count} data groups", is_done)


def wait_for_backlogs(release: Release) -> None:
    release.wait("each data group has a backlog", lambda: all(one["backlog_messages"] for one in release.status()["data_groups"]))


def data_groups(release: Release) -> None:
    """The ledger's offline worker lets a backlog grow during each step."""
    check_out_release(release, LATEST)
    install_chart(release, readme=release.directory / "helm/mainstay/README.md", shared=True)
    release.check_out(ROOT)
    _, label = blocks(DATA_GROUPS, "Enable data groups")
    enable, lower, show = blocks(DATA_GROUPS, "In Kubernetes")
    empty, _, begin, restore, start = blocks(OPERATIONS, "Restore")
    *_, renew = blocks(OPERATIONS, "Recover in Kubernetes")

    def node_ids() -> set[str]:
        return {member["id"] for member in release.status()["members"]}

    with release.step(f"upgrade from {LATEST} with a backlog, and finalize"):
        release.ledger.wait_for_traffic()
        release.run(*blocks(OPERATIONS, "Upgrade"))
        wait_for_members(release, 3)
        release.run(*blocks(OPERATIONS, "Finalize"))
    with release.step("two data groups on three pods are refused"):
        assert "needs 6 pods" in release.attempt(enable)
    scale_to(release, 6, "helm")
    with release.step("enable two data groups, and label the broker"):
        release.run(enable)
        wait_for_data_groups(release, 2)
        in_pod = replaced(label, "mainstay broker", "kubectl exec mainstay-0 -- /mainstay broker")
        release.run(replaced(in_pod, "NAME", str(release.ledger.login.user)))
        wait_for_repartitioning(release, 2)
    with release.step("lose a volume with a backlog"):
        wait_for_backlogs(release)
        former = node_ids()
        release.run(replaced(renew, "mainstay-2", "mainstay-4") + "kubectl rollout status statefulset/mainstay")
        release.wait("a new node replaces the former", lambda: len(node_ids() ^ former) == 2)
        wait_for_data_groups(release, 2)
    with release.step("back up with a backlog in both groups, and restore in place"):
        release.run(*blocks(OPERATIONS, "Save the settings"))
        wait_for_backlogs(release)
        release.ledger.pause()
        release.run(*blocks(OPERATIONS, "Save a backup to your machine"))
        release.run(empty)
        release.ledger.resume()
        release.run(begin)
        assert "restored" in release.run(restore)
        release.run(start)
        wait_for_members(release, 6)
        wait_for_data_groups(release, 2)
        wait_for_repartitioning(release, 2)
    with release.step("lowering pods and data groups together is refused"):
        assert "lower dataGroups alone" in release.attempt(replaced(lower, "dataGroups=0", "dataGroups=0,replicaCount=3"))
    with release.step("return to no data groups with a backlog"):
        wait_for_backlogs(release)
        release.run(lower)
        release.wait("the status says what keeps the groups", lambda: "is being emptied" in release.run(show))
        wait_for_repartitioning(release, 0)
        assert "DATA GROUP" not in release.run(show)
    # For the hook that evacuates the surplus pods.
    release.run(blocks(README, "Test the installation")[0])
    scale_to(release, 3, "helm")


def replace_machine(release: Release, ordinal: int) -> None:
    """Evicts a pod as soon as the disruption budget allows it, and deletes its volume."""
    pod, witness = f"mainstay-{ordinal}", f"mainstay-{(ordinal + 2) % 6}"
    eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})

    def is_evicted() -> bool:
        status = json.loads(release.run(f"kubectl exec {witness} -- /mainstay cluster status --json"))
        assert [group["state"] for group in status["data_groups"]] == ["available"] * 2, status
        path = f"/api/v1/namespaces/{release.namespace}/pods/{pod}/eviction"
        return "Success" in release.attempt(f"echo '{eviction}' | kubectl create --raw {path} -f -")

    release.run(f"kubectl delete pvc data-{pod} --wait=false")
    until(f"{pod} is evicted", is_evicted, 300, 0.2)


def rotation(release: Release) -> None:
    """Readiness and the disruption budget alone protect every log, and the chart protects them when it scales in."""
    install_chart(release, 6, shared=True)
    with release.step("enable two data groups, and label the broker"):
        release.run(blocks(README, "Test the installation")[0] + blocks(DATA_GROUPS, "In Kubernetes")[0])
        wait_for_data_groups(release, 2)
        label = f"broker add-labels {release.ledger.login.user!s} --labels mainstay-spools=partitioned"
        release.run(f"kubectl exec mainstay-0 -- /mainstay {label}")
        wait_for_repartitioning(release, 2)
    with release.step("every pod is evicted and loses its volume, with a backlog"):
        wait_for_backlogs(release)
        former = {member["id"] for member in release.status()["members"]}
        for ordinal in range(6):
            replace_machine(release, ordinal)
        release.wait("all IDs are new", lambda: former.isdisjoint(member["id"] for member in release.status()["members"]), 300)
        wait_for_members(release, 6)
        wait_for_data_groups(release, 2)
    scale_to(release, 8, "helm")
    with release.step("with zone c only on the last two pods, both groups and the metadata log use them"):
        image = release.get("pod mainstay-0")["spec"]["containers"][0]["image"]
        # The rig does not copy zones to pods. A container reads the label when it starts, and a changed image restarts it.
        for ordinal, zone in enumerate("abababcc"):
            release.run(f"kubectl label pod mainstay-{ordinal} topology.kubernetes.io/zone={zone}")
        every = "pods -l app.kubernetes.io/name=mainstay"
        release.run(f"kubectl set image {every} mainstay=localhost/none")
        release.run(f"kubectl wait {every} --for=condition=Ready=false --timeout=5m")
        release.run(f"kubectl set image {every} mainstay={image}; kubectl wait {every} --for=condition=Ready --timeout=5m")

        def are_spread() -> bool:
            status = release.status()
            logs = [[member["name"] for member in status["members"] if member["role"] != "learner"]]
            logs += [[replica["node"] for replica in group["replicas"]] for group in status["data_groups"]]
            is_spread = all(len(log) == 3 and {"mainstay-6", "mainstay-7"} & set(log) for log in logs)
            return is_spread and "the loss of zone" not in str(status["notes"])

        release.wait("every log spans the zones", are_spread)
    wait_for_backlogs(release)
    scale_to(release, 6, "helm")
    assert "mainstay-evacuate" in release.run("kubectl get events")
    wait_for_data_groups(release, 2)


def memory(release: Release) -> None:
    # Helm has no part in the outcome, so its versions share the sizes. Small messages cost mostly overhead.
    limit, payload, window = 512 << 20, bytes({3: 4096, 4: 200}[release.helm]), 500
    install_chart(release)
    with release.step("set a memory limit of 512 MiB"):
        (set_limit,) = blocks(INSTALLATION, "Memory limit")
        release.run(replaced(set_limit, "4Gi", "512Mi") + "kubectl rollout status statefulset/mainstay")
    started = pods(release)

    def metric(name: str) -> float:
        page = release.run(f"kubectl get --raw /api/v1/namespaces/{release.namespace}/pods/mainstay-0:9464/proxy/metrics")
        return float(re.findall(rf"^mainstay_memory_{name} (\S+)$", page, re.M)[0])

    def retain(topics: range, content: bytes) -> int:
        """How many of the messages are acknowledged before the connection fails."""
        count = 0
        with contextlib.suppress(*INTERRUPTED), release.ledger.client("retains", seconds=30) as client:
            for first in range(0, len(topics), window):
                ids = [client.publish(f"kept/{n}", content, retain=True, wait=False) for n in topics[first : first + window]]
                for packet_id in ids:
                    client.expect_id(packets.PUBACK, packet_id)
                    count += 1
        return count

    assert metric("limit_bytes") == limit
    with release.step(f"retain messages of {len(payload)} bytes until they are refused; delete half; publish again"):
        stored, most = 0, limit // len(payload)
        # Refusals can stop for a moment when buffers are freed.
        while (more := retain(range(stored, most), payload)) or not metric("full"):
            stored += more
            assert stored < most, "a whole limit of messages was accepted"
            assert more or retain(range(stored, stored + 1), payload) or metric("full"), "refused, but not for lack of memory"
        assert release.status()["low_memory"] and stored * (len(payload) + 500) > limit // 8
        print(f"{release.title}: refused after {stored} retained messages of {len(payload)} bytes")
        half = stored // 2
        assert retain(range(half), b"") == half
        release.wait("memory has room again", lambda: not metric("full"))
        assert retain(range(stored, stored + 1000), payload) == 1000
    with release.step("read all retained messages; no node was killed"):
        missing = {f"kept/{n}" for n in range(half, stored + 1000)}
        with release.ledger.client("reads", seconds=30) as client:
            client.subscribe("kept/#")
            while missing:
                missing.discard(client.message().topic)
        found = release.get("pods")["items"]
        assert pods(release) == started and [pod["status"]["containerStatuses"][0]["restartCount"] for pod in found] == [0] * 3


def apply(release: Release) -> None:
    if not os.environ.get("MAINSTAY_IN_RIG"):
        print(f"SKIPPED: {release.title}: the pods reach the test's webhook only in a cluster of the test's own")
        return
    create, upgrade_values, rotate = blocks(README, "Users and integrations from values")
    webhook, values = Webhook("mainstay", "First-webhook-1"), release.directory / "values.yaml"

    def expect_all_at_webhook() -> None:
        release.ledger.wait_for_traffic()
        sent = release.ledger.acknowledged()
        release.wait("the webhook has every acknowledged message", lambda: sent <= webhook.payloads, 300)

    def logs_in(name: str, password: str) -> bool:
        with contextlib.suppress(*INTERRUPTED), release.ledger.client("probe", login=packets.Login(name, password)):
            return True
        return False

    def change_values(old: str, new: str) -> None:
        values.write_text(replaced(values.read_text(), old, new))
        release.run(upgrade_values)

    with webhook.serve(release.host()):
        with release.step("one helm install carries a user's messages to a webhook that requires a password"):
            create = replaced(replaced(create, "SENSOR_PASSWORD", PASSWORD), "WEBHOOK_PASSWORD", webhook.password)
            release.run(replaced(replaced(create, "https://backend.example.org/messages", webhook.url), "=REGISTRY", REGISTRY))
            release.start_ledger_as(packets.Login("sensor", PASSWORD), release.secret("mainstay-tls", "ca.crt"))
            expect_all_at_webhook()
            assert not webhook.refused
        started = pods(release)
        with release.step("add a user and change another one"):
            added = 'attributes = { room = "hall" }\n    [[broker.user]]\n    name = "guest"\n    password = "Guest-1"'
            change_values('password = "${secret.sensor}"', 'password = "${secret.sensor}"\n    ' + added)
            release.wait("the new user logs in", lambda: logs_in("guest", "Guest-1"), 300)
        with release.step("change the user's password, and rotate that of the webhook, which refuses the old one at once"):
            webhook.password = "Second-webhook-2"
            release.wait("the old password is refused", lambda: webhook.refused)
            change_values("Guest-1", "Guest-2")
            release.run(replaced(rotate, "NEW_PASSWORD", webhook.password))
            release.wait("the new password logs in", lambda: logs_in("guest", "Guest-2"), 300)
            assert not logs_in("guest", "Guest-1")
            expect_all_at_webhook()
        with release.step("add a transform, whose worker runs in the pod"):
            change_values('name = "backend"', 'name = "backend"\n    transform = \'., {payload: "transformed"}\'')
            release.wait("the webhook has a result", lambda: b"transformed" in webhook.payloads, 300)
            expect_all_at_webhook()
    found = release.get("pods")["items"]
    assert pods(release) == started and [pod["status"]["containerStatuses"][0]["restartCount"] for pod in found] == [0] * 3


# The longest first.
ORDER: list[Callable[[Release], None]] = [
    data_groups, rotation, upgrade, upgrade_0_5, upgrade_0_4, upgrade_0_3, upgrade_0_2,
    scale, recovery, backup, memory, apply, install,
]
