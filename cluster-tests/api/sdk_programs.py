"""The programs of the page on SDKs, as they stand there, against `mainstay dev`.

    MAINSTAY_BIN=target/debug/mainstay python -m pytest cluster-tests/api/sdk_programs.py

The addresses that an SDK has by itself are those of a cloud. So each program runs in a network of its own, which has
nothing but loopback, and the node with it. sdk_go.py runs the programs for Go.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import npm
import pytest
from support.cluster import binary

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "node" / "docs" / "use/api-and-sdks.md"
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


def require(*tools):
    if missing := [tool for tool in tools if not shutil.which(tool)]:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(f"not installed: {', '.join(missing)}")


def run_programs(folder, language, command, **environment):
    """Runs all programs of a language one after the other."""
    script = []
    for number, program in enumerate(blocks(language)):
        (folder / f"program-{number}").write_text(program)
        script.append(f"{command} program-{number}")
    return run_script(folder, script, **environment)


def run_script(folder, commands, **environment):
    """Runs shell commands after the page's setup; what they printed, and the devices that are there then."""
    if subprocess.run([*ALONE, "true"], capture_output=True).returncode:
        why = "no network of its own can be made here (unshare --user --net), and no SDK runs beside another one"
        pytest.fail(why) if os.environ.get("CI") else pytest.skip(why)
    start, variables = blocks("bash")
    assert start == START
    (folder / "mainstay").symlink_to(binary())
    script = ["set -euo pipefail", f"{START.strip()} >node.log 2>&1 &"]
    script += ["for _ in {1..600}; do [ -e trial/dev.json ] && break; sleep 0.1; done", variables, *commands]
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
    assert device.startswith("pump-python ") and printed.splitlines() == [device, "plant"]


def test_the_program_for_nodejs(tmp_path):
    packages = npm.install(Path(__file__).resolve().parent / "nodejs")
    if packages is None:
        pytest.skip("there is no npm: the program for Node.js is not tried")
    printed, (device,) = run_programs(tmp_path, "js", "node", NODE_PATH=str(packages))
    assert device.startswith("pump-node ") and printed.splitlines() == [device]


@pytest.mark.long
def test_the_program_for_java_with_a_token_and_with_a_key_file(tmp_path):
    require("mvn", "java", "keytool")
    project = Path(__file__).resolve().parent / "java" / "pom.xml"
    download = ["mvn", "--batch-mode", "--quiet", "--file", project, "dependency:copy-dependencies"]
    subprocess.run([*download, f"-DoutputDirectory={tmp_path / 'lib'}"], check=True)
    program, key_login = blocks("java")
    (tmp_path / "Pump.java").write_text(program)
    (tmp_path / "WithKey.java").write_text(re.sub(r"var login = .*\n", key_login, program).replace("pump-java", "pump-key"))
    (commands,) = (block for block in blocks("sh") if "Pump.java" in block)
    script = [
        commands,
        "mainstay token service-account create --role admin --name java --data trial >key.json",
        "MAINSTAY_TOKEN= " + commands[commands.index("java -") :].replace("Pump.java", "WithKey.java"),
    ]
    printed, devices = run_script(tmp_path, script)
    assert sorted(printed.splitlines()) == sorted(devices)
    assert [line.split()[0] for line in printed.splitlines()] == ["pump-java", "pump-key"]


def test_terraform_is_first_told_to_keep_the_token():
    setting = "YC_TERRAFORM_INITIALIZATION_SILENCE=true"
    section = PAGE.read_text(encoding="utf-8").split("\n## Terraform\n")[1]
    assert setting in section.split("```")[1]
    assert setting in (ROOT / "node/docs/migrate/migration.md").read_text(encoding="utf-8")
