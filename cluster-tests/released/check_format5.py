"""The comparisons of check_data.py for the part `format_5` of a manifest, which make_format5.py writes.

Logins, sessions and backlogs that need no new kind of comparison are in the parts `format_3` (`third` here) and `format_4`."""

import base64
import datetime
import json
import re
import urllib.parse
import urllib.request
from collections.abc import Callable
from typing import Any

from check_data import Report, Subject, compare_list, fields, happens, mark
from check_format3 import FOR_EVER, V1, call, check_login, compare_messages, drain
from check_format4 import apply, check_webhook, units
from mqtt5 import connect
from targets import Targets

Json = dict[str, Any]
# The fields of a message in the API that its publisher determines.
PUBLISHER = ("qos", "contentType", "userProperties", "username", "deviceId", "clientId")
LISTED = 10  # The API lists at most this many attention items of one kind.
SKIPPED = 2**32  # A restore skips at least this many offsets.


def line(values: Any) -> str:
    return json.dumps(values, sort_keys=True, ensure_ascii=False)


def compare(report: Report, what: str, want: list[Any], got: list[Any]) -> None:
    right, wrong = compare_list([(line(one), True) for one in want], [line(one) for one in got])
    report.ok(right)
    report.fails(what, wrong) if wrong else report.ok()


# ------------------------------------------------------------------ streams
def micros(time: str) -> int:
    return (
        round(datetime.datetime.strptime(time, "%Y-%m-%dT%H:%M:%S" + (".%f%z" if "." in time else "%z")).timestamp() * 1000)
        * 1000
    )


def read_stream(cluster: Subject, path: str, node: int = 0) -> Json:
    """Its settings and counts; the size and age depend on the stored form and the clock."""
    found = call(cluster, "GET", path, node=node)
    counts = {key: int(found.get(key, 0)) for key in ("messages", "firstOffset", "nextOffset", "evicted")}
    if "readers" in found:
        readers = ({key: value for key, value in one.items() if key != "retentionPercent"} for one in found["readers"])
        found["readers"] = sorted(readers, key=line)
    return {**{key: value for key, value in found.items() if key not in ("bytes", "age")}, **counts}


def read_messages(cluster: Subject, path: str, start: str = "earliest", node: int = 0) -> tuple[list[Any], int]:
    """([offset, time, topic, payload, all else] of each message, how many were missed)"""
    rows, missed = [], 0
    while True:
        page = call(cluster, "GET", f"{path}/messages?pageSize=1000&from={urllib.parse.quote(start)}", node=node)
        missed += int(page.get("missed", 0))
        for offset, one in ((int(one.get("offset", 0)), one["message"]) for one in page.get("messages", [])):
            rows.append(
                [
                    offset,
                    one["time"],
                    one["topic"],
                    mark(base64.b64decode(one.get("payload", ""))),
                    {key: one[key] for key in PUBLISHER if key in one},
                ]
            )
        if not page.get("hasMore"):
            return rows, missed
        start = f"offset:{page['nextOffset']}"


def subscribe_to(cluster: Subject, stream: Json, count: int, node: int = 0) -> list[Any]:
    """[offset, time in microseconds, topic, payload, QoS and the publisher's properties] of each message, as MQTT 5 has them."""
    client = connect(cluster, stream["login"], "check-stream", node)
    code = client.subscribe(f"$stream/{stream['shown']['name']}@earliest", 1)
    if code != 1:
        raise RuntimeError(f"SUBACK {code:#x} for the stream {stream['shown']['name']}")
    rows = []
    for message in client.collect(count, quiet=0.1):
        *own, (_, time), (_, offset) = message.properties.pop("user")
        rows.append(
            [
                int(offset),
                int(time),
                message.topic,
                mark(message.payload),
                {"qos": message.qos, **message.properties, **({"user": list(map(list, own))} if own else {})},
            ]
        )
    client.drop()
    return rows


