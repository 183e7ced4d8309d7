"""What needs attention, in the API and in `mainstay status`: each item from its real fault, and gone with it."""

import http.server
import json
import os
import re
import shlex
import shutil
import signal
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from support import admin, pki
from support.api import Api
from support.client import Mqtt
from support.cluster import Cluster
from support.packets import Login
from support.polling import until
from support.ports import free_port
from support.spaces import PASSWORD, Space, unique

V1 = "/mainstay/v1"
WAIT = 60
GENERATED_ID = r"\bare[a-z0-9]{17}\b"
Item = dict[str, Any]


class Rejecting(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(422)
        self.send_header("Content-Length", "6")
        self.end_headers()
        self.wfile.write(b"secret")

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def rejecting() -> Iterator[str]:
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Rejecting) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


def with_role(cluster: Cluster, role: str, folder: str) -> Api:
    token = json.loads(cluster.local("token", "create", "--role", role, "--folder", folder, "--json"))["token"]
    return Api(cluster.nodes[0]["api"], token, cluster.ca)


def tenant(cluster: Cluster, folder: str, name: str = "plant") -> Space:
    space = Space(cluster)
    space.id, space.name = cluster.apis[0].broker(folder, name, password=PASSWORD)["id"], name
    space.own, space.flags = Login(space.id, PASSWORD), ["--broker", space.id]
    return space


def integration(space: Space, name: str, **target: object) -> str:
    body = {"brokerId": space.id, "name": name, "mqttTopics": ["jobs"], "target": target}
    return str(space.cluster.apis[0].good("POST", f"{V1}/integrations", body)["id"])


def items(api: Api, space: Space | None = None) -> list[Item]:
    return [item for item in api.get(f"{V1}/attention").get("items", []) if not space or item.get("spaceId") == space.id]


def wait_for(read: Callable[[], list[Item]], kinds: list[str]) -> list[Item]:
    seen: list[Item] = []

    def has_kinds() -> bool:
        seen[:] = read()
        return sorted(item["kind"] for item in seen) == sorted(kinds)

    until(lambda: f"{kinds} in {seen}", has_kinds, WAIT, 0.25)
    return seen


