"""The follower: its start, pauses, keys, `--keep`, its token, and how the cluster reports it."""

import contextlib
import os
import signal
import subprocess
import time
from datetime import UTC, datetime, timedelta

import pytest

from backup.archive import (
    CONFIRM,
    MIB,
    MILLISECOND,
    WAIT,
    Archive,
    add_log_entry,
    bases_of,
    connection,
    in_directory,
    new_key,
    new_token,
    now,
    rfc3339,
    sleep_until,
)
from backup.ledger import TOPIC, add_stream
from backup.s3_proxy import S3Proxy, error
from support import admin
from support.api import Api
from support.cluster import Cluster
from support.memory import PeakMemory
from support.polling import until
from support.spaces import Space, unique

WARNING = "continuous backup"
DEADLINE_SECONDS = 300
MESSAGE_BYTES = 200_000
# Its buffer of 64 MiB includes space for the next segment.
BUFFERED_BYTES, STEP_BYTES = 48 * MIB, 16 * MIB


def follower_of(cluster, archive, tmp_path, *flags):
    return archive.follower(cluster, tmp_path / f"{unique('follower')}.log", *connection(cluster), *flags)


def retain(broker):
    """Adds one retained message."""
    broker.client(broker.own, seconds=WAIT).publish(unique("retained"), b"value", retain=True)


def gauges(cluster):
    return [admin.number_of(cluster.nodes[0], f"mainstay_backup_follower_{name}_seconds") for name in ("timestamp", "deadline")]


def unfollow(cluster):
    cluster.local("backup", "unfollow")
    until("the gauges are 0", lambda: gauges(cluster) == [0, 0], WAIT, 0.1)


def warnings(cluster):
    """Those of `cluster status`, and those of `status` and the console."""
    items = cluster.apis[0].get("/mainstay/v1/attention").get("items", [])
    return [[text for text in texts if WARNING in text] for texts in (cluster.status()["warnings"], map(str, items))]


def test_after_a_pause_it_continues_and_only_the_end_of_that_span_can_be_chosen(cluster, broker, tmp_path):
    archive = in_directory(tmp_path / "archive")
    with follower_of(cluster, archive, tmp_path) as follower:
        follower.wait_past()
        follower.stop()
    before = archive.verify().good()
    retain(broker)
    paused = now()
    retain(broker)
    with follower_of(cluster, archive, tmp_path) as follower:
        follower.wait_past()
        follower.stop()

    ranges = archive.ranges()
    assert not [one for one in ranges if one.start <= paused <= one.end] and len(archive.bases()) == 1
    assert archive.verify(paused).last_time() == max(one.end for one in ranges if one.end < paused)
    resumed = min(one.start for one in ranges if one.start > paused)
    assert archive.verify(resumed).good()["retained_messages"] == before["retained_messages"] + 2


@pytest.mark.long
def test_sigterm_stores_the_last_segment(cluster, broker, tmp_path):
    archive = in_directory(tmp_path / "archive")
    with archive.follower(cluster, tmp_path / "follower.log", *connection(cluster), interval="1m") as follower:
        until("there is a base", archive.bases, WAIT)
        before = archive.verify().good()["retained_messages"]
        retain(broker)
        time.sleep(3)
        follower.stop()
    assert archive.verify().good()["retained_messages"] == before + 1


@pytest.mark.long
def test_two_followers_share_a_location(cluster, broker, key, tmp_path):
    archive = in_directory(tmp_path / "archive", key)
    with follower_of(cluster, archive, tmp_path) as first, follower_of(cluster, archive, tmp_path) as second:
        first.wait_past()
        before = archive.verify().good()["retained_messages"]
        retain(broker)
        first.kill()
        retain(broker)
        second.wait_past()
        second.stop()
    outcome = archive.verify()
    assert outcome.good()["retained_messages"] == before + 2 and not outcome.warnings()


