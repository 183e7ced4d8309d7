"""The rules of node/docs/alerts.md, evaluated by promtool."""

import re

import pytest
import yaml

from test_deploy import ROOT, run

PAGE = (ROOT / "node/docs/alerts.md").read_text()
RULES = re.search(r"```yaml\n(.*?)```", PAGE, re.DOTALL)[1]
ALERTS = re.findall(r"alert: (\w+)", RULES)
LABELS = {"integration": "id", "name": "archive", "resource": "plant"}
HEALTHY = {
    "backlog_age_seconds": "1x30", "backlog_bytes": "100x30", "backlog_limit_bytes": "1000x30", "failing": "0x30",
    "paused": "0x30", "dropped_total": "7x30", "dead_letters": "0x30",
}  # fmt: skip


def moved(before: int, after: int) -> dict[str, str]:
    """Another node takes the integration over in minute 18."""
    return {"n0": f"{before}x17 stale", "n1": f"_x18 {after}x12"}


def test_every_alert_has_a_runbook_entry_and_known_metrics():
    assert set(re.findall(r"`(Mainstay\w+)`", PAGE.split("## Runbook")[1])) == set(ALERTS)
    known = set(re.findall(r"mainstay_\w+", (ROOT / "node/docs/metrics.md").read_text()))
    assert set(re.findall(r"mainstay_\w+", RULES)) - known == set()


@pytest.mark.parametrize(
    "changed, firing",
    [
        pytest.param({}, [], id="healthy"),
        pytest.param({"backlog_age_seconds": "600+60x30"}, ["Lags"], id="lags"),
        pytest.param({"backlog_age_seconds": "600+60x30", "paused": "1x30"}, [], id="paused"),
        pytest.param({"backlog_bytes": "0+50x30", "paused": "1x30"}, ["BacklogNearlyFull"], id="fills while paused"),
        pytest.param({"failing": "0x17 1x12"}, [], id="fails briefly"),
        pytest.param({"failing": moved(1, 1)}, ["Fails"], id="fails on two nodes in turn"),
        pytest.param({"dropped_total": "7x15 8x14"}, ["Drops"], id="drops"),
        pytest.param({"dropped_total": moved(7, 7)}, [], id="moves with old drops"),
        pytest.param({"dropped_total": moved(7, 9)}, ["Drops"], id="drops while it moves"),
        pytest.param({"dead_letters": "0x18 1x11"}, ["HasDeadLetters"], id="dead letter"),
        pytest.param({"dead_letters": "1x18 0x11"}, [], id="dead letter replayed"),
    ],
)
def test_the_alerts_of_an_integration_in_minute_20(tmp_path, changed, firing):
    labels = ",".join(f'{name}="{value}"' for name, value in LABELS.items())
    series = [
        {"series": f'mainstay_integration_{metric}{{{labels},instance="{node}"}}', "values": values}
        for metric, samples in (HEALTHY | changed).items()
        for node, values in (samples if isinstance(samples, dict) else {"n0": samples}).items()
    ]
    expected = [
        {
            "eval_time": "20m",
            "alertname": f"MainstayIntegration{name}",
            "exp_alerts": [{"exp_labels": dict(LABELS)}] if name in firing else [],
        }
        for name in ["Lags", "BacklogNearlyFull", "Fails", "Drops", "HasDeadLetters"]
    ]
    test = {"rule_files": ["rules.yml"], "tests": [{"interval": "1m", "input_series": series, "alert_rule_test": expected}]}
    (tmp_path / "rules.yml").write_text(RULES)
    (tmp_path / "test.yml").write_text(yaml.safe_dump(test))
    result = run("promtool", "test", "rules", tmp_path / "test.yml")
    assert result.returncode == 0, result.stdout + result.stderr
