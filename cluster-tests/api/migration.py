"""The commands of the migration guide, as they stand there, in an empty folder.

    MAINSTAY_BIN=target/debug/mainstay python -m pytest cluster-tests/api/migration.py

Only the ports are others: those of the page may be in use.
"""

import json
import os
import re
import subprocess

from support.cluster import Cluster, binary
from support.ports import free_base

PAGE = os.path.join(os.path.dirname(__file__), "..", "..", "node", "docs", "migrate", "migration.md")
# The node of the rehearsal, which the page starts in a terminal of its own.
START = "mainstay dev --data rehearsal\n"
ALL_SECONDS = 120


def blocks(language):
    with open(PAGE, encoding="utf-8") as file:
        return re.findall(rf"^```{language}\n(.*?)^```$", file.read(), re.MULTILINE | re.DOTALL)


def test_the_commands_of_the_guide_move_its_sample(tmp_path):
    programs = tmp_path / "programs"
    programs.mkdir()
    (programs / "mainstay").symlink_to(binary())
    folder = tmp_path / "fleet of the guide"
    folder.mkdir()
    base = free_base(1)
    ports = {"8883": base + 1, "8443": base + 2, "9464": base + 3}

    def with_ports(text):
        return re.sub(r"(?<=:)(8883|8443|9464)\b", lambda port: str(ports[port[0]]), text)

    # What the machine sets must not stand in for what the page sets.
    environment = {key: value for key, value in os.environ.items() if not key.startswith(("MAINSTAY_", "SSL_"))}
    environment.update(PATH=f"{programs}:{environment['PATH']}", HOME=str(tmp_path), NO_PROXY="localhost,127.0.0.1")
    environment.pop("XDG_CONFIG_HOME", None)
    commands = blocks("bash")
    assert commands.count(START) == 1, "the page starts its node in a block of its own"
    commands.remove(START)
    # Each command must succeed, and its output follows its block's number.
    parts = (f"printf '\\n=== {number}\\n'\n{with_ports(text)}" for number, text in enumerate(commands))
    script = "set -euo pipefail\n" + "".join(parts)
    with Cluster(1, data=folder / "rehearsal", port_base=base, environment=environment):
        done = subprocess.run(
            ["bash", "-c", script], cwd=folder, env=environment, capture_output=True, text=True, timeout=ALL_SECONDS
        )
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"
    printed = dict(zip(commands, re.split(r"^=== \d+\n", done.stdout, flags=re.MULTILINE)[1:], strict=True))

    def after(part):
        """What the only block with this part printed."""
        (found,) = [text for block, text in printed.items() if part in block]
        return found

    lists = "devices.json", "fleet/devices-arenou2oj4ct42eq8g3n.json"
    made, written = (json.loads((folder / name).read_text()) for name in lists)
    assert made == [{"id": one["id"], "name": one["name"]} for one in written]
    both = after("mainstay import fleet")
    assert both.count("| passwords  | 2       | 0         | 0       | 0      | 1       |") == 2, both
    listed = (folder / "fleet-missing.csv").read_text().splitlines()
    assert len(listed) == 2 and "are1f0q3vd8kcs5m2t7a" in listed[1], listed
    device = "$devices/are1f0q3vd8kcs5m2t7a/state"
    assert f"topic: {device}, qos: 0, message-id: 0, payload: running" in after("mqtt subscribe")
    registries = json.loads(after("curl -s --cacert"))["registries"]
    assert [one["id"] for one in registries] == ["arenou2oj4ct42eq8g3n"]
    assert "connected" in after("device logs") and "mainstay_connections" in after("device logs")
    assert json.loads((folder / "key.json").read_text())["private_key"]
    again = after("mainstay import backup")
    assert "| devices             | 0       | 3 " in again, again


def test_the_configurations_of_the_guide_are_valid(tmp_path):
    for number, text in enumerate(blocks("toml")):
        file = tmp_path / f"{number}.toml"
        file.write_text(f'[node]\nname = "n0"\ndata = "{tmp_path}"\n{text}')
        done = subprocess.run([binary(), "config", "check", file], capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