def test_faults_of_two_tenants_have_remedies_and_end_with_their_causes(three_nodes: Cluster, rejecting: str) -> None:
    cluster, admin, folders = three_nodes, three_nodes.apis[0], [unique("acme"), unique("zenith")]
    with tenant(cluster, folders[0]) as own, tenant(cluster, folders[1]) as other:
        viewer, ann = with_role(cluster, "viewer", folders[0]), own.user("ann")
        assert viewer.get(f"{V1}/attention") == {}
        hook = integration(own, "hook", webhook={"url": f"http://127.0.0.1:{free_port()}/"})
        picky = integration(own, "picky", webhook={"url": rejecting})
        bridge = integration(other, "bridge", mqtt={"url": f"mqtt://127.0.0.1:{free_port()}"})
        worker = own.client(ann, "worker", clean=False)
        assert worker.subscribe("$share/g/jobs") == [1]
        worker.disconnect(10)
        slow = [own.client(ann, name, node=1, clean=name == "clean", acknowledge=False) for name in ("clean", "persistent")]
        quick = own.client(ann, "quick", node=2)
        assert all(client.subscribe("jobs") == [1] for client in [*slow, quick])
        for space in (own, other):
            publisher = space.client(space.own)
            for _ in range(5):
                publisher.publish("jobs", "payload")
        assert len(quick.receive(5)) == 5
        assert own.connect(own.login("ann", "wrong"), "typo", node=2).code == 4

        kinds = ["integration_stalled", "dead_letters", "group_stalled", "slow_consumer", "slow_consumer", "refused_logins"]
        found = wait_for(lambda: items(viewer), kinds)
        by_kind = {item["kind"]: item for item in found}
        assert [item["severity"] for item in found] == ["ERROR"] * 3 + ["WARNING"] * 3
        assert (by_kind["integration_stalled"]["integrationId"], by_kind["dead_letters"]["integrationId"]) == (hook, picky)
        assert "has delivered nothing" in by_kind["dead_letters"]["description"] and "secret" not in str(found)
        assert by_kind["group_stalled"]["groupName"] == "g"
        assert "no member is connected" in by_kind["group_stalled"]["description"]
        assert {item["clientId"] for item in found if item["kind"] == "slow_consumer"} == {"clean", "persistent"}
        assert by_kind["refused_logins"]["principalId"] == by_kind["slow_consumer"]["principalId"]
        for item in found:
            assert (item["folderId"], item["spaceName"]) == (folders[0], "plant") and item["advice"], item
            assert not re.search(GENERATED_ID, item["description"] + item["command"]), item
            code, _, err = cluster.run(*shlex.split(item["command"])[1:])
            assert code == 0, (item["command"], err)
        figures = viewer.get(f"{V1}/attention")
        names = ["groupBacklogMessages", "integrationBacklogMessages", "deadLetters", "refusedLogins", "totalItems"]
        assert [int(figures[name]) for name in names] == [5, 5, 5, 1, 6]
        assert wait_for(lambda: items(admin, other), ["integration_stalled"])[0]["integrationId"] == bridge

        code, out, _ = cluster.run("status")
        assert code == 0 and all(f'"{name}" of the broker "plant" in the folder {folder}' in out
                                 for name, folder in [("hook", folders[0]), ("bridge", folders[1])]), out
        login = ["--endpoint", cluster.nodes[0]["api"], "--token", viewer.token, "--ca", cluster.ca]
        out = cluster.processes.pipe([cluster.program, "status", *login], None).communicate(timeout=WAIT)[0]
        assert out.startswith("Needs attention:") and "hook" in out and "bridge" not in out, out
        assert with_role(cluster, "publisher", folders[0]).call("GET", f"{V1}/attention")[0] == 403

        # The same faults in the lists across tenants, and in the diagnosis.
        listed = viewer.get(f"{V1}/integrations", withStatus="true")
        assert [status["integrationId"] for status in listed["statuses"]] == sorted([hook, picky])
        assert {hook, bridge} <= {one["id"] for one in admin.get(f"{V1}/integrations")["integrations"]}
        assert [group["folderId"] for group in viewer.get(f"{V1}/spaces/-/groups")["groups"]] == folders[:1]
        assert with_role(cluster, "viewer", folders[1]).get(f"{V1}/spaces/-/groups") == {}
        for order in ("BACKLOG_MESSAGES", "BACKLOG_AGE"):
            top = viewer.get(f"{V1}/topClients", order=order)["clients"]
            assert {(client["clientId"], client["slow"]) for client in top} == {("clean", True), ("persistent", True)}
        findings = {finding["code"]: finding for finding in own.cli("user", "explain", "ann")["findings"]}
        assert re.fullmatch(r"It has 5 messages waiting, the oldest for \d+ s\.", findings["slow_consumer"]["evidence"])

        for one in (hook, picky, bridge):
            admin.good("DELETE", f"{V1}/integrations/{one}")
        for client in slow:
            for message in client.receive(5):
                client.answer(message)
        assert len(own.client(ann, "worker", clean=False).receive(5)) == 5
        own.client(ann, "typo")
        wait_for(lambda: items(viewer), [])


def test_status_of_one_broker_has_no_generated_id_and_follows_certificates_queues_and_nodes(tmp_path: Path) -> None:
    with Cluster(1, environment=os.environ | {"MAINSTAY_LIMITS_SESSION_QUEUE_MESSAGES": "1000"}) as cluster:
        def status() -> list[Item]:
            return list(json.loads(cluster.local("status", "--format", "json"))["attention"])

        for kind in ("registry", "broker"):
            for demo in cluster.iot(kind, "list", "--folder-id", cluster.folder_id):
                if demo["name"] != "default":
                    cluster.iot(kind, "delete", demo["id"])
        cluster.local("user", "add", "ann", "--password", PASSWORD)
        publisher, away = (Mqtt(cluster.nodes[0], name, "ann", PASSWORD, clean=False) for name in ("publisher", "away"))
        assert away.subscribe("jobs") == [1]
        away.disconnect(10)
        until("one client is left", lambda: "clients: 1 connected, 1 offline" in cluster.local("status"), WAIT)
        out = cluster.local("status")
        assert out.startswith("cluster: healthy\n") and f"mqtt {cluster.nodes[0]['mqtt']}" in out, out
        assert out.endswith("Nothing needs attention.\n"), out

        for _ in range(1_100):
            publisher.publish("jobs", wait=False)
        assert Mqtt(cluster.nodes[0], "typo\x1b[2J", "ann", "wrong").code == 4
        cluster.local("issuer", "set", "factory", "--ca-cert", pki.root(tmp_path).intermediate("CN=Old", days=(-1, 4)).file())
        cluster.local("node", "drain", "n0")
        served = next(cluster.data.rglob("server.crt"))
        expired = pki.root(tmp_path).issue("CN=localhost", days=(-9, -1))
        for source, target in zip(expired.files(), ["server.crt", "server.key"], strict=True):
            shutil.copy(source, served.with_name(target))
        cluster.signal(0, signal.SIGHUP)
        kinds = ["queue_full", "dropped_messages", "refused_logins", "issuer_expiring", "node_unhealthy"]
        wait_for(lambda: [item for item in status() if item["kind"] != "certificate_expiring"], kinds)
        until("the certificate is read", lambda: "listener mqtts on the node n0 has expired" in cluster.local("status"), WAIT)
        out = cluster.local("status")
        assert not re.search(GENERATED_ID, out) and "--broker" not in out and "\x1b" not in out, out
        assert all(text in out for text in ["client get away --user ann\n", "user explain ann\n", "n0 is draining"]), out
        assert cluster.status()["warnings"] == []
        assert "away" in cluster.local("top", "--sort", "backlog") and "mainstay top --sort backlog\n" in out
        publisher.drop()