def test_a_new_key_gives_a_new_base_and_keep_deletes_only_what_no_restore_needs(cluster, broker, tmp_path):
    keys = [new_key(tmp_path / f"key-{number}") for number in range(3)]
    archive = in_directory(tmp_path / "archive", *keys)

    def follow(key, keep, awaited=""):
        with follower_of(cluster, archive.with_keys(key, *keys), tmp_path, "--keep", keep) as follower:
            retain(broker)
            follower.wait_past()
            follower.wait_logged(awaited)
            follower.stop()

    follow(keys[0], "1h")
    (first,) = archive.bases()
    cluster_id, other_id = first.name.partition("/")[0], "0" * 32
    others = [*(name.replace(cluster_id, other_id) for name in archive.names()), "notes.txt"]
    others += [f"{cluster_id}/{name}" for name in ("notes.txt", "base/notes.txt", f"log/{0:020}-{1:020}.segment.bak")]
    for name in others:
        archive.path(name).parent.mkdir(parents=True, exist_ok=True)
        archive.path(name).write_text("not of this cluster")

    def own(objects):
        return [one for one in objects if one.name.startswith(cluster_id)]

    def verify(at, *keys):
        return archive.with_keys(*keys).run("verify", "--cluster", cluster_id, at=at)

    follow(keys[1], "1h")
    _, second = own(archive.bases())
    old_segments, end = own(archive.segments()), max(one.end for one in archive.ranges() if one.cluster_id == cluster_id)
    assert verify(end, *keys).made_at() > second.time
    verify(end, keys[0]).failure()
    expected = verify(end, *keys).good()["retained_messages"]

    # Only the first two bases are older than this, until the third is too.
    keep = timedelta(seconds=4)
    sleep_until(second.time + keep)
    follow(keys[2], f"{keep.seconds}s", r"deleted \d+ objects")
    oldest_needed, (oldest, *_), kept = now() - keep, own(archive.bases()), own(archive.segments())
    assert oldest != first and oldest.time <= oldest_needed
    assert all((one in kept) == (one.last > oldest.position) for one in old_segments if one.last != oldest.position)
    assert all(archive.path(name).read_text() == "not of this cluster" for name in others)
    ranges = [one for one in archive.ranges() if one.cluster_id == cluster_id]
    assert all(verify(at, *keys).good() for one in ranges for at in (one.start, one.end))
    assert end < oldest.time or verify(end, *keys).good()["retained_messages"] == expected
    assert verify(None, *keys).good()["retained_messages"] == expected + 1
    assert verify(first.time, *keys).last_time() is None


@pytest.mark.long
def test_after_a_restart_it_replaces_a_segment_that_something_else_has_deleted(cluster, broker, tmp_path):
    archive = in_directory(tmp_path / "archive")
    with follower_of(cluster, archive, tmp_path) as follower:
        follower.wait_past()
        follower.stop()
        before = archive.verify().good()["retained_messages"]
        archive.path(next(one for one in archive.segments() if one.first <= one.last).name).unlink()
        archive.verify().failure()
        retain(broker)
        follower.start()
        follower.wait_past()
        follower.stop()
    assert archive.verify().good()["retained_messages"] == before + 1


def test_it_refuses_to_start_with_what_cannot_work(cluster, key, tmp_path):
    archive, good = in_directory(tmp_path / "archive", key), connection(cluster)
    for content in ("", "not Base64!", "c2hvcnQ="):
        (bad := tmp_path / "bad-key").write_text(content)
        assert str(bad) in archive.with_keys(bad).run("follow", *good).failure()
    assert "absent" in archive.with_keys(tmp_path / "absent").run("follow", *good).failure()
    Archive(key / "below-a-file").run("follow", *good).failure()
    for interval in ("999ms", "61s"):
        assert "--interval" in archive.run("follow", *good, "--interval", interval).failure()
    for token in ("mainstay_unknown", *(new_token(cluster, role)["token"] for role in ("viewer", "editor", "operator"))):
        archive.run("follow", *connection(cluster, token)).failure()
    assert archive.names() == []


