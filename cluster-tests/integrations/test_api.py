"""Integrations on real nodes through the JSON API and the seed file, for tenants, and across a restore."""

import base64
import contextlib
import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from integration import WAIT, Integration
from servers.webhook import Webhook
from source import PASSWORD, Broker, Source, new_api, unique
from support.api import Api
from support.cluster import Cluster

INTEGRATIONS = "/mainstay/v1/integrations"
SECRET = "never-shown-7f3a"
DOCS = Path(__file__).parents[2] / "node" / "docs"


@pytest.fixture
def webhook():
    with contextlib.closing(Webhook()) as server:
        server.start()
        yield server


def request(source, url, **fields):
    target = {"webhook": {"url": url, "bearerToken": SECRET}}
    return {"brokerId": source.id, "name": unique("api"), "mqttTopics": ["#"], "target": target, **fields}


def create(api, source, url, **fields):
    created = api.good("POST", INTEGRATIONS, request(source, url, **fields))
    source.integrations.append(Integration(source.cluster, created["id"]))
    return source.integrations[-1]


def tenant(cluster, folder, role="editor"):
    token = cluster.local("token", "create", "--role", role, "--folder", folder).split()[-1]
    return Api(cluster.nodes[0]["api"], token, cluster.ca)


def payloads(webhook):
    return [message.payload for message in webhook.received()]


def restore(cluster, backup, *flags):
    """Returns the standard error."""
    command = [cluster.program, "backup", "restore", backup, "--data", cluster.data / "n0", *flags]
    return subprocess.run(command, check=True, timeout=WAIT, capture_output=True, text=True).stderr


def seed(cluster, text):
    file = cluster.folder / "test-seed.toml"
    file.write_text(text)
    command = [cluster.program, "node", "seed", "--data", cluster.data, "--file", file, "--format", "json"]
    return subprocess.run(command, check=False, capture_output=True, text=True, timeout=WAIT)


def test_an_integration_is_managed_by_json_on_any_node(three_nodes, webhook):
    first, second, third = three_nodes.apis
    broker = Broker(three_nodes)
    integration = create(first, broker, webhook.url)
    assert second.get(INTEGRATIONS, brokerId=broker.id)["integrations"] == [third.get(integration.path)]

    second.good("POST", integration.path + ":pause", {})
    broker.publish("t", [b"good", b"bad"], node=2)
    status = third.get(integration.path + "/status")
    assert (status["state"], status["backlogMessages"]) == ("PAUSED", "2")
    assert 0 <= float(status["backlogAge"].removesuffix("s")) < WAIT

    webhook.behave(reject=[b"bad"])
    third.good("PATCH", integration.path, {"target": {"webhook": {"headers": {"X-Plant": "7"}}}})
    first.good("POST", integration.path + ":resume", {})
    assert integration.wait_drained().dead_letters == 1
    [letter] = second.get(integration.path + "/deadLetters")["deadLetters"]
    assert base64.b64decode(letter["payload"]) == b"bad" and "422" in letter["error"]

    webhook.behave()
    assert third.good("POST", integration.path + "/deadLetters:replay", {"numbers": [letter["number"]]})["count"] == "1"
    assert integration.wait_drained().delivered == 2
    assert payloads(webhook) == [b"good", b"bad"] and webhook.received()[1].id == letter["eventId"]
    headers = webhook.requests()[-1].headers
    assert (headers["authorization"], headers["x-plant"]) == (f"Bearer {SECRET}", "7")

    first.good("DELETE", integration.path)
    assert third.call("GET", integration.path)[0] == 404


