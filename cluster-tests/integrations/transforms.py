"""What the tests of transforms share: integrations made through the API, and a node's worker processes."""

import contextlib
from pathlib import Path
from typing import Any

from integration import Integration
from source import Source, new_api, unique

INTEGRATIONS = "/mainstay/v1/integrations"
REPUBLISH: dict[str, Any] = {"republish": {}}


def request(source: Source, program: str, target: dict[str, Any], topic: str = "#", **delivery: object) -> dict[str, Any]:
    return {
        "name": unique("integration"), source.field: source.id, "target": target, "mqttTopics": [topic],
        "delivery": {"batchCutoff": "0.01s", **delivery}, **({"transform": program} if program else {}),
    }


def create(source: Source, program: str, target: dict[str, Any], topic: str = "#", **delivery: object) -> Integration:
    created = new_api(source.cluster).good("POST", INTEGRATIONS, request(source, program, target, topic, **delivery))
    source.integrations.append(Integration(source.cluster, created["id"]))
    return source.integrations[-1]


def workers(node: dict[str, Any]) -> list[int]:
    """The process IDs of a node's workers."""
    found = []
    for children in Path(f"/proc/{node['pid']}/task").glob("*/children"):
        with contextlib.suppress(OSError):
            for pid in children.read_text().split():
                if b"--transform-worker" in Path(f"/proc/{pid}/cmdline").read_bytes():
                    found.append(int(pid))
    return found
