"""The comparisons of check_data.py for the part `format_3` of a manifest, which make_format3.py writes."""

import base64
import hashlib
import hmac
import json
import time
import urllib.parse

from support import packets
from support.packets import PUBCOMP, PUBREC, PUBREL

from check_data import Refused, compare_list, happens, mark
from mqtt5 import connect

V1 = "/mainstay/v1"
FOR_EVER = 300_000_000  # seconds for which the check keeps a session that it has resumed
DRIFT = 3600  # seconds by which a long interval may differ: the cluster's clock runs while data is made and checked
ARCHIVE_AGE = time.time() - 1_796_000_000  # seconds: no archive was made before the end of November 2026
DEADLINES = 150  # seconds to wait for what was about to expire


def call(cluster, method, path, body=None, **more):
    status, answer = cluster.api(method, V1 + path, body, **more)
    if status != 200:
        raise RuntimeError(f"{method} {V1}{path}: {status} {answer.get('message')}")
    return answer.get("response", answer) if answer.get("done") else answer


def client_path(owner, client):
    return f"/clients/{owner}?clientId={urllib.parse.quote(client)}"


# ------------------------------------------------------------------ what the API shows
def read_view(cluster, view, node=0):
    """{key: object} of a list, or of a single object. Without the fields that change by themselves or with the stored form."""
    if view["field"] in (None, "routes", "issuers", "connections"):  # these have no pages
        answer = call(cluster, "GET", view["path"], node=node)
        items = answer.get(view["field"], []) if view["field"] else [answer]
    else:
        items = cluster.all(V1 + view["path"], view["field"], node)
    items = [one if isinstance(one, dict) else {"value": one} for one in items]
    return {
        " ".join(str(one.get(key, "")) for key in view["keys"]): {k: v for k, v in one.items() if k not in view["without"]}
        for one in items
    }


def paths_of(value, path):
    inner = (
        [(f"{path}.{k}", v) for k, v in value.items()]
        if isinstance(value, dict)
        else [(path, v) for v in value]
        if isinstance(value, list)
        else []
    )
    return {path}.union(*(paths_of(one, below) for below, one in inner))


def differences(got, want, path, known):
    """What a later release adds is none. JSON omits what is false or empty, so a `known` field that was absent must stay so."""
    if isinstance(want, dict) and isinstance(got, dict):
        keys = [*want, *(key for key in got if key not in want and f"{path}.{key}" in known)]
        return [one for key in keys for one in differences(got.get(key), want.get(key), f"{path}.{key}", known)]
    if isinstance(want, list) and isinstance(got, list) and len(want) == len(got):
        return [one for pair in zip(got, want, strict=True) for one in differences(*pair, path, known)]
    return [] if got == want else [f"{path} is {got!r}, expected {want!r}"]


def check_views(cluster, part, report, when=""):
    """Users, roles, issuers, revocations, routes, presence, groups, integrations and their status."""
    known = set().union(*(paths_of(one, view["field"] or "status") for view in part["views"] for one in view["items"].values()))
    known |= {"status.dropped", "status.holdsPublishers"}
    for view in part["views"]:
        for node in cluster.asked_nodes():
            what = f"{when}GET {view['path']} at n{node}"
            try:
                got = read_view(cluster, view, node)
            except RuntimeError as error:
                report.fail(f"{what}: {error}")
                continue
            for key, want in view["items"].items():
                wrong = differences(got.pop(key), want, view["field"] or "status", known) if key in got else ["is missing"]
                report.fails(f"{what}: {want.get('name', key)!r}", wrong) if wrong else report.ok()
            extra = [f"{one.get('name', key)!r} was not there" for key, one in got.items() if not one.get("builtIn")]
            report.fails(what, extra) if extra else report.ok()


# ------------------------------------------------------------------ messages
def shape_of(message):
    """The properties and the RETAIN flag. Long expiry intervals are whole millions of seconds, of which a little has passed."""
    shape = dict(message.properties, **({"retain": True} if message.retain else {}))
    if "identifiers" in shape:
        shape["identifiers"] = sorted(shape["identifiers"])
    if "expiry" in shape and abs(round(shape["expiry"], -6) - shape["expiry"]) <= DRIFT:
        shape["expiry"] = round(shape["expiry"], -6)
    return shape


