"""Compares what a target received with what the broker acknowledged."""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from servers.received import Received


class Audit(NamedTuple):
    distinct: int
    repeats: int
    has_ids: bool
    problems: list[str]


def audit(acknowledged: Mapping[str, Sequence[bytes]], received: Iterable[Received]) -> Audit:
    """`acknowledged` has each topic's payloads in order; all differ. Other topics are ignored.

    Other payloads may arrive too: the broker may have stored a message whose PUBACK was lost.
    """
    # For each topic, the ID of each payload, in the order of first arrival.
    first: dict[str, dict[bytes, str | None]] = {topic: {} for topic in acknowledged}
    total, changed = 0, []
    for message in received:
        if (ids := first.get(message.topic)) is not None:
            total += 1
            if ids.setdefault(message.payload, message.id) != message.id:
                changed.append(message.payload)
    missing, early = [], []
    for topic, payloads in acknowledged.items():
        missing += [payload for payload in payloads if payload not in first[topic]]
        wanted = set(payloads)
        arrived = (payload for payload in first[topic] if payload in wanted)
        expected = (payload for payload in payloads if payload in first[topic])
        early += [payload for payload, due in zip(arrived, expected, strict=True) if payload != due]
    all_ids = [one for ids in first.values() for one in ids.values()]
    kinds = {"are missing": missing, "first arrived out of order": early, "were repeated with another ID": changed}
    problems = [f"{len(some)} messages {kind}, such as {some[0].strip()!r}" for kind, some in kinds.items() if some]
    if shared := len(all_ids) - all_ids.count(None) - len(set(all_ids) - {None}):
        problems.append(f"{shared} messages have the ID of another one")
    return Audit(len(all_ids), total - len(all_ids), None not in all_ids, problems)
