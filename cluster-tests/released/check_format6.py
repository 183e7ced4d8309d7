"""The comparisons of check_data.py for the part `format_6` of a manifest, which make_format6.py writes.

Packet IDs in flight, transforms, revoked sign-ins and the grants of last logins need no new kind of comparison, and are in
earlier parts."""

import re
import shutil
import time
import urllib.parse
from collections.abc import Callable
from pathlib import Path
from typing import Any

from support import admin, packets
from support.packets import PUBCOMP, PUBREC, PUBREL, Message

from check_data import Report, Subject, happens, mark
from check_format3 import FOR_EVER, V1, call
from check_format5 import Json, compare, read_messages, read_replay, read_stream
from mqtt5 import Mqtt5, connect

LEVEL = 10
FOLLOWER_TIME = re.compile(r"mainstay_backup_follower_(?:timestamp|deadline)_seconds (\S+)")


# ------------------------------------------------------------------ the continuous backup
def key_flags(part: Json, directory: Path) -> list[str]:
    flags = []
    for at, key in enumerate(part["keys"]):
        (file := directory / f"backup-{at}.key").write_text(key + "\n")
        flags += ["--key-file", str(file)]
    return flags


def check_ticks(cluster: Subject, ticks: Json, count: int, report: Report, when: str = "") -> None:
    """A retained message, a queue and a stream have the numbers up to `count`, and no later one."""
    want = [str(n + 1) for n in range(count)]
    client = connect(cluster, ticks["login"], "ticks", clean=False, session_expiry=FOR_EVER)
    report.same(f"{when}ticks in the queue", [mark(message.payload) for message in client.collect(count, quiet=0.3)], want)
    client.subscribe("ticks", 1)
    report.same(f"{when}the retained tick", [mark(message.payload) for message in client.collect(1, quiet=0.1)], want[-1:])
    client.disconnect()
    report.same(f"{when}ticks in the stream", [row[3] for row in read_messages(cluster, ticks["path"])[0]], want)


def restore_bucket(cluster: Subject, bucket: str, part: Json, report: Report) -> list[str]:
    """Restores and starts each recorded time, and the latest. Returns the flags for the time that the manifest describes."""
    keys, data = key_flags(part, cluster.folder), cluster.data / "n0"
    *earlier, (last, count) = part["times"]
    for at, ticks in [*earlier, ("latest", part["ticks"]["count"])]:
        flags = [*keys, *([] if at == "latest" else ["--at", at]), "--pause-integrations", "--data", data]
        status, _, error = cluster.cli("backup", "restore", bucket, *flags, remote=False)
        if report.same(f"bucket at {at}: status of the restore ({error.strip()[-300:]})", status, 0):
            cluster.start()
            check_ticks(cluster, part["ticks"], ticks, report, f"bucket at {at}: ")
            cluster.stop()
        shutil.rmtree(data, ignore_errors=True)
    part["ticks"]["count"] = count
    return [*keys, "--at", last]


def read_follower(cluster: Subject, node: int = 0) -> list[float]:
    """The latest restorable time, and the deadline of the next confirmation."""
    return sorted(float(found[1]) for found in map(FOLLOWER_TIME.match, admin.metrics(cluster.nodes[node])) if found)


def check_follower(cluster: Subject, part: Json, report: Report, when: str) -> None:
    want = part["follower_before" if cluster.is_restored else "follower"]
    for node in range(cluster.count):
        happens("the times are reported", lambda node=node: read_follower(cluster, node) == want, 15)
        report.same(f"{when}times of the backup follower at n{node}", read_follower(cluster, node), want)


def check_backup_token(cluster: Subject, third: Json, secret: str, report: Report) -> None:
    requests = [
        ("POST", f"{V1}/backups:confirmFollower", {}),
        ("GET", f"{V1}/tokens"),
        ("GET", f"{V1}/spaces/{third['space']}/users"),
    ]
    statuses = [cluster.api(*request, token=secret)[0] for request in requests]
    report.same("the token with the role backup: confirms, lists tokens, lists users", statuses, [200, 403, 403])


# ------------------------------------------------------------------ persistent sessions
def unacknowledged(cluster: Subject, user: str) -> list[str]:
    """The topics of the messages that `explain` names."""
    findings = call(cluster, "GET", f"/clients/{user}/explanation").get("findings", [])
    return [one.get("topic") for one in findings if one["code"] == "message_unacknowledged"]


def check_unacknowledged(cluster: Subject, one: Json, report: Report, when: str) -> None:
    report.same(f"{when}unacknowledged messages of {one['user']}", unacknowledged(cluster, one["user"]), [one["topic"]])


def check_copies(cluster: Subject, one: Json, report: Report, node: int) -> None:
    """Each retained message that was not acknowledged arrives once, without a new SUBSCRIBE."""
    want = sorted({f"values/{n}" for n in range(one["values"])} - set(one["acknowledged"]))
    client = connect(cluster, one["login"], one["client"], node, clean=False, session_expiry=FOR_EVER)
    got = sorted(message.topic for message in client.collect(len(want), quiet=0.5) if message.retain)
    compare(report, f"retained messages that wait for {one['client']!r} at n{node}", want, got)
    client.disconnect()