def kill_both_at_once(cluster: Cluster) -> None:
    # A node serves before its links are open, but a SUBACK waits for a report over a link from each peer.
    with Space(cluster) as space:
        assert space.client(space.own).subscribe("any") == [1]
    # While n2 is paused, there is no quorum that could declare n1 down.
    cluster.signal(2, signal.SIGSTOP)
    for node in (1, 2):
        cluster.signal(node, signal.SIGKILL)


def kill_one_after_the_other(cluster: Cluster) -> None:
    # A follower first, so that no election can cost n0 its lease.
    first, second = (2, 1) if cluster.leader() == 1 else (1, 2)
    cluster.end_node(first, signal.SIGKILL)
    until("it is declared down", lambda: any(member["state"] == "down" for member in cluster.status()["members"]), WAIT)
    cluster.end_node(second, signal.SIGKILL)


@pytest.mark.parametrize(("kill", "cause", "text"), [
    (kill_both_at_once, "links_lost", "lost its links"),
    # A node that was declared down may still vote, so its missing link does not end the lease.
    (kill_one_after_the_other, "no_lease", "no leader renewed its lease"),
])
def test_a_lost_quorum_is_listed_by_the_node_that_is_left(kill: Callable[[Cluster], None], cause: str, text: str) -> None:
    with Cluster(3, default_timing=True) as cluster:
        until("the cluster is healthy", lambda: cluster.status()["health"] == "healthy", WAIT, 0.25)
        kill(cluster)
        found = wait_for(lambda: [item for item in items(cluster.apis[0]) if item["kind"] != "cluster_warning"],
                         ["no_quorum", "node_unhealthy", "node_unhealthy", "node_fenced"])
        assert found[0]["kind"] == "no_quorum" and found[0]["advice"] and {item["node"] for item in found[1:3]} == {"n1", "n2"}
        assert (found[3]["node"], found[3]["reason"]) == ("n0", cause) and text in found[3]["description"]
        assert admin.counted(cluster.nodes[0], "mainstay_fences_total", "cause") == {cause: 1}
        until("the cause is logged once", lambda: cluster.output().count("the node closes all its clients") == 1, WAIT)
        code, out, err = cluster.run("status")
        assert code == 0 and out.startswith("cluster: unavailable"), (out, err)


