"""The directory that a cluster has as `secrets.directory`."""

import os
from collections import ChainMap
from collections.abc import Mapping
from pathlib import Path


class SecretFiles:
    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def environment(self) -> Mapping[str, str]:
        """For `Cluster`."""
        return ChainMap({"MAINSTAY_SECRETS_DIRECTORY": str(self.directory)}, os.environ)

    def write(self, name: str, value: str) -> str:
        """Replaces a link, as Kubernetes does. Returns the reference."""
        content, link = self.directory / f"..{os.urandom(8).hex()}", self.directory / "..link"
        content.write_text(f"{value}\n")
        link.symlink_to(content.name)
        link.replace(self.directory / name)
        return reference(name)

    def remove(self, name: str) -> None:
        (self.directory / name).unlink()


def reference(name: str) -> str:
    return f"${{secret.{name}}}"
