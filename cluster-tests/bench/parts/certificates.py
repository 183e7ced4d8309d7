"""The rows of CPU a TLS connect with a client certificate: Mainstay beside mosquitto with `require_certificate`.

A connect is a full handshake of TLS 1.3, CONNECT and CONNACK; Mainstay's has the Claim in it, which goes through the
log. Both show the same server certificate and take the same self-signed client certificate.
"""
import contextlib
import subprocess
import tempfile
from pathlib import Path

from .bench import Result, faults, noise_of, raw
from .brokers import Mainstay
from .load import Target, ratios, rounds
from .machine import Failed
from .traffic import against_earlier

# Row: title, options of `openssl req -newkey` for both certificates, connects a run, bound of the ratio.
CONNECT = {
    "tls-connect": ("TLS connect with a client certificate, ECDSA P-256",
                    ["ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"], 1_000, 1.0),
    "tls-connect-rsa": ("TLS connect with a client certificate, RSA 2048", ["rsa:2048"], 1_000, 1.0),
}
COST = "broker_us_per_conn"
REGISTRY, DEVICE = "arebenchregistrycert", "arebenchdevice0cert0"


def certificate(folder, name, newkey):
    """Makes a self-signed certificate with its key in `folder`; their paths."""
    made, key = folder / f"{name}.crt", folder / f"{name}.key"
    done = subprocess.run(["openssl", "req", "-x509", "-newkey", *newkey, "-nodes", "-days", "2", "-subj",
                           f"/CN={name}", "-addext", "subjectAltName=DNS:localhost", "-keyout", key, "-out", made],
                          capture_output=True, text=True)
    if done.returncode:
        raise Failed(f"openssl req: {done.stderr.strip()}")
    return made, key


def connect(bench, row):
    """Both brokers with the same certificates, in alternating rounds of connects that are then closed."""
    title, newkey, count, bound = CONNECT[row]
    bench.drop_all_but()
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-")))
        server, client = certificate(folder, "server", newkey), certificate(folder, "client", newkey)
        # With Nagle's algorithm, each connect would wait 40 ms for a delayed ACK.
        peers = stack.enter_context(bench.fresh_peers(server=server, client=client[0], nodelay=True))
        brokers = {peer.name: peer for peer in peers}
        for name, programs in {"Mainstay": bench.programs, **bench.before}.items():
            ours = brokers[name] = stack.enter_context(Mainstay(programs))
            ours.show(server)
            ours.seed(f'[[registry]]\nid = "{REGISTRY}"\nname = "certificates"\n[[registry.device]]\n'
                      f'id = "{DEVICE}"\nname = "one"\ncertificate = """\n{Path(client[0]).read_text()}"""\n')
        targets = []
        for name, broker in brokers.items():
            broker.addresses, broker.login = [broker.tls], []
            options = [*broker.options(), "--certificate", str(client[0]), "--key", str(client[1])]
            targets.append(Target(name, broker, options))
        scenario = ["connect", "--tls", "--n", str(count), "--hold", "0.2", "--concurrency", "16"]
        cells = rounds(bench, scenario, targets)
    errors = faults(cells)
    for name, cell in cells.items():
        connected = cell.median("connected")
        if connected is not None and connected != count:
            errors.append(f"{name}: {count - connected:.0f} of {count} connects failed")
    ratio = ratios(cells, COST, "Mainstay", "mosquitto")
    words = [f"{name} {cell.median(COST):,.0f} us, {cell.median('conns_per_s'):,.0f}/s"
             for name, cell in cells.items() if cell.results]
    if ratio:
        words.append(f"range {ratio[1]:.3f} to {ratio[2]:.3f}")
    found = Result(row, title + ", Mainstay / mosquitto", ratio and ratio[0], bound, noise=noise_of(cells),
                   lost=sum(cell.lost for cell in cells.values()),
                   remark="; ".join(words), errors=errors, data={"range": ratio and ratio[1:], "cells": raw(cells)})
    return [found, *against_earlier(bench, row, cells, COST)]
