"""The follower, and the restore from its bucket. The scenario continuous_backup of cluster-tests/kubernetes runs both."""

import json

import helm_python as helm
import pytest

from test_changes import showing, shown
from test_chart import KUBERNETES, check_strictly, kind, one, parse, render, rendered, values_of, volumes_of
from test_operations import named, notes
from test_upgrade import Installed, cluster, upgrade  # noqa: F401

API = "/api/v1/namespaces/iot"
LOCATION = "s3://backups/mainstay"
FOLLOW = {"enabled": True, "location": LOCATION}
FULL = values_of("continuous-backup")
KEYS = ["--key-file=/etc/mainstay/key-0/key", "--key-file=/etc/mainstay/key-1/key"]
SECRETS = ("mainstay-bucket", "new-key", "old-key")
LATEST = {"at": "latest"}


def follower(**values):
    return one(parse(render({"backup": {"follow": FOLLOW | values}})), "Deployment")["spec"]["template"]


def secrets_by_path(pod):
    volumes, mounts = volumes_of(pod), pod["spec"]["containers"][0]["volumeMounts"]
    return {mount["mountPath"]: volumes[mount["name"]].get("secret", {}).get("secretName") for mount in mounts}


def test_the_follower_has_the_bucket_its_keys_in_order_and_its_own_token_and_account():
    objects = parse(rendered("continuous-backup"))
    pod = one(objects, "Deployment")["spec"]["template"]
    (container,) = pod["spec"]["containers"]
    assert container["args"][:4] == ["backup", "follow", LOCATION, "--keep=7d"] and container["args"][-2:] == KEYS
    assert container["envFrom"] == [{"secretRef": {"name": "mainstay-bucket"}}]
    assert secrets_by_path(pod) == {
        "/etc/mainstay/tls": "mainstay-tls", "/etc/mainstay/token": "mainstay-backup-token",
        "/etc/mainstay/bucket": "mainstay-bucket", "/etc/mainstay/key-0": "new-key", "/etc/mainstay/key-1": "old-key",
    }
    account = named(objects, "ServiceAccount")[pod["spec"]["serviceAccountName"]]
    assert account["metadata"]["annotations"] == FULL["backup"]["follow"]["serviceAccountAnnotations"]


def test_the_follower_needs_only_a_location():
    pod = follower(keep="", resources={"limits": {"memory": "1Gi"}})
    (container,) = pod["spec"]["containers"]
    assert not [word for word in container["args"] if word.startswith("--ke")] and "serviceAccountName" not in pod["spec"]
    assert secrets_by_path(pod)["/etc/mainstay/token"] == "mainstay-token"
    assert container["resources"] == {"limits": {"memory": "1Gi"}}
    assert "not encrypted" in notes({"backup": {"follow": FOLLOW}}) and "not encrypted" not in notes(FULL)


def test_the_nodes_know_nothing_of_the_bucket():
    assert one(parse(rendered("continuous-backup")), "StatefulSet") == one(parse(rendered("default")), "StatefulSet")


def test_the_follower_passes_the_network_policies_and_selects_no_other_pod():
    policy = FULL["networkPolicy"] | {"clients": [{"ipBlock": {"cidr": "10.0.0.0/8"}}]}
    objects = parse(render(FULL | {"networkPolicy": policy}))
    deployment, policies = one(objects, "Deployment")["spec"], named(objects, "NetworkPolicy")
    labels = deployment["template"]["metadata"]["labels"]
    (api,) = [rule for rule in policies["mainstay"]["spec"]["ingress"] if rule["ports"] == [{"port": "api"}]]
    assert api["from"][-1]["podSelector"]["matchLabels"].items() <= labels.items()
    jobs = policies["mainstay-jobs"]["spec"]
    assert labels["app.kubernetes.io/name"] in jobs["podSelector"]["matchExpressions"][0]["values"]
    assert jobs["egress"][-1:] == policy["egress"]
    selector = deployment["selector"]["matchLabels"].items()
    assert selector <= labels.items() and not selector <= one(objects, "Pod")["metadata"]["labels"].items()