def test_a_secret_is_in_no_response_log_or_export(cluster, broker, webhook, tmp_path):
    api = new_api(cluster)
    webhook.behave("401", echo="authorization")
    integration = create(api, broker, f"{webhook.url}?key={SECRET}")
    broker.publish("t", [b"x"])
    integration.wait_error("401")
    tested = api.good("POST", integration.path + ":test", {})
    assert "delivered" not in tested and "401" in tested["response"]
    assert SECRET in webhook.requests()[-1].path

    operations = api.get(f"/iot-broker/v1/brokers/{broker.id}/operations")
    assert operations["operations"][0]["metadata"]["integrationId"] == integration.id
    shown = [tested, operations, api.get(integration.path), api.get(integration.path + "/status")]
    assert SECRET not in json.dumps(shown)

    code, _, error = cluster.run("export", tmp_path / "export", "--folder-id", cluster.folder_id)
    assert code == 0, error
    exported = "".join(file.read_text() for file in (tmp_path / "export").rglob("*") if file.is_file())
    assert broker.id in exported and SECRET not in exported

    log = cluster.output()
    assert SECRET not in log
    for event in "CreateIntegration", "TestIntegration":
        assert any(event in line and integration.id in line for line in log.splitlines()), event


def test_only_roles_that_may_read_payloads_see_the_response_of_a_target(cluster, broker, webhook):
    webhook.behave(reject=[b"door-code"])
    integration = create(new_api(cluster), broker, webhook.url)
    broker.publish("t", [b"door-code"])
    integration.wait("the error is known", lambda status: status.last_error)
    for role, quoted in ("viewer", ""), ("editor", ": invalid payload"):
        status = tenant(cluster, cluster.folder_id, role).get(integration.path + "/status")
        assert status["lastError"] == "HTTP 422 Unprocessable Entity" + quoted


def test_a_tenant_sees_only_its_folder(cluster, broker, webhook):
    integration = create(tenant(cluster, cluster.folder_id), broker, "http://localhost:1/")
    viewer, stranger = tenant(cluster, cluster.folder_id, "viewer"), tenant(cluster, "elsewhere", "admin")
    assert viewer.get(integration.path + "/status")["integrationId"] == integration.id
    assert viewer.call("GET", integration.path + "/deadLetters")[0] == 403
    assert viewer.call("GET", integration.path + "/blockingMessages")[0] == 403
    assert viewer.call("POST", integration.path + "/blockingMessages:skip", {"numbers": [1]})[0] == 403
    assert stranger.get(INTEGRATIONS, folderId="elsewhere") == {}
    for verb, suffix in ("GET", ""), ("GET", "/status"), ("GET", "/deadLetters"), ("GET", "/blockingMessages"), ("DELETE", ""):
        code, body = stranger.call(verb, integration.path + suffix)
        assert code == 404 and broker.id not in body["message"]
    assert stranger.call("POST", INTEGRATIONS, request(broker, webhook.url))[0] == 404


def test_a_tenant_reaches_no_private_address_by_default(cluster, broker, webhook):
    editor = tenant(cluster, cluster.folder_id)
    code, body = editor.call("POST", INTEGRATIONS, request(broker, webhook.url))
    assert code == 400 and "127.0.0.1" in body["message"]

    # A name is checked when it is resolved.
    by_name = webhook.url.replace("127.0.0.1", "localhost")
    integration = create(editor, broker, by_name)
    broker.publish("t", [b"x"])
    integration.wait_error("private")
    assert "private" in editor.good("POST", integration.path + ":test", {})["response"]
    assert webhook.requests() == []

    new_api(cluster).good("PATCH", integration.path, {"target": {"webhook": {"url": by_name}}})
    integration.wait_drained()
    assert payloads(webhook) == [b"x"]


def test_a_tenant_reaches_the_allowed_networks_only(webhook):
    environment = os.environ | {"MAINSTAY_INTEGRATIONS_ALLOWED_NETWORKS": "127.0.0.1/32"}
    with Cluster(1, environment=environment) as cluster, Broker(cluster) as broker:
        editor = tenant(cluster, cluster.folder_id)
        code, body = editor.call("POST", INTEGRATIONS, request(broker, "http://127.0.0.2:1/"))
        assert code == 400 and "127.0.0.2" in body["message"]
        integration = create(editor, broker, webhook.url)
        broker.publish("t", [b"x"])
        integration.wait_drained()
        assert payloads(webhook) == [b"x"]


