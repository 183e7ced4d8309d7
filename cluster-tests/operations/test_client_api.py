"""ListClients, GetClient, ListQueuedMessages, ListTopClients and ListGroups on three nodes."""

import functools
import json
import os
import signal
import time
from datetime import datetime

import pytest
from support.api import Api
from support.cluster import Cluster
from support.packets import Login
from support.polling import until
from support.spaces import PASSWORD, Space, unique

CLIENTS, TOP = "/mainstay/v1/clients", "/mainstay/v1/topClients"
SECONDS = 15

pytestmark = pytest.mark.spaces_on_three_nodes


@pytest.fixture
def api(three_nodes):
    return three_nodes.apis[0]


@functools.cache
def with_role(cluster, role, folder):
    token = json.loads(cluster.local("token", "create", "--role", role, "--folder", folder, "--json"))["token"]
    return Api(cluster.nodes[0]["api"], token, cluster.ca)


def pages(api, path, field, **query):
    found, token = [], ""
    while True:
        page = api.get(path, pageToken=token, **query)
        found.append(page.get(field, []))
        if not (token := page.get("nextPageToken")):
            return found


def ids(api, **query):
    return [client["clientId"] for page in pages(api, CLIENTS, "clients", **query) for client in page]


def get(api, login, client_id):
    return api.get(f"{CLIENTS}/{login.user}", clientId=client_id)


def leave_session(space, login, client_id, *filters, node=0):
    client = space.client(login, client_id, node, clean=False)
    if filters:
        client.subscribe(*filters)
    client.disconnect(SECONDS)


def seconds(duration):
    return float(duration.removesuffix("s"))


def seconds_ago(timestamp):
    return time.time() - datetime.fromisoformat(timestamp).timestamp()


def test_filters_select_clients_in_order(api, three_nodes, broker, registry):
    first, second = sorted([registry.device(), registry.device()])
    registry.client(second, "a", node=2)
    leave_session(registry, first, "c")
    registry.client(first, "b", node=1, clean=False)
    registry.client(registry.own, "z", node=1)
    broker.client(broker.own, "a")
    own = {"spaceId": registry.id}

    assert ids(api, **own) == ["z", "b", "c", "a"]
    assert [len(page) for page in pages(api, CLIENTS, "clients", pageSize=3, **own)] == [3, 1]
    assert ids(api, pageSize=1, **own) == ["z", "b", "c", "a"]
    assert ids(api, principalId=first.user) == ["b", "c"]
    assert ids(api, principalId=registry.id) == ["z"]
    assert ids(api, principalId=first.user, spaceId=broker.id) == []
    assert ids(api, state="CONNECTED", **own) == ["z", "b", "a"]
    assert ids(api, state="OFFLINE", **own) == ["c"]
    assert ids(api, node=three_nodes.nodes[1]["name"], **own) == ["z", "b"]
    assert ids(api, clientId="c", **own) == ["c"]
    named = [client["spaceId"] for client in api.get(CLIENTS, clientId="a", folderId=three_nodes.folder_id)["clients"]]
    assert [space for space in named if space in (registry.id, broker.id)] == [registry.id, broker.id]

    _, connected, offline, _ = api.get(CLIENTS, **own)["clients"]
    assert (connected["spaceName"], connected["principalKind"], connected["principalId"]) == (registry.name, "device", first.user)
    assert (connected["state"], connected["node"], connected["persistent"]) == ("CONNECTED", three_nodes.nodes[1]["name"], True)
    assert "expiresIn" not in connected and connected["connection"]["protocol"] == "3.1.1"
    assert offline["state"] == "OFFLINE" and "connection" not in offline and not offline.get("node")
    assert 604_700 < seconds(offline["expiresIn"]) <= 604_800


def test_an_id_is_found_among_many_and_the_longest_fits_into_a_token(api, broker):
    # After 32 clients of one login, the search for an exact ID seeks.
    names = [f"n{number:02}" for number in range(36)] + ["x" * 1_024, "\U0010ffff" * 256]
    for number, name in enumerate(names):
        broker.client(broker.own, name, node=number % 3)
    broker.client(broker.user("later"), "n34")

    assert ids(api, spaceId=broker.id, pageSize=36) == [*names, "n34"]
    assert ids(api, spaceId=broker.id, search="n3") == [*names[30:36], "n34"]
    assert ids(api, spaceId=broker.id, clientId="n34", pageSize=1) == ["n34", "n34"]
    for name in ("n00", "n31", "n32", names[-1]):
        assert ids(api, spaceId=broker.id, clientId=name) == [name]
    assert ids(api, spaceId=broker.id, clientId="n5") == []
    clients = api.get(CLIENTS, spaceId=broker.id)["clients"]
    assert [client["connection"]["address"] for client in clients] == [client.address() for client in broker.clients]
    assert (clients[-1]["principalKind"], clients[-1]["principalName"]) == ("user", "later")


