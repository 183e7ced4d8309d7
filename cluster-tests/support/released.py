"""The binaries of earlier releases, for upgrade tests."""

import subprocess
from pathlib import Path

import pytest

from .cluster import LONG

LATEST = "0.6.0"
# The short form needs only the binary of the latest release.
VERSIONS = [LATEST, "0.5.0", "0.4.0", "0.3.0"] if LONG else [LATEST]
# The exit status of released/program in a shallow clone.
NO_HISTORY = 3


def released_binary(version: str) -> str:
    """Finds or builds it."""
    program = Path(__file__).parents[1] / "released/program"
    found = subprocess.run([program, version], stdout=subprocess.PIPE, text=True, check=False)
    if found.returncode == NO_HISTORY:
        pytest.skip(f"the binary of {version} needs git's history")
    found.check_returncode()
    return found.stdout.strip()
