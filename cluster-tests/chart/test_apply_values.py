"""The values that give the nodes a file to apply, and the secrets that it references."""

import base64
from typing import Any

from test_chart import one, parse, render

CONTENT = '[[broker]]\nname = "{{ home }}"\npassword = "${secret.home}"\n'


def pod_template(values: dict[str, Any]) -> Any:
    return one(parse(render(values)), "StatefulSet")["spec"]["template"]


def test_setting_the_content_or_creating_the_secret_restarts_no_pod() -> None:
    values = {"apply": {"content": CONTENT}, "secrets": {"existingSecret": "mainstay-secrets"}}
    assert pod_template(values) == pod_template({})


def test_the_nodes_are_told_where_both_are_mounted() -> None:
    objects = parse(render({"apply": {"content": CONTENT}, "secrets": {"existingSecret": "mine"}}))
    secret, pod = one(objects, "Secret"), one(objects, "StatefulSet")["spec"]["template"]["spec"]
    variables = {variable["name"]: variable.get("value") for variable in pod["containers"][0]["env"]}
    sources = {volume["name"]: volume.get("secret", {}).get("secretName") for volume in pod["volumes"]}
    # A subPath would keep later changes from the pod.
    mounts = [mount for mount in pod["containers"][0]["volumeMounts"] if "subPath" not in mount]
    mounted = {mount["mountPath"]: sources.get(mount["name"]) for mount in mounts}
    directory, _, key = variables["MAINSTAY_APPLY_FILE"].rpartition("/")
    assert mounted[directory] == secret["metadata"]["name"] and base64.b64decode(secret["data"][key]).decode() == CONTENT
    assert mounted[variables["MAINSTAY_SECRETS_DIRECTORY"]] == "mine"


def test_own_settings_are_not_overridden() -> None:
    def names(values: dict[str, Any]) -> list[str]:
        return [variable["name"] for variable in pod_template(values)["spec"]["containers"][0]["env"]]

    assert not {"MAINSTAY_APPLY_FILE", "MAINSTAY_SECRETS_DIRECTORY"} & set(names({"existingConfigMap": "mine"}))
    assert names({"extraEnv": [{"name": "MAINSTAY_APPLY_FILE", "value": "/git/a.toml"}]}).count("MAINSTAY_APPLY_FILE") == 1
