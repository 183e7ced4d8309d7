"""A fleet with certificates connects, is cut, and loses its CA.

Python's TLS is slower than the nodes, so `MQLOAD` plays the devices.
"""

import collections
import contextlib
import json
import os
import subprocess

import pytest
from storm import DEVICES, WAIT, measured, small_cluster, undisturbed

from support import pki
from support.cores import DEVICE_CORE, pin
from support.devices import DEVICES_PER_PROCESS, device_names
from support.polling import until
from support.spaces import Space, cli


@contextlib.contextmanager
def running_devices(cluster, directory):
    """Yields a function that counts the events so far; `lost` are accepted connections that have closed."""
    addresses = ",".join("127.0.0.1:" + node["mqtts"].rpartition(":")[2] for node in cluster.nodes)
    processes = -(-DEVICES // DEVICES_PER_PROCESS)
    counts, accepted, readers = collections.Counter(), set(), {}

    def count():
        for reader, rest in readers.items():
            *lines, readers[reader] = (rest + reader.read()).split("\n")
            for event, *connection in (line.split()[:3] for line in lines):
                counts["lost" if event == "closed" and tuple(connection) in accepted else event] += 1
                if event == "accepted":
                    accepted.add(tuple(connection))
        return counts

    with contextlib.ExitStack() as stack:
        for number in range(processes):
            profiles = ({"id": name, "secrets": str(directory / "meter"), "home": home % len(cluster.nodes),
                         "filter": f"command/{name}", "will_topic": f"status/{name}"}
                        for home, name in enumerate(device_names(DEVICES)[number::processes]))
            (clients := directory / f"clients-{number}").write_text("\n".join(map(json.dumps, profiles)))
            command = [os.environ["MQLOAD"], "devices", "--clients", clients, "--addr", addresses,
                       "--src", f"127.0.0.{2 + number}", "--concurrency", str(DEVICES), "--keepalive", "3600"]
            with (events := directory / f"events-{number}").open("w") as output:
                process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output))
            stack.callback(process.kill)
            pin(process.pid, DEVICE_CORE)
            readers[stack.enter_context(events.open())] = ""
        yield count
        print(dict(count()))


def wait_for(count, event, least):
    until(lambda: f"{least} {event}: {dict(count())}", lambda: count()[event] >= least, WAIT, 0.2)


@pytest.mark.long
def test_a_fleet_with_certificates_connects_is_cut_and_loses_its_ca(tmp_path):
    root = pki.root(tmp_path)
    line = root.intermediate("CN=Line 1")
    for file, suffix in zip(line.issue("CN=meter").files(line), ("pem", "key"), strict=True):
        os.rename(file, tmp_path / f"meter.{suffix}")
    (crl := tmp_path / "root.crl").write_bytes(root.crl(line))
    with small_cluster(MAINSTAY_LIMITS_DEVICE_CONNECTIONS=str(DEVICES)) as cluster, Space(cluster) as space:
        space.cli("issuer", "set", "factory", "--ca-cert", root.file(), "--create", "--role", "readwrite")
        cli(cluster, "route", "set", "--listener", "mqtts", *space.flags)
        with undisturbed(cluster), contextlib.ExitStack() as devices:
            for what in ("the first connect", "the cut"):
                with measured(what):
                    devices.close()
                    count = devices.enter_context(running_devices(cluster, tmp_path))
                    wait_for(count, "accepted", DEVICES)
                assert count()["lost"] == 0
            with measured("the revocation"):
                space.cli("issuer", "revoke", "factory", "--crl", crl)
                wait_for(count, "lost", DEVICES)
            with measured("one refused attempt of each device"):
                wait_for(count, "closed", count()["closed"] + DEVICES)
            assert count()["accepted"] == DEVICES
