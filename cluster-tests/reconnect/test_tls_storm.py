"""A storm of TLS handshakes does not delay the logins that have begun, so it wastes few handshakes however long it lasts.

Run the long form with `-s` to see the CPU time per device and the duration. DEVICES sets the size of the fleet. CORES sets
each node's CPU quota, to compare two binaries. The default makes the storm last about six times the devices' timeout.
"""

import contextlib
import os
import resource
import select
import signal
import ssl
import time
from typing import NamedTuple

import pytest
from storm import DEVICES, small_cluster

from support import admin, packets
from support.client import Client, certificate_context
from support.cluster import Cluster
from support.cores import DEVICE_CORE, SERVER_CORE, NoQuota, pin, quota, server_core
from support.devices import RESPONSE_SECONDS, Firmware, Fleet, TlsSession
from support.polling import Timeout, until
from support.spaces import Space

HELLOS, LOGINS = 2_000, 4
STORM_SECONDS = 6 * RESPONSE_SECONDS
LIMIT_SECONDS = float(os.environ.get("LIMIT_SECONDS", 5 * STORM_SECONDS))
PACED_CONCURRENCY = 300
# A storm fills larger log entries, so without waste it needs about this share of a paced fleet's CPU time.
STORM_SHARE = 0.9


def device_context():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # Verifying would make the devices the limit.
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_ecdh_curve("X25519")
    return context


def test_a_connect_overtakes_waiting_handshakes_and_silent_devices_delay_none():
    """The node is frozen while its input arrives, and epoll reports the responses in the order in which they were sent."""
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with contextlib.ExitStack() as stack:
        # One core gives one login thread.
        with server_core():
            cluster = stack.enter_context(Cluster(1))
        address, epoll, answered = cluster.nodes[0]["mqtts"], stack.enter_context(select.epoll()), []

        def connect(context=None):
            client = Client(address, context=context)
            stack.callback(client.drop)
            return client

        def watch(client):
            epoll.register(client.socket, select.EPOLLIN | select.EPOLLONESHOT)

        def collect():
            answered.extend(file for file, _ in epoll.poll(0, HELLOS + 1))
            return len(answered)

        @contextlib.contextmanager
        def frozen():
            cluster.signal(0, signal.SIGSTOP)
            try:
                yield
            finally:
                cluster.signal(0, signal.SIGCONT)

        logins = [connect(certificate_context(cluster.ca, None)) for _ in range(LOGINS)]
        hello, overtaken_by = TlsSession(device_context()).hello, []
        with frozen():
            for _ in range(HELLOS):
                silent = connect()
                silent.send(hello)
                watch(silent)
        for number, login in enumerate(logins, 1):
            until("the storm advances", lambda number=number: collect() >= number * HELLOS // 10, 60, 0.005)
            with frozen():
                before, file = collect(), login.socket.fileno()
                # This reads the session tickets.
                login.socket.setblocking(False)
                assert login.read(0) is None
                watch(login)
                # The login thread refuses an empty client ID by itself, so the speed of the log does not matter.
                login.send(packets.connect("", clean=False))
            until("the CONNECT has a response", lambda file=file: collect() and file in answered, 60, 0.005)
            login.expect_refused(2)
            overtaken_by.append(answered.index(file) - before)
        until("every connection has a response", lambda: collect() == HELLOS + LOGINS, 60)
        print("handshakes that began between a CONNECT and its response:", overtaken_by)
        assert max(overtaken_by) <= 40


@pytest.mark.long
def test_a_hello_that_has_timed_out_in_the_backlog_gets_no_handshake_but_a_slow_modem_does():
    with Cluster(1, environment={**os.environ, "MAINSTAY_LOGIN_MAX_HALF_OPEN": "10"}) as cluster, Space(cluster) as space:
        node = cluster.nodes[0]
        # Ten silent connections are evicted every 5 s, so the last two wait for 10 s.
        *silent, late, modem = [Client(node["mqtts"], space.own) for _ in range(24)]
        space.clients += [*silent, late, modem]
        late.send(TlsSession(device_context()).hello)
        late.expect_closed()
        assert not late.buffer
        modem.socket = device_context().wrap_socket(modem.socket)
        modem.connect("modem")
        assert admin.counted(node, "mainstay_connection_rejected_total", "reason")["busy"] == 1


class Run(NamedTuple):
    cpu_seconds: float
    online: int
    handshakes: int


def cpu_seconds(pids):
    # The clock ID that clock_getcpuclockid(3) returns on Linux.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def connect_fleet(title, concurrency=None, cores=None):
    """Connects a new fleet to a new cluster. The devices that are online are the bystanders of the others."""
    with small_cluster() as cluster, Space(cluster) as space:
        nodes, firmware = cluster.nodes, Firmware(lambda _: space.own, tls=device_context())
        pids = [node["pid"] for node in nodes]
        for number in range(len(nodes)):
            # Each node hashes the password once.
            space.client(space.own, node=number)
        with Fleet(DEVICES, [node["mqtts"] for node in nodes], firmware) as fleet:
            devices = [process.pid for process in fleet.processes]
            if cores:
                # The devices also get what the quota leaves of the nodes' core.
                for number, pid in enumerate(devices):
                    pin(pid, SERVER_CORE if number % 3 == 2 else DEVICE_CORE)
            with quota(pids, cores) if cores else contextlib.nullcontext():
                start, used = time.monotonic(), cpu_seconds(pids)
                with contextlib.suppress(Timeout):
                    fleet.reconnect(LIMIT_SECONDS, concurrency)
                seconds, used, counts = time.monotonic() - start, cpu_seconds(pids) - used, fleet.counts()
            handshakes = sum(sum(admin.counted(node, "mainstay_tls_handshakes_total", "result").values()) for node in nodes)
            online = max(1, counts["online"])
            print(f"\n{title}: {counts['online']:,} of {DEVICES:,} online in {seconds:.1f} s; per online device "
                  f"{used * 1e6 / online:,.0f} µs of the nodes' CPU, {handshakes / online:.2f} handshakes and "
                  f"{counts['attempts'] / online:.2f} attempts; the devices used {cpu_seconds(devices) / seconds:.2f} cores")
            assert not counts["lost"]
            assert not any(admin.counted(node, "mainstay_fences_total", "cause") for node in nodes)
            return Run(used, counts["online"], handshakes)


@pytest.mark.long
def test_a_storm_that_outlasts_the_devices_timeout_wastes_few_handshakes():
    paced = connect_fleet("paced", PACED_CONCURRENCY)
    assert paced.online == DEVICES
    cores = float(os.environ.get("CORES", STORM_SHARE * paced.cpu_seconds / STORM_SECONDS / 3))
    try:
        storm = connect_fleet(f"storm with CORES={cores:.3f}", cores=cores)
    except NoQuota as error:
        pytest.skip(str(error))
    assert storm.online == DEVICES
    print(f"the storm cost {storm.cpu_seconds / paced.cpu_seconds:.2f} times the CPU time of the paced fleet")
    assert storm.handshakes <= 1.05 * DEVICES
