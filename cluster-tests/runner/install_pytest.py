"""Installs pytest, at the versions of requirements.txt, into a directory: all that the first tier needs besides Python.

Usage: install_pytest.py DIRECTORY
"""

import hashlib
import importlib.util
import os
import re
import shutil
import subprocess
import sys
import urllib.parse
import urllib.request
from pathlib import Path

REQUIREMENTS = Path(__file__).parents[1] / "requirements.txt"
PIP_WHEEL = "pip-25.3-py3-none-any.whl"
PIP_SHA256 = "9655943313a94722b7774661c21049070f6bbb0a1516bf02f7c8d5d9201514cd"


def main(directory: Path) -> int:
    stamp = directory / REQUIREMENTS.name
    if stamp.exists() and stamp.read_bytes() == REQUIREMENTS.read_bytes():
        return 0
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    try:
        # Debian and Ubuntu ship Python without pip and without venv.
        pip = ["-m", "pip"] if importlib.util.find_spec("pip") else [str(download_pip(directory) / "pip")]
    except (OSError, ValueError) as error:
        sys.exit(f"Python has no pip, and its download failed: {error}")
    options = ["--quiet", "--no-cache-dir", "--no-compile", "--no-user", "--disable-pip-version-check"]
    command = [sys.executable, *pip, "install", *options, "--target", str(directory), "--constraint", str(REQUIREMENTS), "pytest"]
    if subprocess.run(command, env=os.environ | {"PIP_REQUIRE_VIRTUALENV": "0"}, check=False).returncode:
        sys.exit("pip could not install pytest")
    shutil.copy(REQUIREMENTS, stamp)
    return 0


def download_pip(directory: Path) -> Path:
    page = f"{os.environ.get('PIP_INDEX_URL', 'https://pypi.org/simple').rstrip('/')}/pip/"
    link = re.search(rf'href="([^"]*{re.escape(PIP_WHEEL)})[#"]', download(page).decode())
    if not link:
        raise ValueError(f"the package index does not list {PIP_WHEEL}")
    content = download(urllib.parse.urljoin(page, link[1]))
    if hashlib.sha256(content).hexdigest() != PIP_SHA256:
        raise ValueError(f"{PIP_WHEEL} has the wrong checksum")
    (directory / PIP_WHEEL).write_bytes(content)
    return directory / PIP_WHEEL


def download(url: str) -> bytes:
    with urllib.request.urlopen(url, timeout=60) as response:
        return bytes(response.read())


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