def compare_messages(report, what, part, want, got, ordered=True):
    """`want`: [topic, QoS, payload, number of its shape, and "may" if it was unconfirmed]. Order holds per topic and QoS."""
    groups, line, wrong = {}, lambda payload, shape: f"{payload} {json.dumps(shape, sort_keys=True, ensure_ascii=False)}", []
    for topic, qos, payload, shape, *may in want:
        groups.setdefault((topic, qos), ([], []))[0].append((line(payload, part["shapes"][shape]), not may))
    for m in got:
        groups.setdefault((m.topic, m.qos), ([], []))[1].append(line(mark(m.payload), shape_of(m)))
    for (topic, qos), lists in groups.items():
        right, texts = compare_list(*(lists if ordered else map(sorted, lists)))
        report.ok(right)
        wrong += [f"{topic} QoS {qos}: {one}" for one in texts]
    report.fails(what, wrong) if wrong else report.ok()


def certain(messages):
    return sum(one[-1] != "may" for one in messages)


def probe(cluster, part, report, what, client, probes, node):
    """What is published now arrives as the stored subscriptions say. A probe without `by` is published by the client itself."""
    for one in probes:
        publisher = connect(cluster, one["by"], "check-probe", node + 1) if "by" in one else client
        publisher.publish(one["topic"], b"probe", 2, one.get("retain", False))
        if publisher is not client:
            publisher.drop()
        got = client.collect(len(one["arrives"]), quiet=0.1 if one["arrives"] else 0.5, seconds=10)
        compare_messages(report, f"{what}: what arrives of {one['topic']}", part, one["arrives"], got)


def check_session(cluster, part, session, report, node):
    what = f"MQTT 5 session {session['client']!r} at n{node}"
    status, answer = cluster.api("GET", V1 + client_path(session["owner"], session["client"]), node=node)
    if "expiry" in session:
        left = float(answer.get("client", {}).get("expiresIn", "0s")[:-1])
        report.same(
            f"{what}: expires in {left} s, which is about {session['expiry']}", abs(left - session["expiry"]) <= DRIFT, True
        )
        report.same(
            f"{what}: subscriptions",
            sorted([one["filter"], one.get("qos", 0)] for one in answer.get("subscriptions", [])),
            session["subscriptions"],
        )
    client = connect(cluster, session["login"], session["client"], node, clean=False, session_expiry=FOR_EVER)
    report.same(f"{what}: session present", client.present, "expiry" in session)
    got = client.collect(certain(session["messages"]), quiet=0.5)
    compare_messages(report, what, part, session["messages"], got, session.get("ordered", True))
    if "sent_before" in session:
        report.same(
            f"{what}: packets that are sent again, with DUP",
            [m.packet_id for m in got if m.dup][: len(session["sent_before"])],
            session["sent_before"],
        )
        report.same(
            f"{what}: PUBREL for those whose PUBREC had come",
            [pid for pid in session["released_before"] if pid in client.seen[PUBREL]],
            session["released_before"],
        )
    probe(cluster, part, report, what, client, session["probes"], node)
    client.disconnect()


def check_half_published(cluster, part, one, report, node):
    """A PUBLISH at QoS 2 whose PUBREL never came: its repetition is answered and not passed on, then its identifier is free."""
    what, pid = f"MQTT 5 PUBLISH at QoS 2 of {one['client']!r}", one["pid"]
    watcher = connect(cluster, part["owner"], "check-watcher", node + 1)
    watcher.subscribe(one["topic"], 2)
    client = connect(cluster, one["login"], one["client"], node, clean=False, acknowledge=False, session_expiry=FOR_EVER)
    report.same(f"{what}: session present", client.present, True)
    for payload, dup, passed_on in ((one["payload"], True, []), ("another one", False, ["another one"])):
        client.begin(one["topic"], payload.encode(), 2, packet_id=pid, dup=dup)
        client.expect_id(PUBREC, pid)
        client.send(packets.answer(PUBREL, pid))
        client.expect_id(PUBCOMP, pid)
        report.same(
            f"{what}: passed on of {payload!r}", [mark(m.payload) for m in watcher.collect(len(passed_on), quiet=0.5)], passed_on
        )
    client.disconnect(), watcher.drop()


def check_retained(cluster, part, one, report, node):
    client = connect(cluster, one["login"], "check-retained", node)
    client.subscribe(one["filter"], 2)
    compare_messages(
        report,
        f"retained messages of {one['filter']} at n{node}",
        part,
        one["messages"],
        client.collect(len(one["messages"]), quiet=0.5),
    )
    client.drop()


def check_will(cluster, part, will, report, node):
    """It still waits. It is published when its session ends, unless the session was resumed before."""
    what = f"delayed will of {will['client']!r} at n{node}"
    watcher = connect(cluster, part["owner"], "check-watcher", node + 1)
    watcher.subscribe(will["message"][0], 2 | 8)
    compare_messages(report, f"{what}, before its time", part, [], watcher.collect(quiet=0.3))
    if will["resume"]:
        client = connect(cluster, will["login"], will["client"], node, clean=False, session_expiry=FOR_EVER)
        report.same(f"{what}: session present", client.present, True)
        client.disconnect()
    connect(cluster, will["login"], will["client"], node).disconnect()
    want = [] if will["resume"] else [will["message"]]
    compare_messages(report, f"{what}, at the end of its session", part, want, watcher.collect(len(want), quiet=0.5))
    watcher.drop()


