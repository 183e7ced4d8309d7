#!/usr/bin/env python3
"""Compares the public items of the Rust crates with those of the latest release. Needs cargo-semver-checks and git's history.

The status is 0 only if no item is gone or incompatible. A new variant or field must be #[doc(hidden)] or generated."""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
# As cargo-semver-checks passes them. It would itself ignore Cargo.lock, and compile the dependencies again for each crate.
RUSTDOCFLAGS = "-Z unstable-options --output-format=json --document-private-items --document-hidden-items --cap-lints=allow"
# The status of cargo-semver-checks if a lint fails.
LINT_FAILED = 100
# These lints also report hidden and generated members, without which commands and Protobuf messages could not grow.
ADDITIONS = {"constructible_struct_adds_field", "enum_struct_variant_field_added", "enum_variant_added"}
# One finding of those lints, such as `  variant Command:Second in src/lib.rs:3` or `  field a of variant B::C in src/lib.rs:4`.
FINDING = re.compile(r"^  ((?:variant \w+:|field \w+\.|field )(\w+).*?) in (.+):(\d+)$", re.MULTILINE)


def published_crates(workspace: Path) -> set[str]:
    command = ["cargo", "metadata", "--no-deps", "--format-version=1", f"--manifest-path={workspace}/Cargo.toml"]
    packages = json.loads(subprocess.check_output(command, cwd=ROOT))["packages"]
    return {package["name"] for package in packages if package["publish"] != []}


def document(workspace: Path, crates: list[str], directory: Path) -> dict[str, Path]:
    """Writes the rustdoc JSON of each crate into a new directory. Both workspaces share the compiled dependencies."""
    target = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "rust-items"
    command = ["cargo", "doc", "--locked", "--no-deps", "--lib", f"--manifest-path={workspace}/Cargo.toml"]
    command += [f"--target-dir={target}", *(f"--package={crate}" for crate in crates)]
    # In ROOT, Cargo reads the same configuration for both.
    subprocess.run(command, cwd=ROOT, env={**os.environ, "RUSTC_BOOTSTRAP": "1", "RUSTDOCFLAGS": RUSTDOCFLAGS}, check=True)
    directory.mkdir()
    files = {crate: directory / f"{crate.replace('-', '_')}.json" for crate in crates}
    for file in files.values():
        # The other workspace writes the same file, so Cargo must not find it up to date.
        written = target / "doc" / file.name
        file.write_bytes(written.read_bytes())
        written.unlink()
    return files


def public_paths(file: Path) -> dict[str, bool]:
    """The members of all public modules, and whether each is re-exported from another crate."""
    crate = json.loads(file.read_text())
    index = crate["index"]

    def members(module: Any, prefix: str) -> Iterator[tuple[str, bool]]:
        for item in (index[str(number)] for number in module["inner"]["module"]["items"]):
            if item["visibility"] != "public":
                continue
            use = item["inner"].get("use")
            path = f"{prefix}::{use['name'] if use else item['name']}"
            original = index.get(str(use["id"])) if use else item
            is_foreign = original is None or original["crate_id"] != 0
            yield path, is_foreign
            if not is_foreign and "module" in original["inner"]:
                yield from members(original, path)

    return dict(members(index[str(crate["root"])], file.stem))


def exempt_members(file: Path) -> set[tuple[str, str, int]]:
    """Name, file name and line of each item that is #[doc(hidden)], or that a build script has generated."""
    members = set()
    for item in json.loads(file.read_text())["index"].values():
        if span := item["span"]:
            source = Path(span["filename"])
            if "#[doc(hidden)]" in str(item["attrs"]) or source.parent.name == "out":
                members.add((item["name"], source.name, span["begin"][0]))
    return members


def lint_failures(report: str, new: Path) -> list[str]:
    """The failures in the output of cargo-semver-checks, without the additions that README.md allows."""
    exempt, failures = exempt_members(new), []
    for section in re.split(r"^--- (?=failure )", report, flags=re.MULTILINE)[1:]:
        lint = section.split()[1].removesuffix(":")
        findings = FINDING.findall(section) if lint in ADDITIONS else []
        if not findings:
            failures.append(lint)
        for what, name, source, line in findings:
            if (name, Path(source).name, int(line)) not in exempt:
                failures.append(f"the new {what} must be #[doc(hidden)]")
    return failures


def compare(old: Path, new: Path) -> list[str]:
    """What is incompatible in one crate."""
    # Without the release type, the step from 0.4 to 0.5 would allow everything.
    command = ["cargo-semver-checks", "semver-checks", "--release-type=minor", "--color=never"]
    command += [f"--baseline-rustdoc={old}", f"--current-rustdoc={new}"]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    print(done.stdout, end="", flush=True)
    if done.returncode != (LINT_FAILED if "--- failure " in done.stdout else 0):
        return [f"cargo-semver-checks exited with status {done.returncode}"]
    # cargo-semver-checks does not see re-exports of other crates.
    paths = public_paths(new)
    gone = [f"{path} is gone" for path, is_foreign in public_paths(old).items() if is_foreign and path not in paths]
    return lint_failures(done.stdout, new) + gone


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("crates", nargs="*", metavar="CRATE", help="default: all published crates of the release")
    options = parser.parse_args()
    commit = subprocess.check_output([Path(__file__).with_name("program"), "--commit"], text=True).strip()
    with tempfile.TemporaryDirectory(prefix="mainstay-rust-items-") as temporary:
        work = Path(temporary)
        (source := work / "source").mkdir()
        archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
        subprocess.run(["tar", "-xm", "-C", source], input=archive, check=True)
        released = published_crates(source)
        if unknown := set(options.crates) - released:
            parser.error(f"the release has no crate {', '.join(sorted(unknown))}; expected {', '.join(sorted(released))}")
        wanted = set(options.crates) or released
        crates = sorted(wanted & published_crates(ROOT))
        failures = [f"{crate}: the crate is gone" for crate in sorted(wanted.difference(crates))]
        if crates:
            old, new = document(source, crates, work / "old"), document(ROOT, crates, work / "new")
            failures += [f"{crate}: {failure}" for crate in crates for failure in compare(old[crate], new[crate])]
    for failure in failures:
        print(f"FAIL {failure}")
    print(f"{len(crates)} crates compared with {commit[:7]}, {len(failures)} failures")
    return int(bool(failures))


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"check_rust_items.py: {error}")