def test_bad_requests_name_their_field(api, three_nodes, broker, registry):
    for name in "ab":
        broker.client(broker.own, name)
    token = api.get(CLIENTS, spaceId=broker.id, pageSize=1)["nextPageToken"]
    for path, query, status, field in [
        (CLIENTS, {"spaceId": registry.id, "pageToken": token}, 400, "page_token"),
        (CLIENTS, {"pageToken": "nonsense"}, 400, "page_token"),
        (CLIENTS, {"node": "absent"}, 404, "node"),
        (CLIENTS, {"node": three_nodes.nodes[0]["name"], "state": "OFFLINE"}, 400, "node"),
        (CLIENTS, {"spaceId": "absent"}, 404, "space_id"),
        (f"{CLIENTS}/absent", {"clientId": "a"}, 404, "principal_id"),
        (f"{CLIENTS}/{broker.id}", {"clientId": "absent"}, 404, "client_id"),
        (f"{CLIENTS}/{broker.id}/queue", {"clientId": "absent"}, 404, "client_id"),
    ]:
        found, error = api.call("GET", path, query=query)
        assert (found, error["message"].split(":")[0]) == (status, field), (path, query, error)


def test_a_client_on_another_node_has_its_connection_and_subscriptions(api, broker):
    client = broker.client5(broker.own, "details", node=2, keep_alive=45)
    client.subscribe(("b/#", 0), ("a/+", 1), ("$share/g/work", 1))
    publisher = broker.client(broker.own)
    for _ in range(3):
        publisher.publish("a/1", "unacknowledged")
        client.take_message()

    details = get(api, broker.own, "details")
    connection = details["client"]["connection"]
    assert (connection["address"], connection["protocol"], connection["listener"]) == (client.address(), "5", "mqtt")
    assert (connection["keepAliveSeconds"], connection["inflightMessages"]) == (45, "3")
    assert connection["credential"].startswith("password are") and PASSWORD not in json.dumps(details)
    assert 0 <= seconds_ago(connection["connectedAt"]) < 60 and connection["sentBytesPerSecond"] > 0
    subscriptions = [(one["filter"], one.get("qos", 0)) for one in details["subscriptions"]]
    assert subscriptions == [("$share/g/work", 1), ("a/+", 1), ("b/#", 0)]
    assert details["subscriptionCount"] == "3" and "queue" not in details["client"]
    assert not api.get(f"{CLIENTS}/{broker.id}/queue", clientId="details").get("messages")


def test_the_last_disconnects_come_from_all_nodes(api, three_nodes, broker):
    for _ in range(10):
        broker.client(broker.own, "flapping").disconnect(SECONDS)
    first = broker.client(broker.own, "flapping", node=1)
    second = broker.client(broker.own, "flapping", node=2)
    addresses = [second.address(), first.address()]
    assert first.wait_closed(SECONDS)
    until("the takeover is recorded", lambda: get(api, broker.own, "flapping")["disconnects"][0]["reason"] == "takeover", SECONDS)
    second.drop()

    def after_the_end():
        details = get(api, broker.own, "flapping")
        return details["client"]["state"] == "OFFLINE" and details["disconnects"][0]["reason"] == "io_error" and details

    disconnects = until("the client is offline", after_the_end, SECONDS)["disconnects"]
    assert [one["reason"] for one in disconnects] == ["io_error", "takeover", *["client_disconnect"] * 8]
    assert [one["node"] for one in disconnects[:3]] == [node["name"] for node in reversed(three_nodes.nodes)]
    assert [one["address"] for one in disconnects[:2]] == addresses
    assert ids(api, spaceId=broker.id) == []


