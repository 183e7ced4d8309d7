"""What other processes, other tenants and wrong passwords can do to a login."""

import base64
import os
import select
import sys
import time
from pathlib import Path

import pytest
from support import packets, pki
from support.client import Client, Mqtt, certificate_context
from support.cluster import Cluster
from support.packets import CONNACK, Login
from support.polling import until
from support.spaces import PASSWORD, Space, cli, unique

BAD_CREDENTIAL = 4
FAILED_LOGINS = 200


def begin_login(space, login):
    """Sends CONNECT without waiting for the response."""
    client = Client(space.cluster.nodes[0]["mqtt"], seconds=20)
    space.clients.append(client)
    client.send(packets.connect(unique("client"), login))
    return client


def code_of(client):
    return client.expect(CONNACK)[1]


def hashing_threads(cluster):
    threads = Path(f"/proc/{cluster.nodes[0]['pid']}/task").iterdir()
    return [int(thread.name) for thread in threads if (thread / "comm").read_text().startswith("password-hash")]


def cpu_seconds(*threads):
    return sum(int(Path(f"/proc/{thread}/schedstat").read_text().split()[0]) for thread in threads) / 1e9


@pytest.mark.long
def test_first_logins_get_their_share_of_a_busy_core():
    """At nice 10 the busy process would get nine times the CPU time of the hashes."""
    with Cluster(1) as cluster, Space(cluster, "registry") as registry:
        logins = [registry.device() for _ in range(20)]
        threads = hashing_threads(cluster)
        busy = cluster.processes.spawn([sys.executable, "-c", "while True: pass"])
        for thread in [*threads, busy.pid]:
            os.sched_setaffinity(thread, [min(os.sched_getaffinity(0))])
        hashing, other = cpu_seconds(*threads), cpu_seconds(busy.pid)
        clients = [begin_login(registry, login) for login in logins]
        assert [code_of(client) for client in clients] == [0] * len(logins)
        ratio = (cpu_seconds(busy.pid) - other) / (cpu_seconds(*threads) - hashing)
        print(f"the busy process got {ratio:.1f} times the CPU time of the hashes")
        assert os.getpriority(os.PRIO_PROCESS, busy.pid) in {os.getpriority(os.PRIO_PROCESS, thread) for thread in threads}


def test_costly_hashes_of_one_tenant_do_not_delay_the_login_of_another():
    def costly_hash():
        salt, output = (base64.b64encode(os.urandom(size)).decode().rstrip("=") for size in (16, 32))
        return {"hash": f"$argon2id$v=19$m=65536,t=4,p=1${salt}${output}"}

    with Cluster(1) as cluster, Space(cluster) as costly:
        api, threads = cluster.apis[0], hashing_threads(cluster)
        other = Login(api.broker("another-folder", "other", password=PASSWORD)["id"], PASSWORD)
        user = {"name": "pump", "passwords": [costly_hash() for _ in range(10)]}
        api.good("POST", f"/mainstay/v1/spaces/{costly.id}/users", {"user": user})
        before = cpu_seconds(*threads)
        waiting = [begin_login(costly, costly.login("pump", f"mistyped {number}")) for number in range(8)]
        until("the node hashes", lambda: cpu_seconds(*threads) > before + 0.05, 10)
        assert code_of(begin_login(costly, other)) == 0
        assert not select.select([client.socket for client in waiting], [], [], 0)[0], "it waited for a whole login"


def test_past_the_limit_a_password_in_use_is_no_faster_than_a_wrong_one(broker):
    right = broker.user("pump")
    broker.client(right)
    # The metrics of an AWS SDK do not make it another name.
    for number in range(FAILED_LOGINS):
        client = broker.connect(broker.login(f"pump?SDK={number}" if number % 2 else "pump", f"mistyped {number}"))
        assert client.code == BAD_CREDENTIAL
        client.drop()

    start = time.monotonic()
    for _ in range(3):
        broker.client(right)
    assert time.monotonic() - start > 1.9, "one attempt a second"

    # More at once than there are turns: the right password does not stand out.
    clients = [begin_login(broker, right) for _ in range(30)]
    sockets = [client.socket for client in clients]
    until("most have a response", lambda: len(select.select(sockets, [], [], 0)[0]) >= 18, 10)
    codes = [code_of(client) for client in clients if select.select([client.socket], [], [], 0)[0]]
    assert codes.count(BAD_CREDENTIAL) >= 14, codes
    broker.client(broker.own)


def test_a_registration_in_another_folder_does_not_take_a_device_from_its_ca(cluster, registry, tmp_path):
    api, ca = cluster.apis[0], pki.root(tmp_path)
    meter, spare = ca.issue("CN=meter"), ca.issue("CN=spare")
    registry.cli("issuer", "set", "factory", "--ca-cert", ca.file(), "--create", "--devices")
    foreign = api.device(api.registry("another-folder", "other")["id"], "meter")["id"]
    own = registry.device().user
    namesake = pki.root(tmp_path)
    for device, certificate in (foreign, meter), (own, spare), (foreign, namesake):
        cluster.iot("device", "certificate", "add", "--device-id", device, "--certificate-file", certificate.file())

    def connect(certificate, user=None):
        context = certificate_context(cluster.ca, certificate.files())
        registry.clients.append(Mqtt(cluster.nodes[0], unique("client"), user, context=context))
        return registry.clients[-1]

    def is_device(client, device):
        return client.code == 0 and client.subscribe(f"$devices/{device}/commands") == [1]

    assert is_device(connect(meter), foreign), "no space is selected"
    cli(cluster, "route", "set", "--server-name", "localhost", *registry.flags)
    try:
        routed = connect(meter)
        devices = api.get("/iot-devices/v1/devices", registryId=registry.id)["devices"]
        [created] = [device["id"] for device in devices if device["name"] == "meter"]
        assert is_device(routed, created)
        assert is_device(connect(meter, f"{registry.id}/"), created)
        assert is_device(connect(meter, "meter"), created), "the other tenant chooses the names of its devices"
        assert is_device(connect(meter, foreign), foreign), "the client asks for the registration"
        assert is_device(connect(spare), own), "a registration in the same folder wins"
        assert is_device(connect(namesake), foreign), "a self-signed certificate only has the name of the CA"

        crl = base64.b64encode(ca.crl(meter)).decode()
        api.good("POST", f"/mainstay/v1/spaces/{registry.id}/issuers/factory:revoke", {"crl": crl})
        assert connect(meter).code == BAD_CREDENTIAL, "a revoked device does not fall to the other tenant"
    finally:
        cli(cluster, "route", "delete", "--server-name", "localhost")