def check_stream(cluster: Subject, manifest: Json, stream: Json, report: Report, when: str = "") -> None:
    """At every node. After a restore, later offsets begin far ahead, which is no gap."""
    shapes, want = manifest["format_3"]["shapes"], stream["shown"]
    rows = [[*row[:4], shapes[row[4]]] for row in stream["messages"]]
    for node in range(cluster.count):
        what, got = f"{when}stream {want['name']!r} of {want['spaceId']} at n{node}", read_stream(cluster, stream["path"], node)
        if cluster.is_restored:
            report.same(
                f"{what}: offsets are skipped after a restore", got["nextOffset"] > want["nextOffset"] + SKIPPED // 2, True
            )
            got.update({key: want[key] for key in ("nextOffset", *([] if rows else ["firstOffset"]))})
        wrong = fields(what, got, want)
        report.fails("stream", wrong) if wrong else report.ok()
        found, missed = read_messages(cluster, stream["path"], "offset:0", node)
        compare(report, what, rows, found)
        report.same(f"{what}: missed from offset 0", missed, stream["missed"])
    for time in {row[1] for row in rows[len(rows) // 4 :: max(1, len(rows) // 3)]}:
        first = next(row[0] for row in rows if micros(row[1]) >= micros(time))
        report.same(
            f"{what}: the first offset from {time}",
            [row[0] for row in read_messages(cluster, stream["path"], time)[0][:1]],
            [first],
        )


def check_reader(cluster: Subject, third: Json, stream: Json, report: Report, node: int) -> None:
    rows = [
        [offset, micros(time), topic, payload, third["shapes"][shape]]
        for offset, time, topic, payload, _, shape in stream["messages"]
        if shape is not None
    ]
    compare(
        report, f"stream {stream['shown']['name']!r} over MQTT at n{node}", rows, subscribe_to(cluster, stream, len(rows), node)
    )


def check_recording(cluster: Subject, third: Json, stream: Json, report: Report, node: int) -> None:
    """A new message gets the next offset."""
    following = read_stream(cluster, stream["path"], node)["nextOffset"]
    client = connect(cluster, stream["login"], "check-probe", node)
    client.publish(stream["probe"], b"probe")
    client.drop()

    def new() -> list[Any]:
        return [[row[0], *row[2:4]] for row in read_messages(cluster, stream["path"], f"offset:{following}", node)[0]]

    happens("the message is recorded", new, 10)
    report.same(f"stream {stream['shown']['name']!r} at n{node}: new messages", new(), [[following, stream["probe"], "probe"]])


def check_deleted(cluster: Subject, third: Json, one: Json, report: Report, node: int) -> None:
    """A new stream of that name continues its offsets. After a restore, it may begin far ahead."""
    call(cluster, "POST", f"/spaces/{one['space']}/streams", {"name": one["name"], "mqttTopics": ["unused/#"]}, node=node)
    following = read_stream(cluster, f"/spaces/{one['space']}/streams/{one['name']}", node)["nextOffset"]
    want = one["next_offset"]
    is_ahead = cluster.is_restored and following > want + SKIPPED // 2
    report.same(f"stream {one['name']!r}, added again: next offset", want if is_ahead else following, want)


def check_killed(cluster: Subject, one: Json, report: Report) -> None:
    rows, missed = read_messages(cluster, one["path"], "offset:0")
    right, wrong = compare_list([(payload, not may) for payload, *may in one["messages"]], [row[3] for row in rows])
    report.ok(right)
    report.fails("the stream that was written at the kill", wrong)
    report.same(
        "that stream: offsets are consecutive, and messages missed",
        ([row[0] - one.get("first", 0) for row in rows] == list(range(len(rows))), missed),
        (True, 0),
    )


def check_expired(cluster: Subject, part: Json, report: Report) -> None:
    """Its messages had seconds left when the cluster stopped."""

    def state() -> tuple[Any, int]:
        return (read_stream(cluster, part["due"]["path"])["messages"], read_messages(cluster, part["due"]["path"], "offset:0")[1])

    happens("the messages expire", lambda: state()[0] == 0, 150)
    report.same("the stream whose messages were about to expire: kept and missed", state(), (0, part["due"]["messages"]))


# ------------------------------------------------------------------ replays
def read_replay(cluster: Subject, integration: str, node: int = 0) -> Json:
    replay = call(cluster, "GET", f"/integrations/{integration}/status", node=node).get("replay", {})
    return {**replay, **{key: int(replay.get(key, 0)) for key in ("total", "scanned", "copied", "missed", "nextOffset")}}


def ended_replay(cluster: Subject, integration: str) -> Json:
    happens("the replay ends", lambda: read_replay(cluster, integration).get("state") != "RUNNING", 60)
    return read_replay(cluster, integration)


def check_waiting(cluster: Subject, one: Json, report: Report, when: str = "") -> None:
    """A replay waits for its paused integration. How much it copies meanwhile is not promised."""
    what, got, want = f"{when}replay into {one['hook']['name']!r}", read_replay(cluster, one["hook"]["id"]), one["replay"]
    wrong = fields(what, got, {key: want[key] for key in ("stream", "startedAt", "filter", "total", "missed")})
    wrong += [
        f"{what}: {key} is {got[key]}, and was {want[key]}" for key in ("scanned", "copied", "nextOffset") if got[key] < want[key]
    ]
    report.fails("replay", wrong) if wrong else report.ok()


def check_running(cluster: Subject, third: Json, one: Json, report: Report, targets: Targets) -> None:
    """It goes on to the end of its range. Each message has the event ID of its live delivery."""
    hook = one["hook"]
    targets.answers[hook["path"]] = lambda body: (200, b"")
    call(cluster, "POST", f"/integrations/{hook['id']}:resume", {})
    wrong = fields(f"replay into {hook['name']!r}, at its end", ended_replay(cluster, hook["id"]), one["end"])
    report.fails("replay", wrong) if wrong else report.ok()
    check_webhook(cluster, third, hook, report, targets)


def check_new_replay(cluster: Subject, third: Json, one: Json, report: Report, targets: Targets) -> None:
    """`copied` omits what a bridge has fetched or an integration has republished. A `hook` gets its former backlog again, with
    the same event IDs, and a new message has none of these."""
    what, hook, before = f"new replay of {one['stream']['name']!r} into {one['name']!r}", one.get("hook"), len(targets.requests)
    call(cluster, "POST", one["stream"]["path"] + "/replays", {"integrationId": one["id"], "from": "earliest"})
    replay = ended_replay(cluster, one["id"])
    report.same(
        f"{what}: state, copied and missed",
        [replay.get(key) for key in ("state", "copied", "missed")],
        ["DONE", one["copied"], 0],
    )
    if not hook:
        return

    def sent() -> list[Json]:
        return list(
            {
                line(unit): unit
                for request in targets.requests[before:]
                if request.path == hook["path"]
                for unit in units(hook["format"], request.body)
            }.values()
        )

    drain(cluster, one["id"], report, what)
    happens("the replay is delivered", lambda: len(sent()) >= one["copied"], 20)
    compare(
        report,
        what,
        sorted((row[1:] for row in hook["backlog"]), key=line),
        sorted(([unit.get(name) for name in hook["fields"]] for unit in sent()), key=line),
    )
    call(
        cluster,
        "POST",
        f"/spaces/{one['stream']['space']}/messages:publish",
        {"topic": one["stream"]["probe"], "payload": "bmV3", "qos": 1},
    )
    happens("the new message is delivered", lambda: len(sent()) > one["copied"], 20)
    report.same(f"{what}: event IDs, after one more message", len({unit["id"] for unit in sent()}), one["copied"] + 1)


# ------------------------------------------------------------------ rules of sessions
def check_grant(cluster: Subject, one: Json, report: Report, when: str = "") -> None:
    """`access` has (action, topic, whether the rules of the offline session allow it)."""
    for node in range(cluster.count):
        for action, topic, allowed in one["access"]:
            query = urllib.parse.urlencode({"action": action, "topic": topic, "clientId": one["client"]})
            answer = call(cluster, "GET", f"/users/{one['user']}/access?{query}", node=node)
            report.same(
                f"{when}session {one['client']!r} of {one['user']} at n{node}: may {action} {topic}",
                answer.get("allowed", False),
                allowed,
            )


def check_granted_will(cluster: Subject, third: Json, one: Json, report: Report, node: int) -> None:
    """Only the session's rules allow its delayed will, and only at that QoS and with RETAIN."""
    watcher = connect(cluster, one["watcher"], "check-watcher", node)
    watcher.subscribe(one["message"][0], 2 | 8)
    call(cluster, "POST", f"/clients/{one['user']}:deleteSession", {"clientId": one["client"]})
    compare_messages(
        report,
        f"will of {one['client']!r}, which the rules of its session allow",
        third,
        [one["message"]],
        watcher.collect(1, quiet=0.2),
    )
    watcher.drop()


# ------------------------------------------------------------------ files
def read_attention(cluster: Subject, kind: str, node: int = 0) -> list[list[str]]:
    """The quoted names in each item of this kind, without the words between them."""
    items = call(cluster, "GET", "/attention", node=node).get("items", [])
    return sorted(re.findall(r'"([^"]*)"', one["description"]) for one in items if one["kind"] == kind)


def check_attention(cluster: Subject, part: Json, report: Report, when: str = "") -> None:
    def state(kind: str) -> tuple[list[Any], int]:
        got = read_attention(cluster, kind, cluster.count - 1)
        return [names for names in got if names not in part["attention"][kind]], len(got)

    for kind, want in part["attention"].items():
        count = min(LISTED, len(want))
        happens("the items are listed", lambda kind=kind, count=count: state(kind) == ([], count), 20)
        report.same(f"{when}attention items of the kind {kind}: unknown ones, and the number of all", state(kind), ([], count))


def check_outcome(cluster: Subject, one: Json, report: Report) -> None:
    """After the `calls`, the object at `path` gets the `value` at its `keys`; without keys it is deleted."""

    def found() -> Any:
        status, value = cluster.api("GET", one["path"])
        for key in one["keys"]:
            value = value.get(key) if isinstance(value, dict) else None
        return value if one["keys"] and status == 200 else f"status {status}"

    for method, path, body in one["calls"]:
        call(cluster, method, path, body)
    want = one["value"] if one["keys"] else "status 404"
    happens(one["what"], lambda: found() == want, 30)
    report.same(one["what"], found(), want)


def check_deferred(cluster: Subject, third: Json, one: Json, report: Report, targets: Targets) -> None:
    """Each change that the file deferred is completed once it discards nothing. Then a file lists two of the users again."""
    for hook in one["hooks"]:
        targets.answers[hook["path"]] = lambda body: (200, b"")
    for outcome in one["outcomes"]:
        check_outcome(cluster, outcome, report)
    for hook in one["hooks"]:
        got = [
            unit["payload"]
            for request in targets.requests
            if (request.path, request.status) == (hook["path"], 200)
            for unit in units("TRIGGER", request.body)
        ]
        compare(report, f"backlog of {hook['path']}", hook["backlog"], list(dict.fromkeys(got)))
    apply(cluster, one["listed_again"])
    for login in one["logins"]:
        check_login(cluster, third, login, report, 0)
    client = connect(cluster, one["session"]["login"], one["session"]["client"], clean=False, session_expiry=FOR_EVER)
    compare_messages(
        report,
        f"session of the user that {one['name']!r} lists again",
        third,
        one["session"]["messages"],
        client.collect(len(one["session"]["messages"]), quiet=0.2),
    )
    client.disconnect()


def check_still_deferred(cluster: Subject, part: Json, report: Report) -> None:
    """The lower age of a stream is deferred forever. By now, few enough changes are deferred for all to be listed."""
    got = read_attention(cluster, "file_change_deferred")
    for one in part["deferred"]:
        report.same(f"the lower age of {one['stays']} is still deferred", one["stays"] in got, True)


def check_undone(cluster: Subject, third: Json, tracked: Json, report: Report) -> None:
    """After check_format4.check_watched: the next version has undone the edits by hand, except that of a key which it omits."""
    happens("the edits are undone", lambda: not read_attention(cluster, "file_difference"), 30)
    report.same("edits by hand after the next version of the watched file", read_attention(cluster, "file_difference"), [])
    for outcome in tracked["outcomes"]:
        check_outcome(cluster, outcome, report)
    for login in tracked["logins"]:
        check_login(cluster, third, login, report, 0)


# ------------------------------------------------------------------ the cluster
def read_last_backup(cluster: Subject, node: int = 0) -> list[float]:
    with urllib.request.urlopen(f"http://127.0.0.1:{cluster.port(node, 'admin')}/metrics", timeout=10) as answer:
        return [
            float(value) for value in re.findall(r"^mainstay_last_backup_timestamp_seconds (\S+)", answer.read().decode(), re.M)
        ]


def check_last_backup(cluster: Subject, manifest: Json, report: Report, when: str = "") -> None:
    """A backup has the time of the one before it."""
    want = manifest["format_5"]["backup_before" if cluster.is_restored else "last_backup"]
    for node in range(cluster.count):
        happens("the time is reported", lambda node=node: read_last_backup(cluster, node) == want, 15)
        report.same(f"{when}time of the last backup at n{node}", read_last_backup(cluster, node), want)


def check_evacuated(cluster: Subject, name: str, report: Report, when: str = "") -> None:
    status, answer = cluster.api("POST", V1 + "/nodes:evacuate", {"nodes": [name], "waitOnly": True})
    report.same(
        f"{when}{name} is evacuated: status, and what remains ({answer.get('message', '')})",
        (status, answer.get("remaining", [])),
        (200, []),
    )


def check_state(cluster: Subject, manifest: Json, report: Report, attempt: Callable[..., None], when: str = "") -> None:
    """What can be compared without changing it."""
    part = manifest["format_5"]
    for stream in part["streams"]:
        attempt(check_stream, manifest, stream, report, when)
    for key, check in (("running", check_waiting), ("grants", check_grant)):
        for one in part[key]:
            attempt(check, one, report, when)
    attempt(check_attention, part, report, when)
    attempt(check_last_backup, manifest, report, when)
    if "killed" in part:
        attempt(check_killed, part["killed"], report)
    if "evacuated" in part and not cluster.is_restored:
        attempt(check_evacuated, part["evacuated"], report, when)


def check_all(cluster: Subject, third: Json, part: Json, report: Report, targets: Targets, attempt: Callable[..., None]) -> None:
    """Follows check_format4.check_all, which has delivered the backlogs and changed the watched file."""
    attempt(check_undone, third, part["tracked"], report)
    for at, stream in enumerate(part["streams"]):
        attempt(check_reader, third, stream, report, at % cluster.count)
    for key, check in (("running", check_running), ("new_replays", check_new_replay), ("deferred", check_deferred)):
        for one in part[key]:
            attempt(check, third, one, report, targets)
    attempt(check_still_deferred, part, report)
    for some, check_at_node in (
        ([one for one in part["streams"] if one["probe"]], check_recording),
        (part["deleted"], check_deleted),
        (part["wills"], check_granted_will),
    ):
        for at, one in enumerate(some):
            attempt(check_at_node, third, one, report, at % cluster.count)