def test_a_queue_has_size_age_and_messages(api, three_nodes, registry):
    device = registry.device()
    leave_session(registry, device, "sleeper", "$me/device/commands")
    publisher, begun = registry.client(registry.own, node=1), time.monotonic()
    for number in range(5):
        publisher.publish(f"$devices/{device.user}/commands", f"m{number}")

    def aged():
        queue = get(api, device, "sleeper")["client"]["queue"]
        return seconds(queue["age"]) > 0.2 and queue

    queue = until("the queue ages", aged, SECONDS)
    assert queue["messages"] == "5" and int(queue["bytes"]) > 0 and not queue.get("full")
    assert seconds(queue["age"]) <= time.monotonic() - begun and not queue.get("ageIsMinimum")
    assert get(api, device, "sleeper")["subscriptions"] == [{"filter": "$me/device/commands", "qos": 1}]

    path, query = f"{CLIENTS}/{device.user}/queue", {"clientId": "sleeper", "withPayloads": "true"}
    editor = with_role(three_nodes, "editor", three_nodes.folder_id)
    payloads = [[message["payload"] for message in page] for page in pages(editor, path, "messages", pageSize=3, **query)]
    assert payloads == [["bTA=", "bTE=", "bTI="], ["bTM=", "bTQ="]]
    for role in ("viewer", "operator"):
        reader = with_role(three_nodes, role, three_nodes.folder_id)
        assert reader.call("GET", path, query=query)[0] == 403
        message = reader.get(path, clientId="sleeper")["messages"][0]
        assert (message["topic"], message["payloadBytes"], message["qos"]) == ("$me/device/commands", "2", 1)
        assert not message.get("payload") and 0 <= seconds_ago(message["time"]) < 60

    def audited():
        lines = [line for line in three_nodes.output().splitlines() if "ListQueuedMessages" in line and device.user in line]
        return len(lines) == 4 and sum("PermissionDenied" in line for line in lines) == 2

    until("only the requests for payloads are audited", audited, SECONDS)


def test_a_queue_on_disk_is_paged_by_size_and_has_a_minimum_age_after_a_restart():
    environment = {**os.environ, "MAINSTAY_LIMITS_QUEUE_MEMORY_BYTES": str(1 << 20)}
    with Cluster(1, environment=environment) as cluster, Space(cluster) as broker:
        leave_session(broker, broker.own, "sleeper", "t/#")
        publisher = broker.client(broker.own)
        for number in range(20):
            publisher.publish(f"t/{number}", bytes(250_000))
        cluster.kill_and_start()
        api = Api(cluster.nodes[0]["api"], cluster.token, cluster.ca)
        found = pages(api, f"{CLIENTS}/{broker.id}/queue", "messages", clientId="sleeper", withPayloads="true")
        assert len(found) == 2 and [one["topic"] for page in found for one in page] == [f"t/{number}" for number in range(20)]
        assert (found[0][0]["payloadBytes"], len(found[0][0]["payload"])) == ("250000", 5_464) and "time" not in found[0][0]
        assert get(api, broker.own, "sleeper")["client"]["queue"]["ageIsMinimum"]


def test_the_busiest_clients_of_all_nodes_are_ranked(api, broker, registry):
    reader = broker.client(broker.own, "reader")
    reader.subscribe("t", qos=0)
    many, large = broker.client(broker.own, "many", node=1), broker.client(broker.own, "large", node=2)
    other = registry.client(registry.device(), "other")
    for _ in range(100):
        other.publish("$me/device/events", qos=0)
        many.publish("t", qos=0)
    large.publish("t", bytes(100_000))
    assert len(reader.receive(101)) == 101

    def top(**query):
        return [client["clientId"] for client in api.get(TOP, spaceId=broker.id, **query)["clients"]]

    assert top() == ["many", "large"]
    assert top(order="RECEIVED_BYTES", limit=2) == ["large", "many"]
    assert top(order="SENT_BYTES", limit=1) == ["reader"]
    assert 10 <= api.get(TOP, spaceId=broker.id)["clients"][0]["connection"]["receivedMessagesPerSecond"] <= 100


def test_groups_have_members_and_backlog(api, three_nodes, broker):
    leave_session(broker, broker.own, "absent", "$share/workers/jobs/#", "$share/audit/jobs/#")
    broker.client(broker.own, "present", node=1).subscribe("$share/workers/jobs/#", "$share/audit/other")
    publisher = broker.client(broker.own)
    for _ in range(3):
        publisher.publish("jobs/1", "x")

    found = pages(api, f"/mainstay/v1/spaces/{broker.id}/groups", "groups", pageSize=2)
    assert [[(group["name"], group["filter"]) for group in page] for page in found] == [
        [("audit", "jobs/#"), ("audit", "other")],
        [("workers", "jobs/#")],
    ]
    (waiting, empty), (workers,) = found
    assert waiting["backlogMessages"] == "3" and int(waiting["backlogBytes"]) > 0 and seconds(waiting["backlogAge"]) < 60
    assert "backlogAge" not in empty
    filters = [one["filter"] for one in get(api, broker.own, "absent")["subscriptions"]]
    assert filters == ["$share/audit/jobs/#", "$share/workers/jobs/#"]
    assert (workers["memberCount"], workers["connectedCount"]) == ("2", "1")
    members = [(member["clientId"], member.get("node", ""), member["qos"]) for member in workers["members"]]
    assert members == [("absent", "", 1), ("present", three_nodes.nodes[1]["name"], 1)]