@pytest.mark.parametrize(
    "values, said",
    [
        ({"backup": {"follow": {"enabled": True}}}, "set backup.follow.location"),
        ({"backup": {"follow": FOLLOW | {"location": "/backups"}}}, "follow/location"),
        ({"backup": {"follow": FOLLOW | {"keep": 7}}}, "follow/keep"),
        ({"backup": {"follow": FOLLOW}, "api": {"enabled": False}}, "needs the API"),
        ({"restore": LATEST}, "needs a bucket"),
        (FULL | {"restore": LATEST, "persistence": {"enabled": False}}, "needs a bucket and a volume"),
        (FULL | {"restore": LATEST, "recovery": {"enabled": True}}, "cannot be combined"),
        (FULL | {"restore": LATEST}, "Argo CD"),
        (FULL | {"restore": {"at": "2027-01-04 09:30:00"}}, "has no time zone"),
    ],
)
def test_bad_values_are_refused_and_named(values, said):
    with pytest.raises(helm.HelmError, match=said):
        render(values)


@pytest.fixture
def restore(request):
    """What Helm says to a restore, or its hooks. `replicas` is None without a StatefulSet; `done` is that one's annotation."""

    def attempt(values=LATEST, claims=(), replicas=None, done=None, secrets=SECRETS):
        live = one(parse(rendered("default")), "StatefulSet")
        live["spec"]["replicas"] = replicas
        live["metadata"]["annotations"] |= {"mainstay/restored": done} if done else {}
        more = {
            Installed.SET: None if replicas is None else live,
            f"{API}/persistentvolumeclaims": {"apiVersion": "v1", "kind": "PersistentVolumeClaimList", "items": []},
        }
        for wanted, names in {"PersistentVolumeClaim": [f"data-mainstay-{n}" for n in claims], "Secret": secrets}.items():
            for name in names:
                more[f"{API}/{wanted.lower()}s/{name}"] = {"apiVersion": "v1", "kind": wanted, "metadata": {"name": name}}
        values = FULL | {"restore": values, "upgradeChecks": False} | showing("restore-bucket.yaml")
        return upgrade(request.getfixturevalue("cluster"), {}, values, more=more)

    return attempt


def test_hooks_restore_to_the_claim_of_the_first_node_before_any_node_starts(restore):
    objects = shown(restore({"at": "2027-01-04T09:30:00Z", "cluster": "abc", "pauseIntegrations": False}))
    check_strictly(objects, KUBERNETES[0])
    assert {each["metadata"]["annotations"]["helm.sh/hook"] for each in objects} == {"pre-install,pre-upgrade"}
    pod, claim = one(objects, "Pod"), one(objects, "PersistentVolumeClaim")
    assert pod["spec"]["containers"][0]["args"] == [
        "backup", "restore", LOCATION, "--data=/var/lib/mainstay", "--at=2027-01-04T09:30:00Z", "--cluster=abc",
        "--pause-integrations=false", *KEYS,
    ]
    assert volumes_of(pod)["files"]["persistentVolumeClaim"]["claimName"] == claim["metadata"]["name"] == "data-mainstay-0"
    assert claim["spec"] == one(parse(rendered("default")), "StatefulSet")["spec"]["volumeClaimTemplates"][0]["spec"]
    assert [each for each in objects if "hook-succeeded" not in json.dumps(each)] == [claim]
    assert pod["spec"]["serviceAccountName"] == one(objects, "ServiceAccount")["metadata"]["name"]
    assert one(objects, "NetworkPolicy")["spec"]["podSelector"]["matchLabels"].items() <= pod["metadata"]["labels"].items()


@pytest.mark.parametrize("state", [{}, {"replicas": 0}, {"replicas": 0, "done": "latest"}], ids=str)
def test_another_attempt_does_not_delete_the_claim(restore, state):
    objects = shown(restore(claims=[0], **state))
    assert not kind(objects, "PersistentVolumeClaim")
    (container,) = one(objects, "Pod")["spec"]["containers"]
    assert container["args"] == ["backup", "restore", LOCATION, "--data=/var/lib/mainstay", *KEYS]


@pytest.mark.parametrize("replicas, claims", [(3, [0, 1, 2]), (3, [1, 2]), (0, [0, 1, 2]), (1, [0]), (1, [])])
def test_a_restore_is_not_repeated_and_replaces_no_data(restore, replicas, claims):
    assert shown(restore(claims=claims, replicas=replicas, done="latest")) == []
    assert "needs empty volumes" in restore(claims=claims, replicas=replicas)
    assert "needs empty volumes" in restore(LATEST | {"cluster": "abc"}, claims=claims, replicas=replicas, done="latest")


def test_a_restore_does_not_wait_for_a_missing_secret(restore):
    assert "needs the Secret old-key" in restore(secrets=SECRETS[:-1])