def test_a_seed_file_creates_integrations_once(cluster, webhook):
    text = f"""
        folder = "seeded"
        [[registry]]
        name = "sensors"
        [[registry.integration]]
        name = "hook"
        connection_events = true
        target.webhook.url = "{webhook.url}"
        [[broker]]
        name = "plant"
        password = "{PASSWORD}"
        [[broker.integration]]
        name = "hook"
        mqtt_topics = ["a/#"]
        target.webhook = {{ url = "{webhook.url}", bearer_token = "{SECRET}" }}
        delivery = {{ batch_size = 10, batch_cutoff = "10ms", full_backlog = "HOLD_PUBLISHERS" }}
        [[stream_connection]]
        database = "/db/1"
        kafka = {{ bootstrap_servers = ["127.0.0.1:1"], username = "u", password = "{SECRET}" }}
    """
    first, second = seed(cluster, text), seed(cluster, text.replace(SECRET, "another"))
    assert (first.returncode, first.stderr, second.returncode) == (0, "", 0)
    rows = json.loads(first.stdout)
    assert [row["kind"] for row in rows] == ["folder", "registry", "integration", "broker", "integration", "stream_connection"]
    assert all(row["created"] for row in rows)
    assert json.loads(second.stdout) == [row | {"created": False} for row in rows]

    api, integration = new_api(cluster), Integration(cluster, rows[4]["id"])
    [connection] = api.get("/mainstay/v1/streamConnections", folderId="seeded")["connections"]
    assert (connection["database"], connection["kafka"]["password"]) == ("/db/1", "***")
    delivery = api.get(integration.path)["delivery"]
    assert (delivery["fullBacklog"], delivery["batchCutoff"]) == ("HOLD_PUBLISHERS", "0.010s")
    with Source(cluster, "broker", rows[3]["id"]) as broker:
        broker.integrations.append(integration)
        broker.publish("a/1", [b"x"])
        integration.wait_drained()
    assert payloads(webhook) == [b"x"] and webhook.requests()[0].headers["authorization"] == f"Bearer {SECRET}"


def test_the_seed_file_of_the_manual_is_valid(cluster):
    examples = re.findall(r"```toml\n(.*?)```", (DOCS / "use/seed-file.md").read_text(), re.DOTALL)
    (example,) = (one for one in examples if "stream_connection]]" in one)
    done = seed(cluster, re.sub(r"\w+\.example\.org(:\d+)?", "127.0.0.1:1", example))
    assert done.returncode == 0, done.stderr
    assert [row["kind"] for row in json.loads(done.stdout)] == ["folder", "registry", "integration", "stream_connection"]


HOOK = '[[broker.integration]]\nname = "i"\nmqtt_topics = ["#"]\n'
VALID = HOOK + 'target.webhook.url = "http://127.0.0.1:1/"\n'
CONNECTION = '[[stream_connection]]\ndatabase = "d"\nkafka.bootstrap_servers = ["127.0.0.1:1"]\n'


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (HOOK, "broker 1, integration 1: target: required"),
        (HOOK + f'target.webhook = "http://u:{SECRET}@127.0.0.1:1/"', "target.webhook: expected an object"),
        (HOOK + f'target.webhook.url = "ftp://u:{SECRET}@127.0.0.1:1/"', "target.webhook.url: "),
        (VALID + f'target.webhook.token = "{SECRET}"', "target.webhook.token: unknown field"),
        (VALID + f"target.webhook.bearer_token = {SECRET}", "line 8, column 31"),
        (VALID + "delivery.batch_size = 1001", "delivery.batch_size: must be"),
        (VALID + "delivery.backlog_bytes = 1_000", "(1 MiB) or more"),
        (VALID + 'broker_id = "x"', "expected no registry_id or broker_id"),
        (VALID + VALID, "integration 2: name: an earlier integration"),
        (CONNECTION + 'kafka.topic = "t"', "stream_connection 1: kafka.topic"),
        (CONNECTION + CONNECTION, "stream_connection 2: database: an earlier connection"),
    ],
)
def test_an_invalid_seed_file_creates_nothing_and_shows_no_secret(cluster, text, error):
    done = seed(cluster, 'folder = "refused"\n[[broker]]\nname = "b"\n' + text)
    assert done.returncode != 0 and error in done.stderr, done.stderr
    assert SECRET not in done.stdout + done.stderr + cluster.output()
    assert new_api(cluster).get("/iot-broker/v1/brokers", folderId="refused") == {}


