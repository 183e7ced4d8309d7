"""A change is made once, and none is lost: the same key at all nodes at once, commands at all nodes that change one device at
once, and retries of the SDK and of commands while nodes restart.

    MAINSTAY_BIN=target/debug/mainstay python -m pytest cluster-tests/api/once.py

Goes last where one cluster is for all, since it kills nodes of it.
"""

import itertools
import os
import signal
import subprocess
import threading

import grpc
import pytest
import rig
from sdk import NODES, device_at, drop, make, pages, registry_at
from support.cluster import Cluster
from support.polling import until

from yandex.cloud.iot.devices.v1 import device_service_pb2 as devices
from yandex.cloud.iot.devices.v1 import registry_service_pb2 as registries
from yandex.cloud.iot.devices.v1.device_service_pb2_grpc import DeviceServiceStub
from yandex.cloud.iot.devices.v1.registry_service_pb2_grpc import RegistryServiceStub


def test_one_key_of_idempotency_at_all_nodes_at_once_is_one_change(cluster, key):
    clients = [rig.Client(cluster, node, service_account_key=key) for node in NODES]
    metadata = [("idempotency-key", "the-same-at-all-nodes")]
    request = registries.CreateRegistryRequest(folder_id="idempotent", password=rig.PASSWORD)
    stubs = [client.stub(RegistryServiceStub) for client in clients]
    under_way = [stub.Create.future(request, metadata=metadata) for stub in stubs for _ in range(3)]
    assert len({one.result(rig.CALL_SECONDS).id for one in under_way}) == 1
    here = registry_at(clients[0])
    (only,) = here.ask("List", "ListRegistriesRequest", folder_id="idempotent").registries
    again = rig.failure(stubs[1].Delete, registries.DeleteRegistryRequest(registry_id=only.id), metadata=metadata)
    assert again.code() == grpc.StatusCode.INVALID_ARGUMENT and "idempotency-key" in again.details()
    drop(here, only.id)


def test_no_change_is_lost_that_commands_make_of_one_device_at_once(cluster, key):
    at = [device_at(rig.Client(cluster, node, service_account_key=key)) for node in NODES]
    home = make(registry_at(rig.Client(cluster, service_account_key=key)), folder_id=cluster.folder_id, name="at-once").id
    device = make(at[0], registry_id=home, name="shared").id
    changes = [["add-labels", "--labels", f"job-{n}=done"] for n in range(9)]
    changes += [["add-topic-aliases", "--topic-aliases", f"a{n}/=$devices/{{id}}/"] for n in range(5)]
    started = []
    for number, (command, *given) in enumerate(changes):
        api = ["--endpoint", cluster.apis[number % len(NODES)].address, "--ca", cluster.ca, "--token", cluster.token]
        words = [cluster.program, "iot", "device", command, device, *given, *api]
        started.append(subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True))
    for process in started:
        errors = process.communicate(timeout=90)[1]
        assert process.returncode == 0, errors
    found = at[1].ask("Get", "GetDeviceRequest", device)
    assert (len(found.labels), len(found.topic_aliases)) == (9, 5), found
    # Scripts read times with one format.
    assert found.created_at.nanos % 1_000_000 == 0 < found.created_at.nanos, found


