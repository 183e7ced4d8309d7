"""An integration under test: changed by the command line, observed through the API."""

import contextlib
import http.client
from collections.abc import Callable
from typing import Any, NamedTuple

from support.cluster import Cluster
from support.polling import until

WAIT = 60.0
# A frozen node must not take the whole deadline of a wait.
STATUS_SECONDS = 10


class Status(NamedTuple):
    # RUNNING, RETRYING or PAUSED.
    state: str
    # The name of the node that forwards.
    node: str
    last_error: str
    backlog_messages: int
    backlog_bytes: int
    holds_publishers: bool
    dead_letters: int
    delivered: int
    dropped: int
    filtered: int

    @classmethod
    def read(cls, body: dict[str, Any]) -> "Status":
        """JSON omits default values, and has 64-bit numbers as strings."""
        return cls(
            state=body.get("state", ""),
            node=body.get("node", ""),
            last_error=body.get("lastError", ""),
            backlog_messages=int(body.get("backlogMessages", 0)),
            backlog_bytes=int(body.get("backlogBytes", 0)),
            holds_publishers=body.get("holdsPublishers", False),
            dead_letters=int(body.get("deadLetters", 0)),
            delivered=int(body.get("delivered", 0)),
            dropped=int(body.get("dropped", 0)),
            filtered=int(body.get("filtered", 0)),
        )


class Integration:
    def __init__(self, cluster: Cluster, integration_id: str) -> None:
        self.cluster, self.id = cluster, integration_id
        self.path = f"/mainstay/v1/integrations/{integration_id}"

    def cli(self, command: str, *flags: str, node: int = 0) -> Any:
        """The JSON of `iot integration COMMAND ID FLAGS`, which must succeed. COMMAND may be "dead-letters replay"."""
        return self.cluster.iot("integration", *command.split(), self.id, *flags, node=node)

    def get(self, suffix: str) -> Any:
        """The body of a GET below the integration's path, from the first node that can serve it."""
        responses = []

        def attempt() -> bool:
            for api in self.cluster.apis:
                with contextlib.suppress(OSError, http.client.HTTPException):
                    responses.append(api.call("GET", self.path + suffix, seconds=STATUS_SECONDS))
                    if responses[-1][0] < 500:
                        return True
            return False

        until(lambda: f"a node serves {self.path}{suffix}: {responses[-1:]}", attempt, WAIT, 0.2)
        code, body = responses[-1]
        assert code == 200, f"GET {self.path}{suffix}: {code} {body}"
        return body

    def status(self) -> Status:
        return Status.read(self.get("/status"))

    def dead_letters(self) -> list[dict[str, Any]]:
        """The first 1,000, as the API's JSON has them."""
        return list(self.get("/deadLetters?pageSize=1000").get("deadLetters", []))

    def owner(self) -> int:
        """The index of the node that forwards."""
        name = self.wait("a node owns the integration", lambda status: status.node).node
        return [node["name"] for node in self.cluster.nodes].index(name)

    def wait(self, what: str, condition: Callable[[Status], object], seconds: float = WAIT) -> Status:
        """The first status that meets the condition."""
        def attempt() -> Status | None:
            status = self.status()
            return status if condition(status) else None

        return until(lambda: f"{what}: {self.status()}", attempt, seconds, 0.1)

    def wait_drained(self, seconds: float = WAIT) -> Status:
        """Waits until every acknowledged message is delivered, dropped or a dead letter."""
        return self.wait("the backlog is empty", lambda status: status.backlog_messages == 0, seconds)

    def wait_error(self, text: str = "", seconds: float = WAIT) -> Status:
        """Waits until it is retrying after an error that contains the text."""
        return self.wait(f"it retries after {text!r}", lambda one: one.state == "RETRYING" and text in one.last_error, seconds)