def test_a_restore_has_the_secrets_the_backlog_and_the_dead_letters(webhook):
    # With this limit a chunk has 64 KiB, so both spools have files.
    rejected = [b"bad-%d" % number + bytes(30_000) for number in range(5)]
    queued = [b"good-%d" % number + bytes(3_000) for number in range(100)]
    with Cluster(1, default_timing=True) as cluster, Broker(cluster) as broker:
        webhook.behave(reject=rejected)
        integration = create(new_api(cluster), broker, webhook.url, delivery={"backlogBytes": 1 << 20})
        broker.publish("t", rejected)
        integration.wait_drained()
        webhook.behave("error")
        broker.publish("t", queued)
        settings, letters = integration.get(""), integration.dead_letters()
        assert len(letters) == len(rejected)

        backup, data = cluster.folder / "backup", cluster.data / "n0"
        cluster.local("backup", "create", backup)
        cluster.kill()
        shutil.rmtree(data)
        assert integration.id not in restore(cluster, backup, "--pause-integrations=false")
        cluster.start()
        assert (integration.get(""), integration.dead_letters()) == (settings, letters)
        assert integration.status().backlog_messages == len(queued)

        webhook.behave()
        new_api(cluster).good("POST", integration.path + "/deadLetters:replay", {})
        status = integration.wait_drained()
        assert (status.dead_letters, status.dropped) == (0, 0)
        assert [one for one in payloads(webhook) if one in queued] == queued
        replayed = {one.payload: one.id for one in webhook.received() if one.payload in rejected}
        assert replayed == {base64.b64decode(letter["payload"]): letter["eventId"] for letter in letters}
        assert webhook.requests()[-1].headers["authorization"] == f"Bearer {SECRET}"


def test_a_restored_cluster_forwards_nothing_until_its_integrations_are_resumed(webhook):
    file = f"""
        folder = "plant"
        [[broker]]
        name = "plant"
        [[broker.integration]]
        name = "from-file"
        mqtt_topics = ["#"]
        target.webhook.url = "{webhook.url}"
    """
    with Cluster(1, default_timing=True) as cluster, Broker(cluster) as broker:
        webhook.behave("error")
        running, paused = (create(new_api(cluster), broker, webhook.url) for _ in range(2))
        paused.cli("pause")
        (applied := cluster.folder / "apply.toml").write_text(file)
        cluster.local("apply", applied)
        broker.publish("t", [b"old"])
        cluster.local("backup", "create", backup := cluster.folder / "backup")
        cluster.kill()
        shutil.rmtree(cluster.data / "n0")
        webhook.behave()

        said = restore(cluster, backup)
        cluster.start()
        # The former node is declared down first.
        status = running.wait("the node owns it", lambda now: now.node == cluster.nodes[0]["name"])
        assert (status.state, status.backlog_messages, payloads(webhook)) == ("PAUSED", 1, [])
        assert running.id in said and paused.id not in said and "warning" not in said

        applied.write_text(file.replace('["#"]', '["other/#"]'))
        cluster.local("apply", applied)
        broker.publish("t", [b"new"])
        shown = " ".join(cluster.local("status").split())
        assert "has paused 2 integrations" in shown and "mainstay integration resume --all" in shown

        resumed = json.loads(cluster.local("integration", "resume", "--all", "--json"))
        assert sorted(one["name"] for one in resumed) == sorted(["from-file", running.get("")["name"]])
        running.wait_drained()
        # Two clients have published them, so they have no order.
        assert (sorted(payloads(webhook)), paused.status().state) == ([b"new", b"old"], "PAUSED")
        assert "resume --all" not in cluster.local("status")