@pytest.mark.parametrize("path", [CONFIRM, f"{CONFIRM}Follower"])
def test_only_a_role_that_may_back_up_confirms_a_backup(cluster, path):
    def status(role):
        return Api(cluster.nodes[0]["api"], new_token(cluster, role)["token"], cluster.ca).call("POST", path, {})[0]

    assert [status(role) for role in ("viewer", "editor", "operator", "backup")] == [403, 403, 403, 200]


def test_the_role_backup_may_do_nothing_else(cluster, broker, key, tmp_path):
    token = new_token(cluster)["token"]
    Archive(tmp_path / "file", [key]).run("create", *connection(cluster, token)).good()
    commands = [
        ["cluster", "status"], ["status"], ["cluster", "finalize"],
        ["user", "list", *broker.flags], ["user", "add", "someone", *broker.flags], ["stream", "list", *broker.flags],
        ["iot", "broker", "get", broker.id], ["iot", "broker", "delete", broker.id],
    ]
    api = Api(cluster.nodes[0]["api"], token, cluster.ca)
    assert api.call("GET", "/mainstay/v1/tokens")[0] == 403
    assert api.call("POST", "/mainstay/v1/tokens", {"grant": {"role": "admin"}})[0] == 403
    for command in commands:
        words = [cluster.program, *command, *connection(cluster, token)]
        done = subprocess.run(words, capture_output=True, text=True, timeout=WAIT)
        assert done.returncode == 1 and any(word in done.stderr.lower() for word in ("permission", "role")), done


@pytest.mark.parametrize("end", ["revoked", pytest.param("expired", marks=pytest.mark.long)])
def test_the_stream_ends_with_its_token(cluster, broker, tmp_path, end):
    archive = in_directory(tmp_path / "archive")
    token = new_token(cluster, "backup", *(["--expires", "15s"] if end == "expired" else []))
    with archive.follower(cluster, tmp_path / "follower.log", *connection(cluster, token["token"])) as follower:
        follower.wait_past()
        before, offset = archive.verify().good()["retained_messages"], len(follower.output())
        if end == "revoked":
            cluster.local("token", "revoke", token["id"])
        follower.wait_logged("token", offset)
        retain(broker)
        # It tries to reconnect meanwhile.
        time.sleep(1.5)
        follower.stop()
    assert archive.verify().good()["retained_messages"] == before


def test_the_cluster_reports_a_follower_that_has_stopped(cluster, tmp_path):
    archive = in_directory(tmp_path / "archive")
    unfollow(cluster)
    with follower_of(cluster, archive, tmp_path) as follower:
        until("the follower has confirmed", lambda: all(gauges(cluster)), WAIT)
        confirmed, deadline = gauges(cluster)
        assert datetime.fromtimestamp(confirmed, UTC) <= archive.ranges()[-1].end + MILLISECOND, "it confirms only what is stored"
        assert confirmed >= archive.bases()[0].time.timestamp() - 1
        assert deadline == pytest.approx(confirmed + DEADLINE_SECONDS, abs=1)
        follower.stop()
    assert warnings(cluster) == [[], []]

    cluster.local("backup", "unfollow")
    old = now() - timedelta(seconds=DEADLINE_SECONDS + 1)
    cluster.apis[0].good("POST", f"{CONFIRM}Follower", {"restorableUntil": rfc3339(old)})
    until(lambda: f"both have a warning: {warnings(cluster)}", lambda: all(warnings(cluster)), WAIT, 0.2)
    unfollow(cluster)
    assert warnings(cluster) == [[], []]


