"""The rows of a connect with a password: never seen before (cold), and known to the node (warm), mosquitto beside both.

Each device has a password of its own. Mosquitto hashes at every connect, and far more cheaply; Mainstay hashes the first
time (Argon2id), and knows the password again by a keyed tag. Its figures have the Claim in them, which goes through the log.
"""
import itertools
import subprocess

from .bench import Result, faults, noise_of, raw
from .brokers import Mainstay, Mosquitto
from .load import Cell, Target, ratios, run_quiet
from .machine import Failed

# Row: title, devices.
LOGIN = {
    "login-cold": ("connect with a password, never seen", 200),
    "login-warm": ("connect with a password, cached", 200),
}
# With the number of the round and of the device the IDs have 20 characters.
DEVICE, REGISTRY, PASSWORD = "arebenchlogin{round:04}", "arebenchregistryloga", "Bench-password-1"
# The devices that come back after a restart, and the fleet for which the row says how long it takes.
BACK, SEEDED, FLEET, LIMIT_SECONDS = 4_000, 500, 100_000, 60
COST = "broker_us_per_conn"


def devices(number, count):
    """IDs of a round, and the template that mqload fills."""
    first = DEVICE.format(round=number)
    return [f"{first}{one:03}" for one in range(count)], first + "{iii}"


def hashed(folder, names):
    """A password file of mosquitto."""
    file = folder / "passwords"
    file.write_text("".join(f"{name}:{PASSWORD}\n" for name in names))
    done = subprocess.run(["mosquitto_passwd", "-U", file], capture_output=True, text=True)
    if done.returncode:
        raise Failed(f"mosquitto_passwd: {done.stderr.strip()}")
    return file


def login(bench, row):
    """Rounds that alternate; each cold one has devices that nobody saw before."""
    title, count = LOGIN[row]
    is_cold = row == "login-cold"
    bench.drop_all_but()
    # A repeated run would not be cold, so noise is only told.
    numbers = range(bench.rounds if is_cold else 1)
    every = list(itertools.chain.from_iterable(devices(number, count)[0] for number in numbers))
    cells = {"mosquitto": Cell(), "Mainstay": Cell()}
    with (Mainstay(bench.programs) as ours,
          Mosquitto(bench.mosquitto_program, passwords=lambda folder: hashed(folder, every)) as theirs):
        for number in numbers:
            text = f'[[registry]]\nid = "{REGISTRY}"\nname = "login"\n'
            for one in devices(number, count)[0]:
                text += f'[[registry.device]]\nid = "{one}"\nname = "{one}"\npassword = "{PASSWORD}"\n'
            ours.seed(text)

        def run(broker, number, cell):
            scenario = ["connect", "--n", str(count), "--hold", "0.1", "--concurrency", "16"]
            options = [*broker.options(), "--user", devices(number, count)[1], "--password", PASSWORD]
            run_quiet(bench.programs["mqload"], scenario, Target(broker.name, broker, options), cell, bench.patience)

        ours.login = theirs.login = []
        if not is_cold:
            run(ours, 0, Cell())
        for number in range(bench.rounds):
            for broker in (theirs, ours) if number % 2 == 0 else (ours, theirs):
                run(broker, number if is_cold else 0, cells[broker.name])
    errors = faults(cells)
    for name, cell in cells.items():
        if cell.results and cell.median("connected") != count:
            errors.append(f"{name}: {count - cell.median('connected'):.0f} of {count} connects failed")
    ratio = ratios(cells, COST, "Mainstay", "mosquitto")
    words = [f"{name} {cell.median(COST):,.0f} us, {cell.median('conns_per_s'):,.0f}/s, "
             f"p50 {cell.median('connect_p50_ms'):.1f} ms" for name, cell in cells.items() if cell.results]
    return Result(row, f"{title}, CPU: Mainstay / mosquitto", ratio and ratio[0], None, noise=noise_of(cells),
                  lost=sum(cell.lost for cell in cells.values()),
                  remark="; ".join(words), errors=errors, data={"range": ratio and ratio[1:], "cells": raw(cells)})


def back(bench, row):
    """All devices of a fleet come to a node that was killed and started again; it learned their passwords before."""
    bench.drop_all_but()
    prefix = "arebenchfleet"
    names = [f"{prefix}{one:07}" for one in range(BACK)]
    cells = {"first": Cell(), "back": Cell()}
    with Mainstay(bench.programs) as ours:
        # Each password is hashed, and a seed has to be done within 20 s.
        for first in range(0, BACK, SEEDED):
            ours.seed(f'[[registry]]\nid = "{REGISTRY}"\nname = "fleet"\n' + "".join(
                f'[[registry.device]]\nid = "{one}"\nname = "{one}"\npassword = "{PASSWORD}"\n'
                for one in names[first:first + SEEDED]))
        ours.login = []
        scenario = ["connect", "--n", str(BACK), "--hold", "0.1", "--concurrency", "64"]
        for name, cell in [("first", cells["first"])] + [("back", cells["back"])] * bench.rounds:
            if name == "back":
                ours.restart_killed(LIMIT_SECONDS)
            options = [*ours.options(), "--user", prefix + "{iiiiiii}", "--password", PASSWORD]
            run_quiet(bench.programs["mqload"], scenario, Target(name, ours, options), cell, bench.patience)
    errors = faults(cells)
    for name, cell in cells.items():
        if cell.results and cell.median("connected") != BACK:
            errors.append(f"{name}: {BACK - cell.median('connected'):.0f} of {BACK} connects failed")
    rates = {name: cell.median("conns_per_s") for name, cell in cells.items() if cell.results}
    seconds = round(FLEET / rates["back"], 1) if rates.get("back") else None
    words = "; ".join(f"{name}: {rate:,.0f}/s" for name, rate in rates.items())
    return Result(row, f"{FLEET:,} devices with passwords of their own are back after a restart, by the rate of {BACK:,}",
                  seconds, LIMIT_SECONDS, unit="s", noise=noise_of(cells), remark=words, errors=errors,
                  lost=sum(cell.lost for cell in cells.values()), data={"cells": raw(cells)})
