"""Writes the rule files, the dashboards and the first line of each runbook entry, from rules.py and dashboards.py.

Run `cd cluster-tests && .venv/bin/python -m monitoring.generate`.
If a new panel needs traffic that the tests lack, add it to load.py.
"""

import json
import re
from pathlib import Path

import yaml
from grafana_foundation_sdk.cog.encoder import JSONEncoder

from .dashboards import DASHBOARDS
from .rules import ALERTS, rule_file

ROOT = Path(__file__).parents[2]
RULE_FILE = ROOT / "deploy/prometheus-alerts.yml"
CHART = ROOT / "helm/mainstay"
DASHBOARD_DIRECTORY = CHART / "files/dashboards"
RUNBOOK = ROOT / "node/docs/operate/runbook.md"


class Dumper(yaml.SafeDumper):
    def represent_scalar(self, tag: str, value: str, style: str | None = None) -> yaml.ScalarNode:
        return super().represent_scalar(tag, value, "|" if "\n" in value else style)


def files() -> dict[Path, str]:
    header = "# Generated from cluster-tests/monitoring/rules.py. See node/docs/operate/runbook.md.\n"
    rules = header + yaml.dump(rule_file(), Dumper=Dumper, sort_keys=False, width=1000)
    dashboards = {
        DASHBOARD_DIRECTORY / f"{name}.json": json.dumps(build(), cls=JSONEncoder, indent=2, sort_keys=True) + "\n"
        for name, build in DASHBOARDS.items()
    }
    # A chart can read only files in its own directory.
    return {RULE_FILE: rules, CHART / "files/alerts.yaml": rules, RUNBOOK: runbook(), **dashboards}


def runbook() -> str:
    text = RUNBOOK.read_text()
    for alert in ALERTS:
        heading = f"### {alert.name}\n\n"
        terms = f"{alert.severity}, {alert.duration}" if alert.duration else alert.severity
        text = re.sub(rf"{heading}(\*[^*\n]+\*\n\n)?", f"{heading}*{alert.summary} ({terms}).*\n\n", text)
    return text


if __name__ == "__main__":
    for path, text in files().items():
        path.write_text(text)
