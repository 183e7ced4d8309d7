"""Copies logs to the directory that `cluster-tests/run` names in TEST_LOGS, and keeps if the job fails."""

import os
import re
import shutil
import tempfile
from pathlib import Path


def keep(*logs: Path) -> None:
    """Copies the logs into a new directory, named after the running test if pytest names one."""
    root = os.environ.get("TEST_LOGS")
    existing = [log for log in logs if log.is_file()]
    if not root or not existing:
        return
    test = os.environ.get("PYTEST_CURRENT_TEST", "").partition("::")[2].rpartition(" (")[0] or "logs"
    os.makedirs(root, exist_ok=True)
    directory = Path(tempfile.mkdtemp(prefix=re.sub(r"[^\w.-]+", "_", test)[:100] + "-", dir=root))
    for log in existing:
        shutil.copyfile(log, directory / log.name)
    directory.chmod(0o755)


def keep_below(top: Path) -> None:
    """Keeps all files below a directory that are named `log` or `*.log`."""
    for directory, _, names in os.walk(top):
        keep(*(Path(directory, name) for name in names if name == "log" or name.endswith(".log")))
