"""What the clients of the large fleet saw, from the lines that `mqload devices` prints, and which guarantees that violates."""

import collections
import dataclasses
from collections.abc import Collection

# Client IDs of the back end: the members of the shared subscription, and an ordinary subscriber of the wills.
MEMBER, OBSERVER = "member-", "observer"

# A client ID with the number of one of its connections or messages.
Numbered = tuple[str, int]


@dataclasses.dataclass
class Events:
    node_of: dict[Numbered, int] = dataclasses.field(default_factory=dict)
    online: set[Numbered] = dataclasses.field(default_factory=set)
    subscribed: set[str] = dataclasses.field(default_factory=set)
    # Connections that closed after their CONNACK, and before it, with the reason.
    lost: dict[Numbered, str] = dataclasses.field(default_factory=dict)
    failed: dict[Numbered, str] = dataclasses.field(default_factory=dict)
    without_session: set[Numbered] = dataclasses.field(default_factory=set)
    published: int = 0
    acknowledged: set[Numbered] = dataclasses.field(default_factory=set)
    delivered: collections.Counter[Numbered] = dataclasses.field(default_factory=collections.Counter)
    group_wills: collections.Counter[Numbered] = dataclasses.field(default_factory=collections.Counter)
    observed_wills: collections.Counter[Numbered] = dataclasses.field(default_factory=collections.Counter)
    stopped: int = 0

    def add(self, line: str) -> None:
        match line.split():
            case ["connecting", client, number, node]:
                self.node_of[client, int(number)] = int(node)
            case ["accepted", client, number, present]:
                self.online.add((client, int(number)))
                if client in self.subscribed and present == "0":
                    self.without_session.add((client, int(number)))
            case ["subscribed", client]:
                self.subscribed.add(client)
            case ["closed", client, number, *reason]:
                connection = client, int(number)
                (self.lost if connection in self.online else self.failed)[connection] = " ".join(reason)
                self.online.discard(connection)
            case ["published", _, _]:
                self.published += 1
            case ["acknowledged", client, number]:
                self.acknowledged.add((client, int(number)))
            case ["received", _, "message", client, number]:
                self.delivered[client, int(number)] += 1
            case ["received", receiver, "will", client, number]:
                (self.observed_wills if receiver == OBSERVER else self.group_wills)[client, int(number)] += 1
            case ["stopped"]:
                self.stopped += 1
            case _:
                raise RuntimeError(f"mqload devices printed an unknown event: {line!r}")

    def violations(self, killed: int) -> dict[str, Collection[Numbered]]:
        """The connections or messages that violate each guarantee, once the node `killed` is down and all has arrived."""
        with_will = {connection for connection in self.lost if not connection[0].startswith((MEMBER, OBSERVER))}
        found: dict[str, Collection[Numbered]] = {
            "clients of surviving nodes were disconnected": [one for one in self.lost if self.node_of[one] != killed],
            "sessions were lost": self.without_session,
            "acknowledged messages were lost": self.acknowledged - self.delivered.keys(),
        }
        for receiver, wills in ("the group", self.group_wills), ("an ordinary subscriber", self.observed_wills):
            found[f"wills did not reach {receiver}"] = with_will - wills.keys()
            found[f"wills reached {receiver} more than once"] = [one for one, count in wills.items() if count > 1]
            # The cluster may have accepted a connection whose CONNACK never arrived.
            found[f"wills of open connections reached {receiver}"] = wills.keys() - with_will - self.failed.keys()
        return {what: cases for what, cases in found.items() if cases}
