"""The row of a large fleet: 100,000 devices with a certificate and an alias each on three nodes.

Time and memory of their import, pages of `List`, a login by certificate, a backup, and a restart of all nodes until they are
ready.
"""
import json
import resource
import ssl
import statistics
import subprocess
import time
from pathlib import Path

from support.api import Api
from support.client import Mqtt

from .bench import Result
from .brokers import Mainstay, rss
from .machine import Failed

DEVICES, REGISTRIES = 100_000, 3
PAGES = 20
RESTART_SECONDS = 120


def run(*command):
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True)
    if done.returncode:
        raise Failed(f"{command[1]}: {done.stderr.strip()[-500:]}")
    return done.stdout


def pages(manifest, registry):
    """Milliseconds of pages of 1,000 devices."""
    api, times, token = Api(manifest["nodes"][0]["api"], manifest["api_token"], manifest["ca_file"]), [], ""
    for _ in range(PAGES):
        begun = time.monotonic()
        status, page = api.call("GET", f"/iot-devices/v1/devices?registryId={registry}&pageSize=1000&pageToken={token}", seconds=30)
        times.append((time.monotonic() - begun) * 1000)
        if status != 200:
            raise Failed(f"a page of devices: {status} {page}")
        token = page.get("nextPageToken", "")
        if not token:
            break
    return times


def logins(manifest, secrets, device, count=50):
    """Milliseconds from connecting to CONNACK, by certificate."""
    context = ssl.create_default_context(cafile=manifest["ca_file"])
    context.load_cert_chain(*(str(next(secrets.rglob(f"*{device}*.{end}"))) for end in ("pem", "key")))
    times = []
    for number in range(count):
        begun = time.monotonic()
        client = Mqtt(manifest["nodes"][1], f"login-{number}", context=context, keep_alive=0)
        client.drop()
        if client.code != 0 or client.present:
            raise Failed("a login by certificate was refused")
        times.append((time.monotonic() - begun) * 1000)
    return times


def cpu_of_ended():
    """Seconds of CPU that ended commands have used."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def backup(broker):
    """A result for the backup of all nodes' state: made while they serve, checked, and restored."""
    file, times = broker.folder / "fleet.backup", {}
    for name, where in ("create", ["--data", broker.data]), ("verify", []), ("restore", ["--data", broker.folder / "restored"]):
        begun, used = time.monotonic(), cpu_of_ended()
        run(broker.program, "backup", name, file, *where)
        times[name] = time.monotonic() - begun, cpu_of_ended() - used
    remark = ", ".join(f"{name} {took:.1f} s ({cpu:.1f} s of CPU)" for name, (took, cpu) in times.items())
    return Result("backup", f"{DEVICES:,} devices: size of a backup", file.stat().st_size / 1e6, None, unit="MB", remark=remark,
                  data=times)


def fleet(bench, row):
    bench.drop_all_but()
    with Mainstay(bench.programs, nodes=3) as broker:
        export, secrets = broker.folder / "export", broker.folder / "secrets"
        run(bench.programs["fleet"], "make", export, "--registries", REGISTRIES, "--devices", DEVICES, "--aliases", 1,
            "--secrets", secrets)
        manifest = broker.manifest
        broker.settle()
        before = rss(broker.pids)
        begun = time.monotonic()
        run(broker.program, "import", export, "--endpoint", manifest["nodes"][0]["api"], "--token",
            manifest["api_token"], "--ca", manifest["ca_file"])
        took = time.monotonic() - begun
        broker.settle()
        after = rss(broker.pids)
        registries = json.loads((export / "registries.json").read_text())
        listed = pages(manifest, registries[0]["id"])
        device = next(secrets.rglob("*.key")).name.removesuffix(".key")
        by_certificate = logins(manifest, secrets, device)
        saved = backup(broker)
        back = broker.restart_killed(RESTART_SECONDS)
        again = rss(broker.pids)
    growth = max(b - a for a, b in zip(before, after)) * 1024 * 1024 / DEVICES
    words = [f"import {took:.1f} s, RSS a node {max(before):.0f} to {max(after):.0f} MB",
             f"List page of 1,000 p50 {statistics.median(listed):.0f} ms, most {max(listed):.0f}",
             f"login by certificate p50 {statistics.median(by_certificate):.1f} ms",
             f"ready {back:.1f} s after kill -9 of all, with {max(again):.0f} MB"]
    run_figures = {"rss_per_device_b": growth, "import_s": took, "restart_s": back, "backup_mb": saved.figure,
                   **{f"{name}_s": seconds for name, (seconds, _) in saved.data.items()}}
    cells = {"Mainstay": {"lost": 0, "discarded": 0, "results": [run_figures]}}
    memory = Result(row, f"{DEVICES:,} devices with a certificate and an alias: RSS a device and node", growth, None, unit="B",
                    remark="; ".join(words), data={"pages": listed, "logins": by_certificate, "cells": cells})
    return [memory, saved]
