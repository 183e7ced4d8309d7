"""The queries of the dashboards and the selectors of the rules, on a real Prometheus that scrapes a loaded cluster.

The variables are substituted here as Grafana would. Grafana itself does not run.
"""

import json
import math
import re
import subprocess
import time

import pytest

from support.cluster import Cluster, binary
from support.polling import until

from . import promql
from .dashboards import DASHBOARDS
from .generate import DASHBOARD_DIRECTORY, ROOT
from .load import load
from .panels import GRID_WIDTH
from .prometheus import Prometheus
from .rules import ALERTS

# The cluster is scraped twice: as compose.yaml does, and with the labels of a ServiceMonitor.
TARGETS = {"plain": {"job": "mainstay"}, "kubernetes": {"job": "mainstay-pods", "namespace": "iot", "service": "iot-metrics"}}
SCRAPES = 3


def read(name):
    return json.loads((DASHBOARD_DIRECTORY / f"{name}.json").read_text())


def panels(name):
    return [panel for panel in read(name)["panels"] if panel["type"] != "row"]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(6, data_groups=2) as cluster:
        yield cluster
        assert not cluster.panics()


@pytest.fixture(scope="module")
def prometheus(cluster, tmp_path_factory):
    targets = [(cluster, labels) for labels in TARGETS.values()]
    with load(cluster) as send, Prometheus(tmp_path_factory.mktemp("prometheus"), targets, None) as prometheus:
        started = time.monotonic()

        def is_scraped():
            send()
            return prometheus.query(f"min(sum_over_time(up[{int(time.monotonic() - started) + 1}s])) >= {SCRAPES}")

        until(f"each node is scraped {SCRAPES} times under load", is_scraped, 90, 0.3)
        yield prometheus


def substitute(text, values):
    return re.sub(r"\$(\w+)", lambda found: values[found[1]], text)


def resolve_variables(prometheus, dashboard, cluster, target):
    """Runs each variable's query, and selects the target's value, or all instances."""
    values = {"__rate_interval": "5m"}
    source, *variables = dashboard["templating"]["list"]
    assert (source["name"], source["type"], source["query"]) == ("datasource", "datasource", "prometheus")
    for variable in variables:
        selector, label = re.fullmatch(r"label_values\((.*), (\w+)\)", substitute(variable["query"], values)).groups()
        options = prometheus.get(f"label/{label}/values", {"match[]": selector})
        if variable.get("includeAll"):
            assert options == sorted(node["admin"] for node in cluster.nodes)
            values[variable["name"]] = "(" + "|".join(option.replace(".", r"\\.") for option in options) + ")"
        else:
            assert target[label] in options if label in target else options == [], f"{label}: {options}"
            values[variable["name"]] = target.get(label, "")
    return values


@pytest.mark.parametrize("target", TARGETS)
@pytest.mark.parametrize("name", DASHBOARDS)
def test_every_query_returns_data(cluster, prometheus, name, target):
    values = resolve_variables(prometheus, read(name), cluster, TARGETS[target])
    problems = []
    for panel in panels(name):
        for query in panel["targets"]:
            result = prometheus.query(substitute(query["expr"], values))
            if not result or not all(math.isfinite(float(series["value"][1])) for series in result):
                problems.append(f"{panel['title']}: {query['expr']} returns {result}")
            labels = set(re.findall(r"\{\{(\w+)\}\}", query.get("legendFormat", "")))
            if not all(labels <= series["metric"].keys() for series in result):
                problems.append(f"{panel['title']}: the legend needs {labels}, but the result is {result}")
            if not labels and len(result) > 1:
                problems.append(f"{panel['title']}: the legend does not tell {len(result)} series apart")
            if prometheus.query(substitute(query["expr"], values | {"job": "another"})):
                problems.append(f"{panel['title']}: {query['expr']} returns data for a job that does not exist")
    assert not problems, "\n".join(problems)


def test_every_selector_of_the_rules_matches_real_series(prometheus):
    selectors = {selector for alert in ALERTS for selector in promql.selectors(alert.rule()["expr"])}
    assert [selector for selector in sorted(selectors) if not prometheus.query(selector)] == []


@pytest.mark.parametrize("page", ["runbook.md", "monitoring.md"])
def test_the_metrics_of_the_manual_exist(prometheus, page):
    named = set(re.findall(r"`((?:mainstay|process)_\w+)", (ROOT / "node/docs/operate" / page).read_text()))
    exported = {name.removesuffix("_bucket") for name in prometheus.get("label/__name__/values")}
    assert named and named - exported == set()


def test_the_commands_of_the_runbook_and_the_dashboards_exist():
    texts = [panel["description"] for name in DASHBOARDS for panel in panels(name)]
    texts.append((ROOT / "node/docs/operate/runbook.md").read_text())
    commands = set(re.findall(r"`mainstay ([^`]+)`", "\n".join(texts)))
    assert commands
    for command in sorted(commands):
        words = re.match(r"[a-z][a-z-]*( [a-z][a-z-]*)*", command)[0]
        result = subprocess.run([binary(), *words.split(), "--help"], capture_output=True, text=True, timeout=60)
        assert result.returncode == 0 and re.search(rf"Usage: \S+ {words}\b", result.stdout), f"{command}: {result.stderr}"
        assert set(re.findall(r"--[a-z-]+", command)) <= set(re.findall(r"--[a-z-]+", result.stdout)), command


@pytest.mark.parametrize("name", DASHBOARDS)
def test_panels_are_described_and_fill_the_grid_without_overlap(name):
    for panel in panels(name):
        assert panel["description"] and panel["fieldConfig"]["defaults"]["unit"] and panel["targets"], panel["title"]
        assert {each["datasource"]["uid"] for each in [panel, *panel["targets"]]} == {"${datasource}"}
    places = [panel["gridPos"] for panel in read(name)["panels"]]
    cells = [(at["y"] + y, at["x"] + x) for at in places for y in range(at["h"]) for x in range(at["w"])]
    assert sorted(cells) == [divmod(index, GRID_WIDTH) for index in range(len(cells))]
