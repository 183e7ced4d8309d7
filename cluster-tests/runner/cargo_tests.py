"""Runs the test binaries of `cargo test --no-run --message-format json` without Cargo, whose lock a compiler may hold.

Usage: cargo_tests.py MESSAGES [ARGUMENT...]
"""

import json
import subprocess
import sys
from pathlib import Path


def run(command: list[str], directory: Path) -> str:
    """Passes the output on. Returns the panics and the exit status if the binary fails."""
    panics, previous = [], b""
    with subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE) as process:
        for line in process.stdout or ():
            sys.stdout.buffer.write(line)
            sys.stdout.flush()
            if b" panicked at " in previous:
                panics.append((previous + line).decode(errors="replace"))
            previous = line
    return f"{''.join(panics)}exit status {process.returncode}" if process.returncode else ""


def main(messages: str, *arguments: str) -> int:
    artifacts = [json.loads(line) for line in Path(messages).read_text().splitlines()]
    tests = [artifact for artifact in artifacts if artifact.get("executable") and artifact["profile"]["test"]]
    failed, has_match = [], False
    for test in tests:
        command, directory = [test["executable"], *arguments], Path(test["manifest_path"]).parent
        if ": test" in subprocess.check_output([*command, "--list"], text=True):
            has_match = True
            print(f"=== {test['target']['src_path']}", flush=True)
            if report := run(command, directory):
                failed.append(f"failed: {test['target']['src_path']}\n{report}")
    if not has_match:
        print(f"no test matches {' '.join(arguments)}; a file in cluster-tests/tests must be a module of main.rs")
    # The runner shows only the end of the log, where the output of later binaries would hide the cause.
    print(*failed, sep="\n")
    return int(bool(failed) or not has_match)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
