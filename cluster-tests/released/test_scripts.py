"""`program`, on a tiny workspace with a stand-in for git's history."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest
from support.polling import until
from support.released import LATEST, NO_HISTORY

HERE = Path(__file__).parent
WAIT = 300


class Checkout:
    """`release` is what `git archive` returns. The only dependency reruns its build script as that of ring does."""

    def __init__(self, directory):
        self.root, self.release, self.tools = directory / "checkout", directory / "release", directory / "tools"
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("MAINSTAY_", "RELEASE_"))}
        unset = ("CARGO", "CARGO_TARGET_DIR", "CARGO_BUILD_BUILD_DIR", "RUSTFLAGS")
        self.environment = {name: value for name, value in inherited.items() if name not in unset}
        self.environment["PATH"] = f"{self.tools}:{os.environ['PATH']}"
        for root, version in (self.root, "9.0.0"), (self.release, LATEST):
            write_workspace(root, version)
        (self.root / "cluster-tests/released").mkdir(parents=True)
        shutil.copy(HERE / "program", self.root / "cluster-tests/released")
        # Its files are newer than any build.
        self.tool("git", f'[ "$1" != archive ] || tar -c --mtime=tomorrow -C {self.release} .')

    def tool(self, name, script):
        write(self.tools / name, f"#!/bin/bash\n{script}\n")
        (self.tools / name).chmod(0o755)

    def start(self, *arguments, **variables):
        command = [self.root / "cluster-tests/released/program", *arguments]
        environment = self.environment | variables
        return subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def run(self, *arguments, **variables):
        process = self.start(*arguments, **variables)
        out, error = process.communicate(timeout=WAIT)
        return process.returncode, out, error

    def build(self):
        subprocess.run(["cargo", "build", "--release", "--quiet"], cwd=self.root, env=self.environment, check=True)


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def write_workspace(root, version):
    profile = "[profile.release]\ncodegen-units = 1\n" if version != LATEST else "[profile.release]\nopt-level = 1\n"
    lock = f'name = "mainstay"\nversion = "{version}"\ndependencies = [\n "histogram",\n]\n'
    files = {
        ".cargo/config.toml": '[build]\nrustflags = ["--cfg", "tokio_unstable"]\n',
        "Cargo.toml": f'[workspace]\nresolver = "3"\nmembers = ["node"]\n\n{profile}',
        "Cargo.lock": f'version = 4\n\n[[package]]\nname = "histogram"\nversion = "0.2.3"\n\n[[package]]\n{lock}',
        "node/Cargo.toml": f'[package]\nname = "mainstay"\nversion = "{version}"\nedition = "2024"\n'
        f'[dependencies]\nhistogram.path = "{root.parent}/histogram"\n',
        "node/src/main.rs": 'fn main() { println!("mainstay {} {}", env!("CARGO_PKG_VERSION"), histogram::NAME) }',
        "../histogram/Cargo.toml": '[package]\nname = "histogram"\nversion = "0.2.3"\nedition = "2024"\npublish = false\n',
        "../histogram/build.rs": 'fn main() { println!("cargo::rerun-if-env-changed=CARGO_PKG_NAME") }',
        "../histogram/src/lib.rs": 'pub const NAME: &str = "same";\n',
    }
    for name, text in files.items():
        write(root / name, text)


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


def output_of(binary):
    return subprocess.check_output([binary.strip()], text=True).strip()


def test_concurrent_callers_share_one_build(checkout, tmp_path):
    builds, waiting, finish = tmp_path / "builds", tmp_path / "waiting", tmp_path / "finish"
    checkout.tool("flock", f'echo >>{waiting}; exec {shutil.which("flock")} "$@"')
    checkout.tool("cargo", f"""
        [ "$1" = build ] || exit 0
        echo >>{builds}
        for _ in $(seq {WAIT * 10}); do [ -e {finish} ] || sleep 0.1; done
        install /bin/true "$CARGO_TARGET_DIR/release/mainstay"
    """)
    callers = [checkout.start() for _ in range(3)]

    def count(path):
        return len(path.read_text()) if path.exists() else 0

    try:
        until("each caller builds or waits", lambda: count(builds) and 3 in (count(builds), count(waiting)), WAIT)
    finally:
        finish.touch()
    (path,) = {caller.communicate(timeout=WAIT)[0].strip() for caller in callers}
    assert ([caller.returncode for caller in callers], count(builds)) == ([0, 0, 0], 1)
    assert os.access(path, os.X_OK)


def test_a_failed_build_leaves_no_binary_and_no_lock(checkout):
    checkout.tool("cargo", '[ "$1" != build ]')
    assert checkout.run()[:2] == (1, "")
    checkout.tool("git", "exit 1")
    assert checkout.run()[:2] == (NO_HISTORY, "")


def test_the_dependencies_of_the_release_build_are_reused(checkout):
    checkout.build()
    status, out, error = checkout.run("--require-reuse", CARGO_PKG_NAME="cluster-tests")
    assert status == 0 and "Compiling mainstay" in error and "Compiling histogram" not in error, error
    assert output_of(out) == f"mainstay {LATEST} same"


def test_compiling_the_same_dependency_again_fails_if_reuse_is_required(checkout):
    checkout.build()
    status, _, error = checkout.run("--require-reuse", RUSTFLAGS="--cfg other")
    assert status == 1 and "compiled these again: histogram" in error, error
    assert checkout.run(RUSTFLAGS="--cfg other")[0] == 0
