"""The programs of the page on SDKs, as they stand there, against `mainstay dev`.

    MAINSTAY_BIN=target/debug/mainstay python -m pytest cluster-tests/api/sdk_programs.py

The addresses that an SDK has by itself are those of a cloud. So each program runs in a network of its own, which has
nothing but loopback, and the node with it. The programs for Go and Java are not run.
"""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import npm
import pytest
from support.cluster import binary

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "node" / "docs" / "api-and-sdks.md"
START = "mainstay dev --data trial\n"
ALL_SECONDS = 120
# Brings up loopback, then becomes the command that follows.
LOOPBACK = """
import fcntl, os, socket, struct, sys
SIOCSIFFLAGS, IFF_UP = 0x8914, 1
fcntl.ioctl(socket.socket(), SIOCSIFFLAGS, struct.pack("16sh14x", b"lo", IFF_UP))
assert [name for _, name in socket.if_nameindex()] == ["lo"], "there is more than loopback"
os.execvp(sys.argv[1], sys.argv[1:])
"""
# All processes end with the first one.
ALONE = ["unshare", "--user", "--map-root-user", "--net", "--pid", "--fork", "--kill-child"]


def blocks(language):
    return re.findall(rf"^```{language}\n(.*?)^```$", PAGE.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)


def run_programs(folder, language, command, **environment):
    """Runs all programs of a language one after the other; what they printed, and the devices that are there then."""
    if subprocess.run([*ALONE, "true"], capture_output=True).returncode:
        why = "no network of its own can be made here (unshare --user --net), and no SDK runs beside another one"
        pytest.fail(why) if os.environ.get("CI") else pytest.skip(why)
    start, variables = blocks("bash")
    assert start == START
    (folder / "mainstay").symlink_to(binary())
    script = ["set -euo pipefail", f"{START.strip()} >node.log 2>&1 &"]
    script += ["for _ in {1..600}; do [ -e trial/dev.json ] && break; sleep 0.1; done", variables]
    for number, program in enumerate(blocks(language)):
        (folder / f"program-{number}").write_text(program)
        script.append(f"{command} program-{number}")
    script.append("echo ===; mainstay iot device list --registry-id $REGISTRY_ID --format json")
    environment |= {"PATH": f"{folder}:{os.environ['PATH']}", "HOME": str(folder)}
    done = subprocess.run(
        [*ALONE, sys.executable, "-c", LOOPBACK, "bash", "-c", "\n".join(script)],
        cwd=folder, env=environment, capture_output=True, text=True, timeout=ALL_SECONDS,
    )  # fmt: skip
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}\n{(folder / 'node.log').read_text()}"
    printed, devices = done.stdout.split("===\n")
    return printed, [f"{device['name']} {device['id']}" for device in json.loads(devices)]


def test_the_programs_for_python(tmp_path):
    printed, (device,) = run_programs(tmp_path, "python", sys.executable)
    assert device.startswith("pump-python ") and printed.splitlines() == [device, "[]"]


def test_the_program_for_nodejs(tmp_path):
    packages = npm.install(Path(__file__).resolve().parent / "nodejs")
    if packages is None:
        pytest.skip("there is no npm: the program for Node.js is not tried")
    printed, (device,) = run_programs(tmp_path, "js", "node", NODE_PATH=str(packages))
    assert device.startswith("pump-node ") and printed.splitlines() == [device]
