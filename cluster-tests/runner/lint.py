"""Lints the Python files and shell scripts that are not exempt, and type-checks the Python source."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

EXEMPT = Path(__file__).with_name("lint-exempt.txt")
TYPED = [
    f"cluster-tests/{name}"
    for name in (
        "access", "backup", "console/run.py", "devices", "differential", "groups/failover.py", "groups/member.py",
        "integrations", "kubernetes", "monitoring", "reconnect", "runner", "soak", "support",
    )
] + ["deploy/book/build.py", "deploy/sbom"]
TESTS = "/(test_|conftest)"
GENERATED = {".git", ".venv", "node_modules", "target"}


def files() -> Iterator[Path]:
    for directory, children, names in os.walk("."):
        children[:] = sorted(set(children) - GENERATED)
        yield from (Path(directory, name) for name in sorted(names))


def language(path: Path) -> str | None:
    """By the suffix, or by the interpreter that a script without one names."""
    if path.suffix:
        return {".py": "python", ".sh": "shell"}.get(path.suffix)
    with path.open("rb") as file:
        first = file.readline(100).rstrip()
    if first.startswith(b"#!"):
        return "python" if b"python" in first else "shell" if first.endswith(b"sh") else None
    return None


def main() -> int:
    exempt = {Path(line) for line in EXEMPT.read_text().splitlines() if not line.startswith("#")}
    if gone := sorted(str(path) for path in exempt if not path.exists()):
        print(f"remove from {EXEMPT.name} what no longer exists: {' '.join(gone)}")
        return 1
    checked = [path for path in files() if path not in exempt]
    python, shell = ([str(path) for path in checked if language(path) == kind] for kind in ("python", "shell"))
    commands = [
        [sys.executable, "-m", "ruff", "check", "--no-cache", "--config", "cluster-tests/ruff.toml", *python],
        [sys.executable, "-m", "mypy", "--strict", "--cache-dir", f"{os.environ['TARGET']}/mypy", "--exclude", TESTS, *TYPED],
    ]
    if shutil.which("shellcheck"):
        commands.append(["shellcheck", *shell])
    else:
        print("SKIPPED: ShellCheck is not installed")
    statuses = [subprocess.run(command, check=False).returncode for command in commands]
    print(f"{len(python)} Python files and {len(shell)} shell scripts checked, {len(exempt)} exempt")
    return int(any(statuses))


if __name__ == "__main__":
    sys.exit(main())
