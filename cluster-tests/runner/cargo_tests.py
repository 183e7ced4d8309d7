"""Runs the test binaries of `cargo test --no-run --message-format json` without Cargo, whose lock a compiler may hold.

Usage: cargo_tests.py MESSAGES [ARGUMENT...]
"""

import json
import subprocess
import sys
from pathlib import Path


def main(messages: str, *arguments: str) -> int:
    artifacts = [json.loads(line) for line in Path(messages).read_text().splitlines()]
    tests = [artifact for artifact in artifacts if artifact.get("executable") and artifact["profile"]["test"]]
    failed, has_match = [], False
    for test in tests:
        command, directory = [test["executable"], *arguments], Path(test["manifest_path"]).parent
        if ": test" in subprocess.check_output([*command, "--list"], text=True):
            has_match = True
            print(f"=== {test['target']['src_path']}", flush=True)
            if subprocess.run(command, cwd=directory, check=False).returncode:
                failed.append(test["target"]["src_path"])
    if not has_match:
        print(f"no test matches {' '.join(arguments)}; a file in cluster-tests/tests must be a module of main.rs")
    if failed:
        print(f"failed: {' '.join(failed)}")
    return int(bool(failed) or not has_match)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