def check_unreleased(cluster: Subject, one: Json, report: Report, node: int) -> None:
    """With the ID of an unreleased message, the same content is a resend, and other content is a new message."""
    following = read_stream(cluster, one["path"])["nextOffset"]
    client = connect(cluster, one["login"], "unreleased", node, clean=False, acknowledge=False, session_expiry=FOR_EVER)
    for packet_id, payload in ((1, one["first"]), (2, "other content")):
        client.begin("once", payload.encode(), 2, packet_id=packet_id, dup=True)
        client.expect_id(PUBREC, packet_id)
        client.send(packets.answer(PUBREL, packet_id))
        client.expect_id(PUBCOMP, packet_id)
    client.disconnect()

    def new() -> list[str]:
        return [row[3] for row in read_messages(cluster, one["path"], f"offset:{following}")[0]]

    happens("the new message is recorded", lambda: "other content" in new(), 10)
    report.same(f"new messages of {one['path']} with unreleased packet IDs", new(), ["other content"])


# ------------------------------------------------------------------ streams
def resume(cluster: Subject, reader: Json, count: int, node: int, **more: Any) -> tuple[Mqtt5, list[tuple[Message, int]]]:
    """The connection, and at least `count` messages with their offsets."""
    client = connect(cluster, reader["login"], reader["client"], node, **more)
    if client.subscribe(reader["filter"], 1) != 1:
        raise RuntimeError(f"{reader['client']} cannot subscribe to {reader['filter']}")
    return client, [(message, int(message.properties["user"][-1][1])) for message in client.collect(count, quiet=0.2)]


def check_position(cluster: Subject, reader: Json, report: Report, node: int) -> None:
    client, got = resume(cluster, reader, len(reader["offsets"]), node)
    client.disconnect()
    what = f"offsets that {reader['client']!r} gets of {reader['filter']} at n{node}"
    compare(report, what, reader["offsets"], [offset for _, offset in got])


def is_start_dropped(cluster: Subject, path: str, start: str) -> bool:
    return call(cluster, "GET", f"{path}/messages?pageSize=1&from={urllib.parse.quote(start)}").get("startDropped", False)


def check_dropped(cluster: Subject, part: Json, report: Report, when: str) -> None:
    for path, start, want in part["dropped"]:
        report.same(f"{when}{path} has dropped messages since {start}", is_start_dropped(cluster, path, start), want)


def check_outcome(cluster: Subject, one: Json, report: Report, node: int) -> None:
    """The messages that were pending have been delivered since, and count for their replay."""

    def found() -> Json:
        replay = read_replay(cluster, one["id"], node)
        return {key: replay.get(key) for key in one["end"]}

    happens("the outcomes are counted", lambda: found() == one["end"], 20)
    report.same(f"outcomes of the replay into {one['id']}", found(), one["end"])


def check_new_stream(cluster: Subject, third: Json, part: Json, report: Report) -> None:
    """After a restore, even a new stream begins beyond all offsets of the former cluster."""
    call(cluster, "POST", f"/spaces/{third['space']}/streams", {"name": "check-new", "mqttTopics": ["unused/#"]})
    first = read_stream(cluster, f"/spaces/{third['space']}/streams/check-new")["nextOffset"]
    report.same(f"a new stream begins at {first}, which is {part['first_offset']} or more", first >= part["first_offset"], True)


# ------------------------------------------------------------------ the cluster
def check_sign_in(cluster: Subject, one: Json, report: Report, node: int) -> None:
    """A session lasts a day by the wall clock, and is then refused."""
    status, caller = cluster.api("GET", f"{V1}/caller", token=one["secret"], node=node)
    if abs(time.time() - one["ends"]) > 60:
        want = [one["name"], one["role"], one["folder"]] if time.time() < one["ends"] else 401
        got = [caller.get(key, "") for key in ("name", "role", "folderId")] if status == 200 else status
        report.same(f"session of {one['name']} at n{node}", got, want)


def finalize(cluster: Subject, report: Report) -> None:
    """The last step of a rolling upgrade with `cluster.finalize = "manual"`."""

    def run() -> tuple[int, str, str]:
        return cluster.cli("cluster", "finalize", "--data", cluster.data, remote=False)

    def has_risen() -> bool:
        return cluster.status().get("feature_level", 0) >= LEVEL

    report.same("the feature level has risen before `cluster finalize`", has_risen(), False)
    happens("the level rises", lambda: not run()[0] and has_risen(), 30)
    report.same(f"cluster finalize ({run()[2].strip()}): the feature level is {LEVEL} or more", has_risen(), True)


def check_state(cluster: Subject, part: Json, report: Report, attempt: Callable[..., None], when: str = "") -> None:
    """What can be compared without changing it."""
    attempt(check_follower, part, report, when)
    attempt(check_dropped, part, report, when)
    for one in part["unacknowledged"]:
        attempt(check_unacknowledged, one, report, when)


def check_all(cluster: Subject, third: Json, part: Json, report: Report, attempt: Callable[..., None]) -> None:
    """Follows check_format5.check_all."""
    attempt(check_ticks, part["ticks"], part["ticks"]["count"], report)
    for key, check in (
        ("copies", check_copies),
        ("unreleased", check_unreleased),
        ("readers", check_position),
        ("outcomes", check_outcome),
        ("sign_ins", check_sign_in),
    ):
        for at, one in enumerate(part[key]):
            attempt(check, one, report, at % cluster.count)
    attempt(check_new_stream, third, part, report)
    if "backup_token" in part:
        attempt(check_backup_token, third, part["backup_token"], report)
