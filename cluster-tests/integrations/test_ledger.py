"""With default settings, no acknowledged message is lost while all consumers are away and the disks' share fills."""

import base64
import contextlib
import os
import shutil
import signal

from disks import small_disk
from impatient import ImpatientDevice
from replays import add_stream
from servers.postgres import Postgres
from servers.webhook import Webhook
from source import PASSWORD, Broker, Source, new_api
from support import admin
from support.cluster import LONG, Cluster
from support.packets import Login
from support.polling import until
from support.spaces import cli

MIB = 2**20
DISK = (512 if LONG else 128) * MIB
DEVICES, SIZE = 6, 8_000
GROUP = "$share/workers/jobs/#"
WAIT = 180


def other_tenant(cluster):
    return Source(cluster, "broker", new_api(cluster).broker("other-folder", "other", password=PASSWORD)["id"])


def reserve_group(broker):
    """Its only worker has a clean session, and disconnects."""
    rules = ["--rule", "allow read jobs/#", "--rule", "allow join workers"]
    cli(broker.cluster, "user", "add", "worker", "--password", PASSWORD, *rules, "--broker", broker.id)
    login = Login(f"{broker.id}/worker", PASSWORD)
    worker = broker.client(login=login)
    assert worker.subscribe(GROUP) == [1]
    worker.disconnect(5)
    return login


def attention(cluster):
    return " ".join(item["description"] for item in new_api(cluster).get("/mainstay/v1/attention").get("items", []))


def read_stream(cluster, path):
    api, start, found = new_api(cluster), "earliest", []
    while True:
        page = api.get(f"{path}/messages", pageSize=1_000, **{"from": start})
        found += [base64.b64decode(one["message"]["payload"]) for one in page.get("messages", [])]
        if not page.get("hasMore"):
            return found
        start = f"offset:{page['nextOffset']}"


def test_every_consumer_gets_every_acknowledged_message(tmp_path):
    with contextlib.ExitStack() as stack:
        disks = [stack.enter_context(small_disk(tmp_path / f"dev/n{node}", DISK)) for node in range(3)]
        hook, postgres, other_hook = (stack.enter_context(contextlib.closing(kind())) for kind in (Webhook, Postgres, Webhook))
        other_hook.start()
        # The drain's delay only waits for a load balancer.
        environment = os.environ | {"MAINSTAY_DRAIN_DELAY_SECONDS": "0"}
        cluster = stack.enter_context(Cluster(3, data=tmp_path / "dev", environment=environment, default_timing=True))
        broker, other = stack.enter_context(Broker(cluster)), stack.enter_context(other_tenant(cluster))
        integrations = [broker.integration(*target.flags()) for target in (hook, postgres)]
        other_integration = other.integration(*other_hook.flags())
        worker_login, stream = reserve_group(broker), add_stream(broker)
        bystander = stack.enter_context(ImpatientDevice(cluster, other.login, "other", 1_000, pause=0.1))
        devices = [stack.enter_context(ImpatientDevice(cluster, broker.login, f"jobs/{n}", SIZE, 0.02)) for n in range(DEVICES)]

        def count():
            return sum(len(device.acknowledged) for device in devices)

        def wait_until_held():
            def is_held():
                return min(device.waited() for device in devices) > 3 and "holds its publishers" in attention(cluster)

            until(lambda: f"the devices are held after {count()} messages: {attention(cluster)}", is_held, WAIT, 0.5)
            served = len(bystander.acknowledged)
            until("the other tenant is served", lambda: len(bystander.acknowledged) > served + 5, WAIT)

        until("the devices publish", lambda: count() > 100, WAIT)
        cluster.restart(cluster.wait_leader(), signal.SIGKILL)
        wait_until_held()
        assert count() * SIZE * 3 > DISK / 8, "the backlogs have their share of the disk"
        cluster.restart(cluster.wait_leader(), signal.SIGKILL)
        cluster.restart(2, signal.SIGTERM)
        wait_until_held()
        for node, disk in zip(cluster.nodes, disks, strict=True):
            assert shutil.disk_usage(disk).free > admin.number_of(node, "mainstay_disk_needed_bytes")
        assert bystander.longest_wait < 30

        held = [len(device.acknowledged) for device in devices]
        hook.start()
        postgres.start()
        worker, jobs = broker.client(login=worker_login, node=1), set()
        assert worker.subscribe(GROUP) == [1]

        def has_worked(condition):
            jobs.update(message.payload for message in worker.receive(1_000, 0.2))
            return condition()

        def are_released():
            return all(len(device.acknowledged) > before for device, before in zip(devices, held, strict=True))

        until("the devices are released", lambda: has_worked(are_released), WAIT)
        for device in [*devices, bystander]:
            device.stop()
        sent = {payload for device in devices for payload in device.acknowledged}
        until(lambda: f"the worker lacks {len(sent - jobs)} messages", lambda: has_worked(lambda: sent <= jobs), WAIT)
        for integration, target, expected in [*zip(integrations, (hook, postgres), (sent, sent), strict=True),
                                              (other_integration, other_hook, set(bystander.acknowledged))]:
            status = integration.wait_drained(WAIT)
            assert (status.dropped, status.dead_letters) == (0, 0)
            assert not len(expected - {message.payload for message in target.received()})

        reported, kept = new_api(cluster).get(stream), read_stream(cluster, stream)
        assert len(kept) == int(reported["messages"]) == int(reported["nextOffset"]) - int(reported.get("firstOffset", 0))
        for device in devices:
            is_kept = [payload in kept for payload in device.acknowledged]
            assert is_kept == sorted(is_kept) and is_kept[-1], "the stream has each device's newest messages, without a gap"
        assert "the disk is" not in cluster.output() and not cluster.panics()
        print(f"{len(sent):,} messages of {SIZE:,} bytes; the other tenant waited {bystander.longest_wait:.1f} s at most")
