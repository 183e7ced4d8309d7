"""The changelog's upgrade steps that released data needs. check_data.py takes them, and then demands the old results.

`third` and `fourth` are the parts `format_3` and `format_4` of a manifest."""

import tomllib

from check_data import Subject, happens
from check_format3 import V1, call
from check_format5 import Json

# 0.7.0: a restore pauses the integrations without this flag.
RESTORE_FLAG = "--pause-integrations=false"
HOLDING_LEVEL = 11


def forget_slash_warning(third: Json) -> None:
    """0.7.0: a `/` in a name reaches no other login's topics, so an issuer that admits one has no warning."""
    for view in third["views"]:
        for item in view["items"].values():
            if "warnings" in item:
                item["warnings"] = [text for text in item["warnings"] if not text.startswith("it admits names with /")] or None


def expect_holding(cluster: Subject, third: Json) -> None:
    """0.7.0: finalization switches integrations and connections to holding, except those whose file sets a limit."""
    if not happens("the upgrade is finalized", lambda: cluster.status().get("feature_level", 0) >= HOLDING_LEVEL, 30):
        raise RuntimeError("the upgrade is not finalized")
    for view in third["views"]:
        for item in view["items"].values():
            if "delivery" in item and item.get("name") != "limited":
                item["delivery"]["fullBacklog"] = "HOLD_PUBLISHERS"


def allow_literal_names(cluster: Subject, third: Json) -> None:
    """0.7.0: `${username}` allows nothing to a name with `/`, so such a user needs a rule with its literal name."""
    for user in cluster.all(f"{V1}/spaces/{third['space']}/users", "users"):
        if user.get("name", "").startswith("датчик:"):
            rules = [*user["rules"], {"effect": "ALLOW", "action": "PUBLISH", "filter": f"own/{user['name']}/${{clientid}}"}]
            call(cluster, "PATCH", f"/users/{user['id']}", {"updateMask": "rules", "user": {"rules": rules}})


def keep_roles_of_created_users(cluster: Subject, third: Json) -> None:
    """0.7.0: a created user follows its issuer's roles unless it has others. The next applied file removes those."""
    for view in third["views"]:
        for user in view["items"].values():
            if view["field"] == "users" and user.get("roles") == ["in-use"] and user["name"] == "created":
                call(cluster, "PATCH", f"/users/{user['id']}", {"updateMask": "roles", "user": {"roles": ["in-use", "kept"]}})


def name_payloads(cluster: Subject, fourth: Json) -> None:
    """0.7.0: a result names its payload, and `empty` filters a message."""
    for one in fourth["republished"]:
        if one["name"].startswith("implied-"):
            path = f"/integrations/{one['id']}"
            corrected = call(cluster, "GET", path)["transform"].replace("then {$topic}\n", "then {$topic, payload}\n")
            corrected = corrected.replace("del(.payload) | .topic = $topic", "empty")
            call(cluster, "PATCH", path, {"updateMask": "transform", "transform": corrected})


def allow_plaintext_for_kafka(cluster: Subject, third: Json, folder: str) -> None:
    """0.7.0: Kafka's PLAIN implies TLS. Allowing a listener without it needs the password again, or its reference."""
    for target in third["targets"]:
        kind, _, password = target["login"]
        if kind != "kafka":
            continue
        path, kafka = f"/integrations/{target['id']}", {"allowPlaintext": True, "password": password}
        if target["name"].startswith("archive-"):
            database = "/ru-central1/b1g/etn" + target["name"].removeprefix("archive-")
            call(cluster, "POST", "/streamConnections:set", {"folderId": folder, "database": database, "kafka": kafka})
        else:
            shown = call(cluster, "GET", path)["target"]["kafka"]["password"]
            call(cluster, "PATCH", path, {"target": {"kafka": kafka if shown == "***" else kafka | {"password": shown}}})


def name_user_properties(cluster: Subject, fourth: Json) -> None:
    """0.7.0: a result has user properties only if it names them."""
    for one in fourth["republished"]:
        if one["name"].startswith("alerts-"):
            path = f"/integrations/{one['id']}"
            corrected = call(cluster, "GET", path)["transform"].replace("{topic:", "{user_properties, topic:")
            call(cluster, "PATCH", path, {"updateMask": "transform", "transform": corrected})


def delete_by_hand(cluster: Subject, one: Json, step: Json) -> list[str]:
    """0.7.0: pruning deletes no user or route if that could admit a client. Returns the changes that remain for the file."""
    folder = tomllib.loads(one["before"])["folder"]
    brokers = cluster.all(f"/iot-broker/v1/brokers?folderId={folder}", "brokers")
    space = next(broker["id"] for broker in brokers if broker["name"] == one["name"])
    users = {user.get("name"): user["id"] for user in cluster.all(f"{V1}/spaces/{space}/users", "users")}
    remaining = []
    for change in step["changes"]:
        action, kind, name = change.split(" ", 2)
        if (action, kind) == ("DELETED", "user"):
            if name in users:
                call(cluster, "DELETE", f"/users/{users[name]}")
        elif (action, kind) == ("DELETED", "route"):
            call(cluster, "POST", "/routes:delete", {"serverName": name})
        else:
            remaining.append(change)
    return remaining
