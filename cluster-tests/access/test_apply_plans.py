"""`apply --plan` makes exactly the changes of a dry run, or none."""

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from test_apply import apply, attempt, ids

from support.cluster import Cluster
from support.released import released_binary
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


def test_a_node_that_would_ignore_the_plan_gets_no_change(cluster: Cluster) -> None:
    text = f'[[broker]]\nname = "{unique("broker")}"\n{TABLES}'
    with Cluster(1, program=released_binary("0.6.0")) as old:
        old.program = cluster.program
        status, _, error = attempt(old, text, "--plan", planned(cluster, text))
        assert status == 1 and "would ignore the plan" in error, error
        assert len(apply(old, text)) == 3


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


@pytest.mark.parametrize("path, restriction, key", [
    ("roles/r", {"limits": {"maxConnections": 1}}, "maxConnections"),
    ("issuers/i", {"spec": {"jwt": {"audience": "only-mqtt"}}}, "only-mqtt"),
], ids=["role", "issuer"])
def test_a_run_undoes_no_concurrent_restriction(cluster: Cluster, path: str, restriction: dict[str, object], key: str) -> None:
    name, api = unique("broker"), cluster.apis[0]
    text = f"""
        [[broker]]
        name = "{name}"
        role = [{{ name = "r", description = "old", rules = [] }}]
        issuer = [{{ name = "i", description = "old", jwt.keys = [{{ secret = "{"a2tr" * 12}" }}] }}]
    """
    url = f"/mainstay/v1/spaces/{ids(cluster, text)[name]}/{path}"
    # Hashing these passwords takes most of a run, and comes between its read and its writes.
    text = text.replace('"old"', '"new"') + "".join(f'[[broker.user]]\nname = "u{n}"\npassword = "p"\n' for n in range(20))
    begun = time.monotonic()
    planned(cluster, text)
    seconds = time.monotonic() - begun
    with ThreadPoolExecutor() as pool:
        run = pool.submit(attempt, cluster, text)
        time.sleep(seconds / 2)
        api.good("POST", url, restriction)
        status, _, error = run.result()
    assert status == 0 or "stopped after" in error, error
    assert key in json.dumps(api.good("GET", url))


def test_a_role_changes_after_users_leave_it_and_before_others_join(cluster: Cluster) -> None:
    name = unique("broker")

    def text(staff: str, guest: str, **users: str) -> str:
        roles = f'{{ name = "staff", rules = ["allow read {staff}"] }}, {{ name = "guest", rules = ["allow read {guest}"] }}'
        tables = "".join(f'[[broker.user]]\nname = "{user}"\n{keys}\n' for user, keys in users.items())
        return f'[[broker]]\nname = "{name}"\nrole = [{roles}]\n{tables}'

    staff, guest = 'roles = ["staff"]', 'roles = ["guest"]'
    apply(cluster, text("a", "b", joins=guest, leaves=staff, denied=staff))
    users = {"joins": staff, "leaves": guest, "denied": f'{staff}\nrules = ["deny all secret"]'}
    status, _, error = attempt(cluster, text("#", "c", **users))
    assert status == 1 and "apply the change of the role separately" in error, error
    changes = apply(cluster, text("#", "b", **users))
    assert [change.split("/")[1] for change in changes] == ["leaves", "denied", "staff", "joins"]