def test_refusals_of_all_nodes_are_found_by_client_id_user_name_and_address(three_nodes: Cluster) -> None:
    cluster, folder, name = three_nodes, unique("acme"), unique("Tasmota")

    def search(api: Api, text: str) -> list[Item]:
        return list(api.get(f"{V1}/refusals", search=text).get("refusals", []))

    with tenant(cluster, folder) as space:
        space.user("ann")
        viewer, editor = with_role(cluster, "viewer", folder), with_role(cluster, "editor", folder)
        wrong = [space.connect(space.login("ann", "Not-the-password"), f"{name}-1", node=1) for _ in range(2)]
        unknown = space.connect(space.login("DVES_USER"), f"{name}-2", node=2)
        assert {client.code for client in [*wrong, unknown]} == {4}
        latest, first = search(editor, name.upper())
        assert (latest["reason"], latest["node"], latest["userName"]) == ("unknown_user", "n2", f"{space.id}/DVES_USER")
        assert (first["reason"], first["count"], first["principalKind"]) == ("wrong_password", "2", "user")
        assert "Not-the" not in str(first) and first["folderId"] == folder
        assert search(editor, "dves_") == search(editor, unknown.address()) == [latest]
        assert search(viewer, "dves_") == [] and [one.get("userName") for one in search(viewer, "")] == [None, first["userName"]]
        assert search(with_role(cluster, "editor", unique("other")), "") == []
        assert editor.get(f"{V1}/refusals", limit=1) == {"refusals": [latest], "total": "2"}
        assert editor.call("GET", f"{V1}/refusals?limit=1001")[0] == 400
        descriptions = [item["description"] for item in items(viewer)]
        assert len(descriptions) == 2 and "DVES" not in str(descriptions)
        assert descriptions[1].startswith('2 logins of the user "ann"')


def names(api: Api, path: str, field: str, name: str, **query: object) -> list[str]:
    found, token = [], ""
    while True:
        page = api.get(path, pageToken=token, pageSize=2, orderByName="true", **query)
        found += [entry[name] for entry in page.get(field, [])]
        if not (token := page.get("nextPageToken")):
            return found


def test_users_devices_and_clients_are_sorted_and_searched_by_name(cluster: Cluster, broker: Space, registry: Space) -> None:
    api, ordered = cluster.apis[0], ["contractor", "sensor-2", "Sensor-7", "sensor-10", "sensor-70"]
    for name in sorted(ordered, reverse=True):
        api.device(registry.id, name)
        broker.client(broker.user(name), f"id-{name.lower()}")
    for path, field, name, search, query in [
        (f"{V1}/spaces/{broker.id}/users", "users", "name", "search", {}),
        (f"{V1}/spaces/{registry.id}/presence", "devices", "deviceName", "search", {}),
        (f"{V1}/clients", "clients", "principalName", "query", {"spaceId": broker.name}),
    ]:
        assert names(api, path, field, name, **query) == ordered
        assert names(api, path, field, name, descending="true", **query) == ordered[::-1]
        assert names(api, path, field, name, **{search: "SOR-7"}, **query) == ["Sensor-7", "sensor-70"]
        assert len(api.get(path, **{search: "sensor"}, **query)[field]) == 4
        assert api.call("GET", f"{path}?orderByName=true&pageToken=AAAAAAAA")[0] == 400

    broker.user("offline")
    broker.client(broker.login("contractor"))
    page = api.get(f"{V1}/spaces/{broker.id}/users", withConnections="true", search="o")
    online = {user["name"]: page["connections"].get(user["id"]) for user in page["users"]}
    assert (online["contractor"], online["sensor-2"], online["offline"]) == ("2", "1", None)
    by_name = api.get(f"{V1}/clients", spaceId=broker.id, principalId="sensor-10")["clients"]
    assert [client["clientId"] for client in by_name] == ["id-sensor-10"]
    status, error = api.call("GET", f"{V1}/clients?principalId=sensor-10")
    assert status == 400 and "several have this name" in error["message"]
    assert with_role(cluster, "viewer", unique("other")).call("GET", f"{V1}/clients?principalId=sensor-10")[0] == 404


def test_the_statistics_have_the_traffic_from_before_the_first_request(cluster: Cluster, broker: Space) -> None:
    def history() -> list[Item]:
        return list(cluster.apis[0].get(f"{V1}/cluster/statistics", withHistory="true").get("history", []))

    def received() -> float:
        return float(sum(sample.get("receivedMessagesPerSecond", 0) for sample in history() if sample["time"] > start))

    start = max([sample["time"] for sample in history()], default="")
    publisher = broker.client(broker.own)
    for _ in range(100):
        publisher.publish("history")
    # An interval takes 10 s, or longer under load.
    until("the messages are in the history", lambda: received() > 1, WAIT, 0.5)
    assert int(history()[-1]["connections"]) >= 1 and "droppedMessagesPerSecond" not in history()[-1]
    plain = cluster.apis[0].get(f"{V1}/cluster/statistics")
    assert "history" not in plain and "history" not in plain["nodes"][0]