def check_deadlines(cluster, part, report):
    """What had seconds left when the cluster stopped: wills are published, a session and a retained message expire."""
    due, retained = (
        part["due"],
        lambda: [one["topic"] for one in cluster.all(f"{V1}/spaces/{part['space']}/retained?filter=due/%23", "messages")],
    )

    def ended():
        return "expiresIn" not in cluster.api("GET", V1 + client_path(part["space"], due["session"]))[1].get("client", {})

    happens("the deadlines pass", lambda: ended() and retained() == sorted(one[0] for one in due["messages"]), DEADLINES)
    report.same(f"MQTT 5 session {due['session']!r} has expired", ended(), True)
    check_retained(cluster, part, {"login": part["owner"], "filter": "due/#", "messages": due["messages"]}, report, 0)


# ------------------------------------------------------------------ access
def check_login(cluster, part, one, report, node):
    """`code` is that of CONNACK; `publishes` has the topics that the rules of this login allow, and some that they do not."""
    what = f"login of {one['what']} at n{node}"
    try:
        client = connect(cluster, one["login"], "check-login", node)
    except Refused as error:
        return report.same(f"{what}: CONNACK", error.code, one["code"])
    report.same(f"{what}: CONNACK", 0, one["code"])
    for topic, allowed in one["publishes"].items():
        report.same(f"{what}: may publish to {topic}", client.publish(topic, b"x") < 0x80, allowed)
    for filter, allowed in one["reads"].items():
        report.same(f"{what}: may subscribe to {filter}", client.subscribe(filter, 1) < 0x80, allowed)
    client.drop()


def check_token(cluster, part, one, report, node):
    what, space = f"token {one['name']!r} at n{node}", part["space"]
    status, caller = cluster.api("GET", V1 + "/caller", token=one["secret"], node=node)
    if one.get("revoked"):
        return report.same(f"{what}, which was revoked, is answered", status, 401)
    report.same(
        f"{what}: name, role and folder",
        [caller.get(key, "") for key in ("name", "role", "folderId")],
        [one["name"], one["role"], one["folder"]],
    )
    for roles, method, path, body in (
        ("admin editor viewer operator", "GET", f"/spaces/{space}/users", None),
        ("admin editor", "POST", f"/spaces/{space}/roles/check", {"rules": []}),
        ("admin", "GET", "/tokens", None),
    ):
        allowed = one["role"] in roles.split() and not (path == "/tokens" and one["folder"])
        report.same(
            f"{what}: {method} {path} is answered",
            cluster.api(method, V1 + path, body, token=one["secret"], node=node)[0],
            200 if allowed else 403,
        )


# ------------------------------------------------------------------ integrations
def entry(message):
    """(payload, event ID, time, all else) of a message in the body of a webhook's request."""
    about, details = message["event_metadata"], dict(message["details"])
    payload = mark(base64.b64decode(details.pop("payload"))) if "payload" in details else None
    return payload, about["event_id"], about["created_at"], {"event_type": about["event_type"], **details}


def status_of(cluster, integration):
    status = call(cluster, "GET", f"/integrations/{integration}/status")
    return {key: int(status.get(key, 0)) for key in ("backlogMessages", "deadLetters", "delivered")}


def drain(cluster, integration, report, what):
    """Waits for as long as the backlog shrinks."""
    left = status_of(cluster, integration)["backlogMessages"]

    def has_shrunk():
        return status_of(cluster, integration)["backlogMessages"] < left

    while left and happens("the backlog shrinks", has_shrunk, 20):
        left = status_of(cluster, integration)["backlogMessages"]
    report.same(f"{what}: messages left in the backlog", left, 0)


def wrong_secrets(request, sends):
    headers = {name: request.headers.get(name) for name in sends["headers"]}
    wrong = [
        f"{name} is {got!r}, expected {want!r}"
        for name, got, want in (
            ("the query", request.query, sends["query"]),
            ("headers", headers, sends["headers"]),
            ("the client certificate", request.client_name, sends.get("client_name")),
        )
        if got != want
    ]
    if "signing_secret" in sends:
        stamp = request.headers.get("X-Mainstay-Timestamp", "0")
        signature = (
            "sha256="
            + hmac.new(sends["signing_secret"].encode(), stamp.encode() + b"." + request.body, hashlib.sha256).hexdigest()
        )
        if request.headers.get("X-Mainstay-Signature") != signature or abs(time.time() - int(stamp)) > DRIFT:
            wrong.append("the signature is wrong")
    return wrong