def test_a_tenant_sees_only_its_folder(api, three_nodes, broker, registry):
    folder = unique("tenant")
    spaces = [api.registry(folder, "r", password=PASSWORD), *(api.broker(folder, name, password=PASSWORD) for name in "ab")]
    for space in spaces:
        broker.client(Login(space["id"], PASSWORD), "tenant").ping()
    registry.client(registry.own, "foreign")
    broker.client(broker.own, "foreign").publish("t", bytes(10_000))
    tenant = with_role(three_nodes, "viewer", folder)

    assert ids(tenant) == ids(tenant, pageSize=1) == ids(api, folderId=folder) == ["tenant"] * 3
    assert ids(tenant, clientId="foreign") == []
    assert [client["clientId"] for client in tenant.get(TOP, order="RECEIVED_BYTES", limit=1)["clients"]] == ["tenant"]
    # An admin's token points at a foreign client.
    foreign_token = api.get(CLIENTS, clientId="foreign", pageSize=1)["nextPageToken"]
    assert {client["clientId"] for client in tenant.get(CLIENTS, pageToken=foreign_token).get("clients", [])} <= {"tenant"}
    for path, query in [
        (CLIENTS, {"spaceId": broker.id}),
        (CLIENTS, {"principalId": broker.id}),
        (CLIENTS, {"folderId": three_nodes.folder_id}),
        (TOP, {"spaceId": broker.id}),
        (f"{CLIENTS}/{broker.id}", {"clientId": "foreign"}),
        (f"{CLIENTS}/{broker.id}/queue", {"clientId": "foreign"}),
        (f"/mainstay/v1/spaces/{broker.id}/groups", {}),
    ]:
        assert tenant.call("GET", path, query=query)[0] == 404, (path, query)
    publisher = with_role(three_nodes, "publisher", folder)
    assert [publisher.call("GET", path)[0] for path in (CLIENTS, TOP)] == [403, 403]


def test_a_dead_node_is_missing_and_its_clients_are_offline():
    with Cluster(3, default_timing=True) as cluster, Space(cluster, "registry") as registry:
        dead = 1 if cluster.leader() == 2 else 2
        api, name, device = cluster.apis[0], cluster.nodes[dead]["name"], registry.device()
        registry.client(registry.own, "survivor")
        registry.client(device, "victim", node=dead, clean=False)
        other = registry.device()
        registry.client(other, "earlier", node=dead, clean=False).disconnect(SECONDS)
        until("it is offline", lambda: ids(api, principalId=other.user, state="OFFLINE") == ["earlier"], SECONDS)
        registry.client(other, "later", node=dead)

        cluster.signal(dead, signal.SIGSTOP)
        page = api.get(CLIENTS, spaceId=registry.id)
        assert page["missingNodes"] == [name]
        states = [(client["state"], "connection" in client) for client in page["clients"] if client["principalId"] != other.user]
        assert states == [("CONNECTED", True), ("CONNECTED", False)]
        assert not api.get(CLIENTS, principalId=registry.id).get("missingNodes"), "only nodes with a client on the page are asked"
        cluster.end_node(dead, signal.SIGKILL)

        until("the client is offline", lambda: ids(api, principalId=device.user, state="OFFLINE") == ["victim"], SECONDS)
        status, error = api.call("GET", f"{CLIENTS}/{device.user}", query={"clientId": "unknown"})
        assert status == 404 and error["message"].endswith(f"may know its disconnects: {name}"), error
        assert ids(api, node=name) == [] and api.get(TOP)["missingNodes"] == [name]
        presence = f"/mainstay/v1/devices/{other.user}/presence"
        until("the reason is recorded", lambda: (now := api.get(presence)).get("time") and now["reason"] == "node_down", SECONDS)
        details = get(api, other, "earlier")
        assert not details.get("disconnects") and details["missingNodes"] == [name], "it was offline before its node failed"
        assert cluster.iot("device", "explain", device.user)["findings"][0]["code"] == "node_down"
