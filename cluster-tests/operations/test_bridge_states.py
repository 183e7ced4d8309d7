"""What the center reports of a site's bridge, however its connection ends. A raw MQTT 5 client acts as the bridge."""

import shlex
import signal
from typing import Any

import pytest
from support import admin
from support.api import Api
from support.client5 import Client5
from support.cluster import Cluster
from support.packets import Login, Will
from support.polling import until
from support.spaces import Space, unique

from test_attention import V1, items, tenant, with_role

WAIT = 20
STATE = "$SYS/broker/connection/{}/state".format


def connect_site(space: Space, login: Login, node: int = 0, state: dict[str, Any] | None = None, **fields: Any) -> Client5:
    """`state` has the properties of its retained 1."""
    site = space.client5(login, "plant-1", node, user=[("mainstay-origin", "1")], **fields)
    site.publish(STATE("plant-1"), "1", retain=True, **state or {})
    return site


def bridges(api: Api, space: Space | None = None, kind: str = "bridge_offline") -> list[dict[str, Any]]:
    return [item for item in items(api, space) if item["kind"] == kind]


def wait_offline(space: Space, *client_ids: str, node: int = 0) -> None:
    def is_listed() -> bool:
        return sorted(item["clientId"] for item in bridges(space.cluster.apis[node], space)) == sorted(client_ids)

    until(f"exactly {client_ids} are listed as offline", is_listed, WAIT, 0.1)


def run(cluster: Cluster, command: str) -> None:
    code, _, err = cluster.run(*shlex.split(command)[1:])
    assert code == 0, (command, err)


def delete(space: Space) -> None:
    """A bridge that is left behind would stay in the status of a shared cluster."""
    space.cluster.apis[0].good("DELETE", f"/iot-broker/v1/brokers/{space.id}")


def test_status_names_an_offline_bridge_until_it_returns_or_is_dismissed() -> None:
    with Cluster(1) as cluster, tenant(cluster, "acme") as space, tenant(cluster, "zenith"):
        def wait_gauge(value: int) -> None:
            line = f"mainstay_bridges_offline {value}"
            until(line, lambda: line in admin.metrics(cluster.nodes[0]), WAIT, 0.1)

        login = space.user("plant-1")
        connect_site(space, login).reset()
        wait_offline(space, "plant-1")
        wait_gauge(1)
        code, out, _ = cluster.run("status")
        assert code == 0 and "cluster: healthy" in out, out
        assert 'The bridge "plant-1" of the broker "plant" in the folder acme is offline' in out, out
        assert not bridges(with_role(cluster, "viewer", "zenith"))

        site = connect_site(space, login)
        wait_offline(space)
        wait_gauge(0)
        site.disconnect()
        wait_offline(space, "plant-1")
        (item,) = bridges(with_role(cluster, "viewer", "acme"))
        assert item["severity"] == "WARNING" and item["advice"]
        run(cluster, item["command"])
        wait_offline(space)

        # Mosquitto's bridge sets the will itself.
        mosquitto = space.client5(login, "host.uplink", will=Will(STATE("host.uplink"), "0", 1, True))
        mosquitto.drop()
        wait_offline(space, "host.uplink")
        for role, folder, status in [("viewer", "acme", 403), ("editor", "zenith", 404), ("editor", "acme", 200)]:
            api = with_role(cluster, role, folder)
            assert api.call("POST", f"{V1}/spaces/{space.id}/retained:delete", {"topic": STATE("host.uplink")})[0] == status
        wait_offline(space)

        connect_site(space, login)
        cluster.kill_and_start()
        wait_offline(space, "plant-1")
        wait_gauge(1)
        assert not cluster.panics()


def test_many_states_are_counted_and_a_client_id_stays_text(cluster: Cluster) -> None:
    folder, odd = unique("acme"), "'; echo $HOME `id`\n\x1b[31m"
    with tenant(cluster, folder) as space:
        viewer, client = with_role(cluster, "viewer", folder), space.client5(space.user("device"))
        client_ids = [odd, *(f"site-{number}" for number in range(24))]
        for client_id in client_ids:
            client.publish(STATE(client_id), "0", retain=True)
        response = viewer.get(f"{V1}/attention")
        assert (len(response.get("items", [])), response.get("totalItems")) == (10, "25")
        first = response["items"][0]
        assert first["clientId"] == odd and first["description"].isprintable()
        assert shlex.split(first["command"])[:4] == ["mainstay", "topic", "delete", STATE("CLIENT_ID")]
        for client_id in client_ids:
            client.publish(STATE(client_id), "", retain=True)
        assert not bridges(viewer)


def test_a_wrong_clock_is_listed_until_the_bridge_reconnects(cluster: Cluster) -> None:
    with Space(cluster) as space:
        api, login = cluster.apis[0], space.user("plant-1")
        for seconds, words in [(7200, "2 hours ahead of"), (-90, "90 s behind")]:
            connect_site(space, login, state={"user": [("mainstay-clock-difference", str(seconds))]})
            found = bridges(api, space, "bridge_clock_wrong")
            assert len(found) == 1 and words in found[0]["description"], found
        run(cluster, found[0]["command"])
        wait_offline(space, "plant-1")
        connect_site(space, login)
        assert not items(api, space)
        delete(space)


@pytest.mark.parametrize("change", ["delete", "disable", "passwd"])
def test_a_site_that_is_locked_out_is_offline(cluster: Cluster, change: str) -> None:
    with Space(cluster) as space:
        connect_site(space, space.user("plant-1"))
        space.cli("user", change, "plant-1")
        wait_offline(space, "plant-1")
        space.cli("topic", "delete", STATE("plant-1"))


@pytest.mark.parametrize("session", [{}, {"clean": False, "session_expiry": 60}], ids=["clean", "persistent"])
def test_a_takeover_on_any_node_ends_as_connected(three_nodes: Cluster, session: dict[str, Any]) -> None:
    with Space(three_nodes) as space:
        login = space.user("plant-1")
        watcher = space.client5(login)
        assert watcher.subscribe(STATE("+")) == [1]
        for node in 0, 0, 1, 2:
            site = connect_site(space, login, node, **session)
        site.publish(STATE("plant-1"), "end")
        assert [message.payload for message in watcher.until(b"end")] == [b"1", *[b"0", b"1"] * 3]
        assert not bridges(three_nodes.apis[2], space)
        delete(space)


@pytest.mark.long
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM], ids=["failure", "drain"])
def test_a_site_is_offline_when_its_node_ends(number: int) -> None:
    with Cluster(3, default_timing=True) as cluster, Space(cluster) as space:
        login = space.user("plant-1")
        connect_site(space, login, node=2)
        cluster.end_node(2, number)
        wait_offline(space, "plant-1")
        connect_site(space, login, node=1)
        wait_offline(space)
        assert not cluster.panics()
