"""`apply --plan` makes exactly the changes of a dry run, or none."""

import json
import re

import pytest
from test_apply import apply, attempt

from support.cluster import Cluster
from support.spaces import cli, unique

TABLES = 'prune = true\nrole = [{ name = "guest", rules = ["allow all a/#"] }]\nuser = [{ name = "kept", password = "p" }]\n'


def planned(cluster: Cluster, text: str) -> str:
    status, _, error = attempt(cluster, text, "--dry-run")
    assert status == 0, error
    return str(re.findall(r"--plan (\w+)", error)[0])


def test_a_plan_with_new_objects_is_confirmed_once(cluster: Cluster) -> None:
    text = f'[[broker]]\nname = "{unique("broker")}"\n{TABLES}'
    plan = planned(cluster, text)
    assert json.loads(attempt(cluster, text, "--dry-run", "--json")[1])["plan_id"] == plan
    assert attempt(cluster, text.replace("a/#", "#"), "--plan", plan)[0] == 1
    assert attempt(cluster, text, "--plan", "")[0] == 2
    assert len(apply(cluster, text, "--plan", plan)) == 3
    assert attempt(cluster, text, "--plan", plan)[0] == 1


@pytest.mark.parametrize("edit", [
    ["user", "add", "later"],
    ["user", "update", "kept", "--description", "Edited"],
    # The plan lists this role's rules before and after the edit, so only the values tell.
    ["role", "set", "guest", "--rule", "deny all secret/#", "--rule", "allow all a/#"],
], ids=["pruned", "reverted", "overwritten"])
def test_a_plan_undoes_no_later_edit(cluster: Cluster, edit: list[str]) -> None:
    name = unique("broker")
    text = f'[[broker]]\nname = "{name}"\n{TABLES}'
    apply(cluster, text)
    text = text.replace("a/#", "#")
    plan = planned(cluster, text)
    cli(cluster, *edit, "--broker", name)

    def stored() -> list[object]:
        return [cli(cluster, kind, "list", "--broker", name) for kind in ("user", "role")]

    before = stored()
    status, _, error = attempt(cluster, text, "--plan", plan)
    assert status == 1 and "has changed since that dry run" in error and stored() == before, error
    plan = planned(cluster, text)
    apply(cluster, f'[[broker]]\nname = "{unique("unrelated")}"')
    assert f"updated role {name}/guest" in apply(cluster, text, "--plan", plan)
