"""Small file systems for the data directories of nodes."""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

from servers.received import unavailable


@contextlib.contextmanager
def small_disk(directory: Path, size: int) -> Iterator[Path]:
    directory.mkdir(parents=True, mode=0o700)
    mount = ["mount", "-t", "tmpfs", "-o", f"size={size},mode=0700", "tmpfs", str(directory)]
    if error := subprocess.run(mount, capture_output=True, text=True, check=False).stderr:
        unavailable(f"mounting a small disk needs root: {error}")
    try:
        yield directory
    finally:
        subprocess.run(["umount", "--lazy", str(directory)], check=True)
