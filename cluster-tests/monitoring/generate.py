"""Writes the rule files, their table and the dashboards: `cd cluster-tests && .venv/bin/python -m monitoring.generate`."""

import json
from pathlib import Path

import yaml
from grafana_foundation_sdk.cog.encoder import JSONEncoder

from .dashboards import DASHBOARDS
from .rules import ALERTS, rule_file

ROOT = Path(__file__).parents[2]
RULE_FILE = ROOT / "deploy/prometheus-alerts.yml"
CHART = ROOT / "helm/mainstay"
DASHBOARD_DIRECTORY = CHART / "files/dashboards"
PAGE = ROOT / "node/docs/operate/alerts.md"
BEGIN, END = "<!-- alerts -->\n", "<!-- /alerts -->\n"


class Dumper(yaml.SafeDumper):
    def represent_scalar(self, tag: str, value: str, style: str | None = None) -> yaml.ScalarNode:
        return super().represent_scalar(tag, value, "|" if "\n" in value else style)


def files() -> dict[Path, str]:
    header = "# Generated from cluster-tests/monitoring/rules.py. See node/docs/operate/alerts.md.\n"
    rules = header + yaml.dump(rule_file(), Dumper=Dumper, sort_keys=False, width=1000)
    dashboards = {
        DASHBOARD_DIRECTORY / f"{name}.json": json.dumps(build(), cls=JSONEncoder, indent=2, sort_keys=True) + "\n"
        for name, build in DASHBOARDS.items()
    }
    # A chart can read only files in its own directory.
    return {RULE_FILE: rules, CHART / "files/alerts.yaml": rules, PAGE: page(), **dashboards}


def page() -> str:
    table = "| alert | severity | for | meaning |\n| --- | --- | --- | --- |\n"
    for alert in ALERTS:
        link = f"[`{alert.name}`](runbook.md#{alert.name.lower()})"
        table += f"| {link} | {alert.severity} | {alert.duration or '0m'} | {alert.summary} |\n"
    before, rest = PAGE.read_text().split(BEGIN)
    return before + BEGIN + table + END + rest.split(END)[1]


if __name__ == "__main__":
    for path, text in files().items():
        path.write_text(text)
