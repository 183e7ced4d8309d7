"""The changelog's upgrade steps that released data needs. check_data.py takes them, and then demands the old results."""

from check_data import Subject
from check_format3 import call
from check_format5 import Json


def name_payloads(cluster: Subject, fourth: Json) -> None:
    """0.7.0: a result names its payload, and `empty` filters a message."""
    for one in fourth["republished"]:
        if one["name"].startswith("implied-"):
            path = f"/integrations/{one['id']}"
            stored = call(cluster, "GET", path)["transform"]
            corrected = stored.replace("then {$topic}\n", "then {$topic, payload}\n")
            corrected = corrected.replace("del(.payload) | .topic = $topic", "empty")
            call(cluster, "PATCH", path, {"updateMask": "transform", "transform": corrected})