def check_webhook(cluster, part, hook, report, targets):
    """The backlog arrives in order, with its original event IDs and times; then the dead letters, after a replay."""
    what, path = f"webhook {hook['name']!r}", hook["path"]
    targets.answers[path] = lambda body: (200, b"")
    if hook["paused"]:
        report.same(f"{what}: requests while it is paused", sum(one.path == path for one in targets.requests), 0)
        call(cluster, "POST", f"/integrations/{hook['id']}:resume", {})
    drain(cluster, hook["id"], report, what)
    if hook["dead_letters"]:
        call(cluster, "POST", f"/integrations/{hook['id']}/deadLetters:replay", {})
        drain(cluster, hook["id"], report, f"{what}, after a replay")
    # [payload, event ID, time, number of its shape]. ID and time are unknown if the message was never sent.
    rows = hook["backlog"] + hook["dead_letters"]
    keys, unknown = {key for row in rows for key in part["shapes"][row[3]]}, {row[0] for row in rows if not row[1]}

    def line(payload, id, at, shape):
        return json.dumps(
            [payload, *([] if payload in unknown else [id, at]), {k: v for k, v in shape.items() if k in keys}],
            sort_keys=True,
            ensure_ascii=False,
        )

    got = {entry(one)[1]: line(*entry(one)) for one in targets.messages(path, 200)}  # a repeat has the same event ID
    right, wrong = compare_list([(line(*row[:3], part["shapes"][row[3]]), row[-1] != "may") for row in rows], list(got.values()))
    report.ok(right)
    report.fails(what, wrong)
    accepted = [one for one in targets.requests if (one.path, one.status) == (path, 200)]
    wrong = sorted({text for one in accepted for text in wrong_secrets(one, hook["sends"])})
    report.fails(what, wrong) if wrong else report.ok(bool(accepted))


def check_target(cluster, part, target, report, targets):
    """PostgreSQL, Kafka and bridges still log in with their passwords. A bridge also delivers its backlog."""
    what = f"integration {target['name']!r}"
    if "messages" in target:
        call(cluster, "POST", f"/integrations/{target['id']}:resume", {})
        drain(cluster, target["id"], report, what)
        # A bridge subtracts the time since the archive was made, so only the other messages are exact.
        got = targets.bridged[target["login"][1]]
        intervals = {row[2]: part["shapes"][row[3]].get("expiry") for row in target["messages"]}
        lasting = [row for row in target["messages"] if not intervals[row[2]]]
        compare_messages(report, what, part, lasting, [one for one in got if "expiry" not in one.properties])
        left = {mark(one.payload): one.properties["expiry"] for one in got if "expiry" in one.properties}
        unaged = [payload for payload, seconds in left.items() if not 0 < seconds < intervals[payload] - DRIFT]
        report.same(f"{what}: messages whose wait was not subtracted", unaged, [])
        due = {row[2] for row in target["messages"] if row[-1] != "may" and (intervals[row[2]] or 0) > ARCHIVE_AGE}
        report.same(f"{what}: missing messages with time left", due - left.keys(), set())
    else:
        call(cluster, "POST", f"/integrations/{target['id']}:test", {})
    report.same(
        f"{what}: logins", {tuple(one) for one in targets.logins if one[:2] == target["login"][:2]}, {tuple(target["login"])}
    )


def check_jwks(cluster, part, one, report, targets):
    """Each node asks at its start, with the secrets of the URL. It gets 503, so logins need the stored keys."""

    def requests():
        return [request for request in targets.requests if request.path == one["path"]]

    wrong = (
        sorted({text for request in requests() for text in wrong_secrets(request, one["sends"])})
        if happens("the keys are requested", requests, 20)
        else ["no request"]
    )
    report.fails(f"JWKS URL {one['path']}", wrong) if wrong else report.ok()


def check_all(cluster, part, report, targets, attempt):
    """Integrations come first, since connections add to their backlogs; logins last, since they publish."""
    for key, check in (("webhooks", check_webhook), ("targets", check_target), ("jwks", check_jwks)):
        for one in part[key]:
            attempt(check, part, one, report, targets)
    for key, check in (
        ("retained", check_retained),
        ("sessions", check_session),
        ("members", check_session),
        ("half_published", check_half_published),
        ("wills", check_will),
        ("logins", check_login),
        ("tokens", check_token),
    ):
        for at, one in enumerate(part[key]):
            attempt(check, part, one, report, at % cluster.count)