def test_with_data_groups_it_takes_only_bases_and_says_so(key, tmp_path):
    archive, environment = in_directory(tmp_path / "archive", key), os.environ | {"MAINSTAY_DRAIN_DELAY_SECONDS": "0"}
    with Cluster(6, data_groups=2, environment=environment) as cluster:
        def states():
            return [group["state"] for group in cluster.status()["data_groups"]]

        until("the groups are available", lambda: states() == ["available"] * 2, WAIT, 0.3)
        with Space(cluster, labels={"mainstay-spools": "partitioned"}) as broker:
            worker = broker.client(broker.own, "worker", clean=False, seconds=WAIT)
            assert worker.subscribe("$share/workers/#") == [1]
            worker.disconnect()
            for _ in range(10):
                broker.client(broker.own, seconds=WAIT).publish("topic", b"in a group's log")
        with follower_of(cluster, archive, tmp_path) as follower:
            follower.wait_logged("data groups")
            follower.wait_logged("hour")
            until("the follower has confirmed", lambda: all(gauges(cluster)), WAIT)
            follower.stop()
        confirmed, deadline = gauges(cluster)
        assert deadline - confirmed > 3_600
        assert not cluster.panics()
        cluster.kill()

    (name,), (only,) = archive.names(), archive.ranges()
    assert name.endswith(".standalone.backup") and only.has_data_groups and only.start == only.end
    text = archive.run("list", is_json=False)
    assert "data groups" in text.output + text.error
    assert archive.restore(tmp_path / "restored").good()["spooled_messages"] == 10
    assert archive.verify(only.end + MILLISECOND).last_time() == only.end


@pytest.fixture
def small_node(tmp_path):
    """On a disk of 256 MiB, it keeps 32 MiB of its log behind a snapshot."""
    disk = tmp_path / "dev/n0"
    disk.mkdir(parents=True, mode=0o700)
    mount = subprocess.run(["mount", "-t", "tmpfs", "-o", "size=256m,mode=0700", "tmpfs", disk], capture_output=True, text=True)
    if mount.returncode:
        unavailable = pytest.fail if os.environ.get("CI") else pytest.skip
        unavailable(f"mounting a small disk needs root: {mount.stderr}")
    try:
        with Cluster(1, data=disk.parent) as cluster:
            yield cluster
            assert not cluster.panics()
    finally:
        subprocess.run(["umount", "--lazy", disk], check=True)


