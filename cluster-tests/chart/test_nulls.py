"""A value that is null gives the default, omits a field of a Kubernetes object, or is refused by its name."""

import functools
import json
import re
import tomllib

import helm_python as helm
import pytest
import yaml
from test_chart import CHART, kind, one, parse, render

DEFAULTS = yaml.safe_load((CHART / "values.yaml").read_text())
ON = {"enabled": True}
# Most values matter only with these.
FEATURES = {
    "listeners": {"mqtt": ON, "wss": ON, "ws": ON}, "networkPolicy": ON,
    "backup": ON | {"browse": True, "follow": ON | {"location": "s3://backups/mainstay"}},
    "monitoring": {"serviceMonitor": ON, "prometheusRule": ON, "dashboards": ON}, "apply": {"content": "prune = false"},
    "service": {"type": "LoadBalancer"}, "api": {"service": {"type": "LoadBalancer"}},
}
# Other features of their sections need these.
PREREQUISITES = ("backup.enabled", "backup.follow.location", "monitoring.serviceMonitor", "monitoring.serviceMonitor.enabled")
OMITTED = (
    "config", "resources", "probes", "podSecurityContext", "containerSecurityContext", "image.pullPolicy",
    "service.externalTrafficPolicy",
)


def paths(values, above=()):
    for key, value in values.items():
        yield (*above, key)
        if isinstance(value, dict):
            yield from paths(value, (*above, key))


def changed(values, path, is_null):
    """With null at the path, or nothing."""
    values = inner = json.loads(json.dumps(values))
    for key in path[:-1]:
        inner = inner.setdefault(key, {})
    inner.pop(path[-1], None)
    if is_null:
        inner[path[-1]] = None
    return values


def is_part(part, whole):
    if isinstance(part, dict):
        return all(key in whole and is_part(value, whole[key]) for key, value in part.items())
    if isinstance(part, list):
        return len(part) == len(whole) and all(map(is_part, part, whole, strict=True))
    return part is None or part == whole


def objects(values):
    """Without what follows from other fields: checksums, and the configuration in any form but its keys."""
    found = parse(re.sub(r"checksum/\w+: .*|-bind-\w+", "", render(values)))
    (config,) = (each["data"] for each in kind(found, "ConfigMap") if "mainstay.toml" in each["data"])
    config["mainstay.toml"] = tomllib.loads(config["mainstay.toml"])
    del one(found, "StatefulSet")["spec"]["template"]["metadata"]["annotations"]["mainstay/config"]
    return found


@functools.cache
def default_objects(values_json):
    """The keys of one section have the same values without them, and each rendering takes a tenth of a second."""
    return objects(json.loads(values_json))


@pytest.mark.long
@pytest.mark.parametrize("path", list(paths(DEFAULTS)), ids=".".join)
def test_null_is_the_default_or_omits_a_field_or_is_refused(path):
    name = ".".join(path)
    features = {key: value for key, value in FEATURES.items() if key != path[0]} if name in PREREQUISITES else FEATURES
    try:
        found = objects(changed(features, path, is_null=True))
    except helm.HelmError as error:
        assert f"missing property '{path[-1]}'" in str(error) or re.search(f"'/{'/'.join(path)}': got null", str(error))
        return
    default = default_objects(json.dumps(changed(features, path, is_null=False)))
    assert is_part(found, default) if name.startswith(OMITTED) else found == default


def test_an_empty_count_is_refused():
    with pytest.raises(helm.HelmError, match="replicaCount"):
        render({"replicaCount": None})