def test_nothing_is_lost_or_made_twice_while_leaders_are_killed(cluster, key):
    """Writers at each node, with the SDK's retries; the leader is killed twice under them and comes back."""
    clients = [rig.Client(cluster, node, retries=60, service_account_key=key) for node in NODES]
    home = make(registry_at(clients[0]), folder_id=cluster.folder_id, name="killed").id
    answered, errors, stop = [], [], threading.Event()

    def write(node):
        stub = clients[node].retrying(DeviceServiceStub)
        count = 0
        while not stop.is_set():
            name = f"w{node}-{count}"
            count += 1
            try:
                request = devices.CreateDeviceRequest(registry_id=home, name=name)
                operation = stub.Create(request, timeout=90)
                metadata = devices.CreateDeviceMetadata()
                assert operation.done and operation.metadata.Unpack(metadata)
                answered.append((metadata.device_id, name))
            except (grpc.RpcError, AssertionError) as error:
                errors.append(f"{name}: {error}")

    writers = [threading.Thread(target=write, args=[node]) for node in NODES]
    for writer in writers:
        writer.start()
    try:
        for _ in range(2):
            enough = len(answered) + 10
            until(lambda: f"writes go on; errors: {errors}", lambda: len(answered) >= enough, 60)
            leader = until("a leader", lambda: [node for node in [cluster.leader()] if node is not None], 30)[0]
            cluster.signal(leader, signal.SIGKILL)
            enough = len(answered) + 5
            until(lambda: f"writes go on without the leader; errors: {errors}", lambda: len(answered) >= enough, 60)
            cluster.start_node(leader)
            cluster.wait_ready(leader)
    finally:
        stop.set()
        for writer in writers:
            writer.join(120)
    assert not errors, errors
    for client in clients:
        of = device_at(client)
        listed = pages(of, "List", "ListDevicesRequest", "devices", registry_id=home, size=100)
        assert sorted((one.id, one.name) for one in listed) == sorted(answered)
    print(f"{len(answered)} devices written while two leaders were killed")


@pytest.fixture
def alone():
    with Cluster(1) as alone:
        yield alone
        alone.stop()
        assert not alone.panics()


def test_every_command_succeeds_once_while_its_only_node_restarts(alone, tmp_path):
    """Commands in loops, and under them the node ends four times, by SIGKILL and by SIGTERM, and comes back."""
    made, ended, errors, stop = [], [], [], threading.Event()
    flags = ["--endpoint", alone.apis[0].address, "--ca", alone.ca, "--folder-id", alone.folder_id, "--format", "json"]
    environment = {**os.environ, "MAINSTAY_TOKEN": alone.token}

    def command(*arguments):
        line = [alone.program, *arguments, *flags]
        try:
            done = subprocess.run(line, env=environment, capture_output=True, text=True, timeout=60)
        except subprocess.TimeoutExpired as error:
            errors.append(f"{arguments}: no end after 60 s: {error.stderr}")
            return False
        ended.append(arguments)
        if done.returncode:
            errors.append(f"{arguments}: {done.stderr}")
        return not done.returncode

    def devices(loop):
        for count in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            if command("iot", "device", "create", "--registry-name", "home", "--name", f"w{loop}-{count}"):
                made.append(f"w{loop}-{count}")

    def files():
        for count in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            folder = str(tmp_path / str(count))
            command("export", folder)
            command("import", folder)

    loops = [threading.Thread(target=devices, args=[loop]) for loop in range(4)] + [threading.Thread(target=files)]
    try:
        assert command("iot", "registry", "create", "--name", "home"), errors
        for loop in loops:
            loop.start()
        for by in [signal.SIGKILL, signal.SIGTERM] * 2:
            enough = len(ended) + 10
            until(lambda: f"commands end; errors: {errors}", lambda: len(ended) >= enough or errors, 60)
            alone.end_node(0, by)
            alone.start_node(0)
        enough = len(ended) + 10
        until(lambda: f"commands end after the last restart; errors: {errors}", lambda: len(ended) >= enough or errors, 60)
        stop.set()
        for loop in loops:
            loop.join(60)
        assert not errors and not any(loop.is_alive() for loop in loops), errors
        client = rig.Client(alone, token=alone.token)
        registries_there = registry_at(client).ask("List", "ListRegistriesRequest", folder_id=alone.folder_id).registries
        (home,) = [one for one in registries_there if one.name == "home"]
        listed = pages(device_at(client), "List", "ListDevicesRequest", "devices", registry_id=home.id, size=100)
        assert sorted(one.name for one in listed) == sorted(made)
    finally:
        stop.set()