def grow_log(broker, size):
    """With one retained message, so that the state stays small. It does not compress."""
    client, payload = broker.client(broker.own, seconds=WAIT), os.urandom(MESSAGE_BYTES)
    for _ in range(size // MESSAGE_BYTES):
        client.publish("filler", payload, retain=True)


@contextlib.contextmanager
def outage(cluster, proxy):
    proxy.outage, count = error(503, "ServiceUnavailable"), len(proxy.requests)
    until("the follower meets the outage", lambda: add_log_entry(cluster) or len(proxy.requests) > count, WAIT, 0.2)
    yield
    proxy.outage = None


def test_the_cluster_does_not_wait_for_the_bucket_and_a_long_outage_leaves_a_gap(small_node, store, bucket, tmp_path):
    with Space(small_node) as broker, S3Proxy(store) as proxy:
        add_stream(broker, maxBytes=MIB)
        location = f"s3://{bucket}/mainstay"
        archive, client = Archive(location, variables=store.environment()), broker.client(broker.own, seconds=WAIT)
        with follower_of(small_node, Archive(location, variables=proxy.environment()), tmp_path) as follower:
            follower.wait_past(archive=archive)
            with outage(small_node, proxy), PeakMemory(lambda: [follower.process.pid]) as memory:
                client.publish(f"{TOPIC}/0", b"buffered")
                # In steps, so that the node compacts nothing that the follower would have buffered.
                for size in range(STEP_BYTES, BUFFERED_BYTES + 1, STEP_BYTES):
                    grow_log(broker, STEP_BYTES)
                    until(f"the follower holds {size} bytes", lambda size=size: memory.bytes > size - MIB, WAIT)
                for _ in range(8):
                    grow_log(broker, STEP_BYTES)
                    time.sleep(0.5)
                client.publish(f"{TOPIC}/0", b"behind the gap")
            follower.wait_past(archive=archive)
            follower.stop()

    print(f"the follower took {memory.bytes / MIB:.0f} MiB")
    assert memory.bytes < 128 * MIB
    _, second, *_ = bases_of([name.removeprefix("mainstay/") for name in store.objects(bucket)])
    before_the_gap = max(one.end for one in archive.ranges() if one.start < second.time)
    # The time that is printed for a base selects it too, and can be 1 ms before that in its name.
    assert archive.verify(archive.verify(second.time).made_at() - MILLISECOND).last_time() == before_the_gap
    assert archive.verify(before_the_gap).good()["stream_messages"] == 1
    assert archive.verify().good()["stream_messages"] == 2


@pytest.mark.long
def test_the_cluster_does_not_wait_for_a_follower_that_hangs(small_node, tmp_path):
    archive = in_directory(tmp_path / "archive")
    with Space(small_node) as broker, follower_of(small_node, archive, tmp_path) as follower:
        follower.wait_past()
        follower.process.send_signal(signal.SIGSTOP)
        # More than the disk holds, so the follower cannot have kept the node from compacting.
        grow_log(broker, 260 * MIB)
        retain(broker)
        follower.process.send_signal(signal.SIGCONT)
        follower.wait_past()
        follower.stop()
    assert len(archive.bases()) == 2 and archive.verify().good()["retained_messages"] == 2


@pytest.mark.long
def test_it_confirms_once_a_minute_and_nothing_while_the_bucket_is_down(cluster, store, bucket, tmp_path):
    unfollow(cluster)
    with S3Proxy(store) as proxy:
        archive = Archive(f"s3://{bucket}/mainstay", variables=proxy.environment())
        with follower_of(cluster, archive, tmp_path):
            until("the follower has confirmed", lambda: all(gauges(cluster)), WAIT)
            with outage(cluster, proxy):
                down = time.time()
                time.sleep(70)
                assert gauges(cluster)[0] <= down
            until("it confirms again", lambda: gauges(cluster)[0] > down, WAIT, 0.5)
        assert len(archive.ranges()) == 1, "it has buffered the marks"


@pytest.mark.long
def test_256_mib_of_segments_give_a_new_base(tmp_path):
    archive = in_directory(tmp_path / "archive")
    with Cluster(1) as cluster, Space(cluster) as broker, follower_of(cluster, archive, tmp_path) as follower:
        follower.wait_past()
        grow_log(broker, 240 * MIB)
        follower.wait_past()
        assert len(archive.bases()) == 1
        grow_log(broker, 40 * MIB)
        until("there is a second base", lambda: len(archive.bases()) == 2, WAIT)
        follower.wait_past()
        follower.stop()
    assert archive.verify().good()["replay_checked"]
    assert max(archive.path(one.name).stat().st_size for one in archive.segments()) < 24 * MIB


@pytest.mark.long
def test_the_first_data_group_ends_the_segments(tmp_path):
    archive = in_directory(tmp_path / "archive")
    environment = os.environ | {"MAINSTAY_DRAIN_DELAY_SECONDS": "0", "MAINSTAY_CLUSTER_MAX_VOTERS": "3"}
    with Cluster(6, environment=environment) as cluster, follower_of(cluster, archive, tmp_path) as follower:
        before = follower.wait_past()
        cluster.environment = environment | {"MAINSTAY_CLUSTER_DATA_GROUPS": "2"}
        for node in range(6):
            cluster.restart(node, signal.SIGTERM)
        until("there are data groups", lambda: cluster.status()["data_groups"], WAIT, 0.5)
        until("there is a base with data groups", lambda: archive.ranges()[-1].has_data_groups, WAIT, 0.5)
        follower.wait_logged("data groups")
        follower.stop()
    *earlier, last = archive.ranges()
    assert last.start == last.end and archive.verify().made_at() > earlier[-1].start
    assert all(archive.verify(at).made_at() <= at for at in [before, *(one.end for one in earlier)])
