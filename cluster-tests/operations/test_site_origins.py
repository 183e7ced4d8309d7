"""Who may date a message with the user property mainstay-origin, and what the center makes of it."""

import http.server
import json
import queue
import threading
import time
from collections.abc import Iterator
from datetime import datetime
from typing import Any

import pytest
from support import admin
from support.client5 import Client5
from support.cluster import Cluster
from support.packets import Login
from support.polling import until
from support.spaces import Space, cli

WAIT = 20
PROPERTY = "mainstay-origin"
PAYLOAD_FORMAT_INVALID = 0x99
# In Unix seconds.
PAST = 1_700_000_000


class Center(Space):
    """A broker whose messages reach a subscriber and a webhook."""

    def __init__(self, cluster: Cluster, url: str, events: queue.Queue[Any]) -> None:
        super().__init__(cluster)
        self.events = events
        self.cli("integration", "add", "history", "--topic", "plant/#", "--webhook", url, "--webhook-body", "plain")
        self.subscriber = self.client5(self.own)
        assert self.subscriber.subscribe("plant/#") == [1]

    def offer(self, login: Login | None, client_id: str = "uplink") -> tuple[Client5, str]:
        """A client that offers origins, and the response in its CONNACK."""
        client = self.client5(login, client_id, user=[(PROPERTY, "1")])
        return client, dict(client.connack.properties.get("user", [])).get(PROPERTY, "")

    def send(self, client: Client5, *user: tuple[str, str], retain: bool = False) -> tuple[dict[str, Any], list[tuple[str, str]]]:
        """The webhook's event with its time in Unix seconds, and the user properties that the subscriber gets."""
        client.publish("plant/press", "7", retain=retain, user=list(user))
        event, properties = self.events.get(timeout=WAIT), self.subscriber.message().properties or {}
        return event | {"time": datetime.fromisoformat(event["time"]).timestamp()}, properties.get("user", [])


@pytest.fixture
def center(cluster: Cluster) -> Iterator[Center]:
    events: queue.Queue[Any] = queue.Queue()

    class Webhook(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            events.put(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Webhook) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        with Center(cluster, f"http://127.0.0.1:{server.server_port}/", events) as center:
            yield center
        # Deleting the broker also removes its bridges from the status of the shared cluster.
        cluster.apis[0].good("DELETE", f"/iot-broker/v1/brokers/{center.id}")
        server.shutdown()


def origin(seconds: int = PAST, serial: int = 1) -> tuple[str, str]:
    return PROPERTY, f"{seconds * 10**9} {serial} 0 live press 1"


def is_now(seconds: float) -> bool:
    return abs(seconds - time.time()) < 3 * WAIT


@pytest.mark.parametrize("retain", [False, True])
def test_a_repeat_has_the_same_id_and_another_login_cannot_take_it(center: Center, retain: bool) -> None:
    first, second = center.user("plant-1"), center.user("plant-2", "--rule", "allow publish plant/#",
                                                        "--rule", "allow publish $SYS/broker/connection/uplink/state")
    event, seen = center.send(center.offer(first)[0], ("unit", "bar"), origin(), retain=retain)
    assert (event["time"], event["username"], event["client_id"]) == (PAST, "plant-1", "press 1")
    assert seen == [("unit", "bar")]

    site, response = center.offer(first)
    assert response.startswith("1 ") and is_now(int(response[2:]) / 10**9)
    repeat, seen = center.send(site, origin(), retain=retain)
    assert (repeat["id"], repeat["time"], seen) == (event["id"], PAST, [])
    following, _ = center.send(site, origin(serial=2), retain=retain)
    of_other, _ = center.send(center.offer(second)[0], origin(), retain=retain)
    assert of_other["time"] == PAST and len({event["id"], following["id"], of_other["id"]}) == 3


def test_only_a_login_that_may_publish_its_state_can_date_a_message(center: Center) -> None:
    narrow = center.user("device", "--rule", "allow publish plant/#",
                         "--rule", "allow publish $SYS/broker/connection/other/state")
    center.cli("user", "add", "--anonymous", "--role", "readwrite")
    center.cli("route", "set", "--listener", "mqtt", "--allow-anonymous")
    try:
        offers = [center.offer(narrow), center.offer(None)]
        without_offer = center.client5(center.user("plant-1"), "uplink")
        for client in [*(client for client, _ in offers), without_offer]:
            for text in origin(), (PROPERTY, "malformed"):
                event, seen = center.send(client, text)
                assert is_now(event["time"]) and event["client_id"] == "uplink" and seen == [text]
        assert [response for _, response in offers] == ["denied", "denied"]
    finally:
        cli(center.cluster, "route", "delete", "--listener", "mqtt")


def test_a_malformed_origin_is_refused_and_explained(center: Center) -> None:
    site, _ = center.offer(center.user("plant-1"))
    for text in "", "soon", "-1 1 0 live press", "1 1 0 late press":
        assert site.try_publish("plant/refused", "7", user=[(PROPERTY, text)]) == PAYLOAD_FORMAT_INVALID
    assert center.send(site, origin())[0]["topic"] == "plant/press"
    line = f"publish refused: the user property {PROPERTY} is malformed"
    until("the refusal is logged", lambda: line in center.run("logs")[1], WAIT, 0.2)
    explanation = center.run("user", "explain", "plant-1")[1]
    assert f"{PROPERTY} is malformed" in explanation and "limit" not in explanation, explanation
    site.publish("plant/refused", "7", qos=0, user=[(PROPERTY, "soon")])
    site.expect_disconnect(PAYLOAD_FORMAT_INVALID)


def test_a_time_far_ahead_is_replaced_and_counted(center: Center) -> None:
    def counted() -> float:
        return admin.number_of(center.cluster.nodes[0], "mainstay_bridge_future_messages_total")

    site, _ = center.offer(center.user("plant-1"))
    soon = int(time.time()) + 200
    assert center.send(site, origin(soon))[0]["time"] == soon
    before = counted()
    event, _ = center.send(site, origin(soon + 3600))
    assert is_now(event["time"]) and event["client_id"] == "press 1"
    until("the message is counted", lambda: counted() == before + 1, WAIT, 0.1)
