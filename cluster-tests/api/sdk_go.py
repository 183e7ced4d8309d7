"""The manual's programs for both versions of the Go SDK. They take minutes to compile, so they belong to the long form."""

import shutil
import subprocess
from pathlib import Path

import pytest
from sdk_programs import blocks, require, run_script

MODULES = Path(__file__).resolve().parent / "go"
VERSIONS = ["v2", "v1"]
# The session is persistent, so it keeps what the program publishes between the two commands.
SUBSCRIBE = "mosquitto_sub -p 1883 -u $BROKER_ID -P Broker-pass-0001 -c -i reader -q 1 -t '#' -v"


@pytest.mark.parametrize("version", VERSIONS)
def test_the_program_creates_a_device_and_publishes_to_a_registry_and_a_broker(tmp_path: Path, version: str) -> None:
    require("go")
    source = shutil.copytree(MODULES / version, tmp_path / "source")
    (source / "main.go").write_text(dict(zip(VERSIONS, blocks("go"), strict=True))[version])
    assert subprocess.check_output(["gofmt", "-d", "main.go"], cwd=source, text=True) == ""
    # Optimization and debug information would only lengthen the build.
    build = ["go", "build", "-trimpath", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w", "-o", tmp_path / "pump"]
    subprocess.run(build, cwd=source, check=True)

    password = "mainstay iot broker password add --broker-id $BROKER_ID --password Broker-pass-0001 >/dev/null"
    printed, (device,) = run_script(tmp_path, [password, f"{SUBSCRIBE} -E", "./pump", f"{SUBSCRIBE} -C 1 -W 30"])
    assert device.startswith(f"pump-go-{version} ")
    assert printed.splitlines() == [device, "pumps/news started"]
