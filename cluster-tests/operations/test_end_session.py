"""DisconnectClient and DeleteSession, called on another node than the client's."""

import json
import time

import pytest

from support import admin
from support.api import Api
from support.packets import Will
from support.polling import until
from support.spaces import Space

ADMINISTRATIVE_ACTION = 0x98


@pytest.fixture
def fleet(three_nodes):
    with Space(three_nodes, "registry") as fleet:
        yield fleet


def end(api, verb, principal, client_id):
    return api.call("POST", f"/mainstay/v1/clients/{principal}:{verb}", {"clientId": client_id})


def audit_lines(cluster, event, resource):
    return [line for line in cluster.output().splitlines() if f"iot.mainstay.{event}" in line and resource in line]


def test_disconnect_publishes_the_will_and_keeps_the_session(three_nodes, fleet):
    device, back_end = fleet.device(), fleet.client(fleet.own)
    events, commands = f"$devices/{device.user}/events", f"$devices/{device.user}/commands"
    client = fleet.client5(device, "pump", node=1, clean=False, session_expiry=60, will=Will(events, qos=1))
    client.subscribe(commands)
    back_end.subscribe(events, "$presence/+")

    assert end(three_nodes.apis[2], "disconnect", device.user, "pump") == (200, {"wasConnected": True})
    client.expect_disconnect(ADMINISTRATIVE_ACTION)
    will, presence = back_end.receive(2)
    assert (will.topic, json.loads(presence.payload)["reason"]) == (events, "admin_action")
    status, again = end(three_nodes.apis[0], "disconnect", device.user, "pump")
    assert status == 200 and not again.get("wasConnected")

    back_end.publish(commands, "queued")
    resumed = fleet.client(device, "pump", clean=False)
    assert resumed.present and [message.payload for message in resumed.receive(1)] == [b"queued"]
    closed = "mainstay_connections_closed_total"
    until("the close is counted", lambda: admin.counted(three_nodes.nodes[1], closed, "reason").get("admin_action"), 30)
    logs = ["iot", "device", "logs", "--id", device.user]
    until("the connection log has it", lambda: "disconnected by an administrator" in three_nodes.run(*logs)[1], 10, 0.2)
    first, _ = audit_lines(three_nodes, "DisconnectClient", device.user)
    assert "pump" in first and "subject" in first


def test_the_will_delay_counts_from_the_disconnect(three_nodes, fleet):
    device, back_end = fleet.device(), fleet.client(fleet.own)
    back_end.subscribe("$devices/+/events")
    will = Will("$me/device/events", qos=1, properties={"will_delay": 1})
    fleet.client5(device, "pump", node=1, session_expiry=60, will=will)
    began = time.monotonic()
    assert end(three_nodes.apis[0], "disconnect", device.user, "pump")[0] == 200
    assert len(back_end.receive(1, 10)) == 1
    assert time.monotonic() - began > 0.9


@pytest.mark.parametrize("is_connected", [True, False])
def test_delete_session_removes_subscriptions_queue_and_membership(three_nodes, fleet, is_connected):
    device, api = fleet.client(fleet.device()), three_nodes.apis[2]
    client = fleet.client(fleet.own, "back end", node=1, clean=False, acknowledge=False)
    client.subscribe("$devices/+/events", "$share/workers/$registries/+/events")
    if not is_connected:
        client.disconnect(10)
    for number in range(3):
        device.publish("$me/device/events", str(number))
    groups = f"/mainstay/v1/spaces/{fleet.id}/groups"
    assert len(api.get(groups)["groups"]) == 1

    status, response = end(api, "deleteSession", fleet.id, "back end")
    assert (status, response.get("wasConnected", False), response["deletedMessages"]) == (200, is_connected, "3")
    assert not is_connected or client.wait_closed()
    assert not api.get(groups).get("groups")
    assert end(api, "deleteSession", fleet.id, "back end")[0] == 404
    assert not fleet.client(fleet.own, "back end", clean=False).present
    until("both calls are audited", lambda: len(audit_lines(three_nodes, "DeleteSession", fleet.id)) == 2, 30)


@pytest.mark.parametrize("verb", ["disconnect", "deleteSession"])
def test_only_an_editor_of_the_folder_may_end_a_session(cluster, broker, verb):
    def call(role, folder):
        token = json.loads(cluster.local("token", "create", "--role", role, "--folder", folder, "--json"))["token"]
        return end(Api(cluster.apis[0].address, token, cluster.ca), verb, broker.id, "target")[0]

    client, bystander = broker.client(broker.own, "target"), broker.client(broker.own)
    assert [call(role, cluster.folder_id) for role in ("publisher", "viewer", "operator")] == [403] * 3
    assert call("admin", "other-tenant") == 404
    client.ping()
    assert call("editor", cluster.folder_id) == 200
    assert client.wait_closed()
    bystander.ping()
