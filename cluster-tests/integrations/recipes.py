"""Runs the commands of the manual's recipes as they are written."""

import re
import shlex
from pathlib import Path

from integration import Integration
from source import Broker

from support.spaces import cli


class Page:
    """A section is named by its heading."""

    def __init__(self, name: str) -> None:
        text = (Path(__file__).parents[2] / "node/docs/integrate" / name).read_text()
        self.sections: dict[str, str] = dict(re.findall(r"^##? (.*?)\n(.*?)(?=^## |\Z)", text, re.DOTALL | re.MULTILINE))

    def with_commands(self) -> list[str]:
        return [heading for heading, text in self.sections.items() if "```sh" in text]

    def block(self, heading: str, language: str) -> str:
        (text,) = re.findall(rf"^```{language}\n(.*?)^```", self.sections[heading], re.DOTALL | re.MULTILINE)
        return str(text)

    def follow(self, broker: Broker, heading: str, address: str = "") -> Integration:
        """Runs the section's command, with `address` in place of its example host."""
        command = re.sub(r"\w+\.example\.org(:\d+)?", address, self.block(heading, "sh").replace("\\\n", " "))
        _, *words = shlex.split(command)
        broker.integrations.append(Integration(broker.cluster, cli(broker.cluster, *words, "--broker", broker.id)["id"]))
        return broker.integrations[-1]
