"""The Helm chart, judged without a cluster: rendered by Helm's own library, then checked strictly.

Every file of helm/mainstay/ci is one case. Nothing here may need a network, a cluster or a helm binary.
The broker's own `config check` runs when MAINSTAY_BIN names the binary.
"""

import copy
import functools
import json
import os
import pathlib
import re
import subprocess
import tomllib

import helm_python as helm
import jsonschema
import kubernetes_validate
import pytest
import yaml
import yamllint.config
import yamllint.linter

import generate
from support.cluster import LONG

ROOT = pathlib.Path(__file__).parents[2]
CHART = ROOT / "helm" / "mainstay"
RELEASED = ROOT / "cluster-tests" / "released" / "interface"
MOST_PODS = json.loads((CHART / "values.schema.json").read_text())["properties"]["replicaCount"]["maximum"]
CASES = {p.name.removesuffix("-values.yaml"): p for p in sorted(CHART.glob("ci/*-values.yaml"))}
KUBERNETES = ["1.27", "1.31", "1.34", "1.37"]
MONITOR = json.loads((pathlib.Path(__file__).parent / "servicemonitor.schema.json").read_text())
CERT_MANAGER = json.loads((pathlib.Path(__file__).parent / "certmanager.schema.json").read_text())
RULES = json.loads((pathlib.Path(__file__).parent / "prometheusrule.schema.json").read_text())
SCHEMAS = {"ServiceMonitor": MONITOR, "PrometheusRule": RULES, "Certificate": CERT_MANAGER, "Issuer": CERT_MANAGER}

# It reads a file of megabytes for each object otherwise.
kubernetes_validate.utils.schema_contents = functools.cache(kubernetes_validate.utils.schema_contents)

every_case = pytest.mark.parametrize("case", CASES)


def values_of(case: str) -> dict:
    return yaml.safe_load(CASES[case].read_text())


@functools.cache
def loaded(chart: pathlib.Path) -> helm.Chart:
    return helm.Chart.load(chart)


def render(values: dict, release: str = "mainstay", chart: pathlib.Path = CHART, namespace: str = "iot") -> str:
    """All objects of one release, as one stream."""
    loaded(chart).validate_schema(values)
    files = loaded(chart).render(values, name=release, namespace=namespace)
    texts = [text.strip() for name, text in files.items() if name.endswith(".yaml") and text.strip()]
    return "\n---\n".join(text.removeprefix("---\n") for text in texts) + "\n"


@functools.cache
def rendered(case: str) -> str:
    return render(values_of(case))


def parse(text: str) -> list[dict]:
    return [document for document in yaml.load_all(text, yaml.CSafeLoader) if document]


def kind(objects: list[dict], wanted: str) -> list[dict]:
    return [o for o in objects if o["kind"] == wanted]


def one(objects: list[dict], wanted: str) -> dict:
    (found,) = kind(objects, wanted)
    return found


def pods_of(objects: list[dict]) -> list[dict]:
    """Metadata and spec of every pod that there will be: first those of the nodes."""
    jobs = [o["spec"]["jobTemplate"]["spec"]["template"] for o in kind(objects, "CronJob")]
    others = [o["spec"]["template"] for o in kind(objects, "Job") + kind(objects, "Deployment")]
    return [one(objects, "StatefulSet")["spec"]["template"], *jobs, *kind(objects, "Pod"), *others]


def merged(case: str) -> dict:
    return loaded(CHART).merge_values(values_of(case))


def check_strictly(objects: list[dict], version: str) -> None:
    for o in objects:
        if schema := SCHEMAS.get(o["kind"]):
            jsonschema.validate(o, schema)
        else:
            kubernetes_validate.validate(o, version, strict=True)


@pytest.mark.parametrize("version", KUBERNETES if LONG else [KUBERNETES[0], KUBERNETES[-1]])
@every_case
def test_objects_are_valid_strictly(case, version):
    check_strictly(parse(rendered(case)), version)


def test_strict_check_refuses_an_unknown_field():
    objects = parse(rendered("monitoring"))
    one(objects, "StatefulSet")["spec"]["template"]["spec"]["containers"][0]["imagePolicy"] = "Always"
    with pytest.raises(jsonschema.ValidationError):
        check_strictly(objects, "1.37")
    objects = parse(rendered("monitoring"))
    one(objects, "ServiceMonitor")["spec"]["endpoints"][0]["timeout"] = "1s"
    with pytest.raises(jsonschema.ValidationError):
        check_strictly(objects, "1.37")


def test_the_least_kubernetes_of_the_chart_is_the_least_one_tested():
    assert loaded(CHART).metadata["kubeVersion"] == f">={KUBERNETES[0]}.0-0"


@every_case
def test_helm_lint_is_silent(case):
    report = helm.lint(CHART, values_of(case), strict=True, kube_version="v1.27.0")
    assert not report["messages"] and not report["errors"], report


@every_case
def test_yaml_is_tidy(case):
    config = yamllint.config.YamlLintConfig((ROOT / ".yamllint").read_text())
    for name, text in [("rendered", rendered(case)), (case, CASES[case].read_text())]:
        assert not list(yamllint.linter.run(text, config)), name


@every_case
def test_selectors_and_ports_meet_the_pods(case):
    objects = parse(rendered(case))
    pod, *others = pods_of(objects)
    labels = pod["metadata"]["labels"]
    ports = {p["name"] for c in pod["spec"]["containers"] for p in c.get("ports", [])}
    services = kind(objects, "Service")
    for service in services:
        assert service["spec"]["selector"].items() <= labels.items()
        assert {p["targetPort"] for p in service["spec"]["ports"]} <= ports
        assert not any(service["spec"]["selector"].items() <= other["metadata"]["labels"].items() for other in others)
    for o in kind(objects, "PodDisruptionBudget") + kind(objects, "StatefulSet"):
        assert o["spec"]["selector"]["matchLabels"].items() <= labels.items()
    for o in kind(objects, "NetworkPolicy")[:1]:
        assert o["spec"]["podSelector"]["matchLabels"].items() <= labels.items()
    for o in kind(objects, "ServiceMonitor"):
        wanted = o["spec"]["selector"]["matchLabels"].items()
        (scraped,) = [s for s in services if wanted <= s["metadata"]["labels"].items()]
        assert {e["port"] for e in o["spec"]["endpoints"]} <= {p["name"] for p in scraped["spec"]["ports"]}


@every_case
def test_names_are_unique_and_fit(case):
    objects = parse(rendered(case))
    keys = [(o["kind"], o["metadata"]["name"]) for o in objects]
    assert len(set(keys)) == len(keys)
    assert max(len(o["metadata"]["name"]) for o in kind(objects, "Service")) <= 63
    # The controller-revision-hash label is the set's name and 11 characters more.
    assert len(one(objects, "StatefulSet")["metadata"]["name"]) <= 52


@every_case
def test_pods_meet_the_restricted_standard(case):
    for pod in [pod["spec"] for pod in pods_of(parse(rendered(case)))]:
        container = next(c for c in pod["containers"] if c["name"] == "mainstay")
        assert pod["securityContext"]["runAsNonRoot"] is True
        assert pod["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
        assert container["securityContext"] == {
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            "capabilities": {"drop": ["ALL"]},
        }
        assert not pod.keys() & {"hostNetwork", "hostPID", "hostIPC"}
        assert not any("hostPath" in volume for volume in pod["volumes"])
        assert pod["automountServiceAccountToken"] is False and pod["enableServiceLinks"] is False


@every_case
def test_probes_ask_the_admin_port(case):
    pod = one(parse(rendered(case)), "StatefulSet")["spec"]["template"]["spec"]
    container = pod["containers"][0]
    paths = {p: container[f"{p}Probe"]["httpGet"] for p in ["startup", "readiness", "liveness"]}
    assert paths == {
        "startup": {"path": "/startupz", "port": "admin"},
        "readiness": {"path": "/readyz?terminating=ready", "port": "admin"},
        "liveness": {"path": "/livez", "port": "admin"},
    }


@every_case
def test_nothing_is_rendered_that_is_not_built(case):
    text = rendered(case)
    assert {o["kind"] for o in parse(text)} <= {
        "Certificate", "ConfigMap", "CronJob", "Deployment", "Issuer", "Job", "NetworkPolicy", "PersistentVolumeClaim", "Pod",
        "PodDisruptionBudget", "PrometheusRule", "Role", "RoleBinding", "Service", "ServiceAccount", "ServiceMonitor", "StatefulSet",
    } | ({"Secret"} if case == "apply" else set())  # fmt: skip
    assert "lifecycle" not in text
    hooks = {o["kind"]: o["metadata"]["annotations"]["helm.sh/hook"] for o in parse(text) if "helm.sh/hook" in o["metadata"].get("annotations", {})}
    assert hooks == ({"Pod": "test"} if kind(parse(text), "Pod") else {})


@every_case
def test_disruption_budget_always_lets_one_go(case):
    budgets = kind(parse(rendered(case)), "PodDisruptionBudget")
    assert len(budgets) == merged(case)["pdb"]["enabled"]
    for budget in budgets:
        assert budget["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow" and budget["spec"]["maxUnavailable"] >= 1


@every_case
def test_another_number_of_nodes_changes_nothing_else(case):
    """So it restarts no pod, whoever changes it."""
    if not merged(case).get("scaling", {}).get("enabled"):
        return
    one_node, five = (parse(render(values_of(case) | {"replicaCount": count})) for count in [1, 5])
    assert [one(objects, "StatefulSet")["spec"].pop("replicas") for objects in [one_node, five]] == [1, 5]
    assert one_node == five


@every_case
def test_nodes_find_each_other(case):
    objects = parse(rendered(case))
    stateful = one(objects, "StatefulSet")["spec"]
    (headless,) = [s for s in kind(objects, "Service") if s["metadata"]["name"] == stateful["serviceName"]]
    assert headless["spec"]["clusterIP"] == "None" and headless["spec"]["publishNotReadyAddresses"] is True
    assert [p["port"] for p in headless["spec"]["ports"]] == [7400]
    assert stateful["podManagementPolicy"] == "Parallel"
    env = {e["name"]: e for e in stateful["template"]["spec"]["containers"][0]["env"]}
    advertise = env["MAINSTAY_CLUSTER_ADVERTISE"]["value"]
    name = one(objects, "StatefulSet")["metadata"]["name"]
    assert env["MAINSTAY_KUBERNETES_POD_ADDRESS"]["value"] == advertise.replace("$(MAINSTAY_NODE_NAME)", f"{name}-{{ordinal}}")
    assert advertise == f"$(MAINSTAY_NODE_NAME).{env['MAINSTAY_KUBERNETES_DOMAIN']['value']}:7400"
    assert env["MAINSTAY_NODE_NAME"]["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name"
    for config in broker_configs(objects):
        cluster = tomllib.loads(config)["cluster"]
        # Pods of the release before read the same file, and refuse it if they are not in it.
        names = [f"{name}-{n}" for n in range(MOST_PODS if merged(case)["scaling"]["enabled"] else stateful["replicas"])]
        assert cluster["seeds"] == [f"{n}={advertise.replace('$(MAINSTAY_NODE_NAME)', n)}" for n in names]


@every_case
def test_pods_may_read_their_own_stateful_set_with_its_pods_and_claims_and_nothing_else(case):
    objects = parse(rendered(case))
    stateful, values = one(objects, "StatefulSet"), merged(case)["scaling"]
    pod = stateful["spec"]["template"]["spec"]
    container, *others = pod["containers"]
    env = {e["name"]: e.get("value") for e in container["env"]}
    tokens = [v["name"] for v in pod["volumes"] if "projected" in v]
    mounts = {m["name"]: m["mountPath"] for m in container["volumeMounts"]}
    assert len(tokens) == values["enabled"] == ("MAINSTAY_KUBERNETES_STATEFUL_SET" in env)
    assert len(kind(objects, "Role")) == len(kind(objects, "RoleBinding")) == (values["enabled"] and values["createRole"])
    for token in tokens:
        assert env["MAINSTAY_KUBERNETES_SERVICE_ACCOUNT"] == mounts[token]
        assert env["MAINSTAY_KUBERNETES_STATEFUL_SET"] == stateful["metadata"]["name"]
        assert not any(mount["name"] == token for other in others for mount in other.get("volumeMounts", []))
    for role in kind(objects, "Role"):
        rule = {"apiGroups": ["apps"], "resources": ["statefulsets"], "resourceNames": [stateful["metadata"]["name"]], "verbs": ["get"]}
        # A pod is there itself when it asks for the volumes of others, so the first claim is never looked for.
        claims = [f"data-{stateful['metadata']['name']}-{ordinal}" for ordinal in range(1, MOST_PODS)]
        volumes = {"apiGroups": [""], "resources": ["persistentvolumeclaims"], "resourceNames": claims, "verbs": ["get"]}
        names = [f"{stateful['metadata']['name']}-{ordinal}" for ordinal in range(MOST_PODS)]
        assert role["rules"] == [rule, volumes, {"apiGroups": [""], "resources": ["pods"], "resourceNames": names, "verbs": ["get"]}]
        binding = one(objects, "RoleBinding")
        assert binding["roleRef"]["name"] == role["metadata"]["name"]
        assert [s["name"] for s in binding["subjects"]] == [pod["serviceAccountName"]]


def broker_configs(objects: list[dict]) -> list[str]:
    return [c["data"]["mainstay.toml"] for c in kind(objects, "ConfigMap") if "mainstay.toml" in c.get("data", {})]


@every_case
def test_one_config_serves_all_pods(case):
    configs = broker_configs(parse(rendered(case)))
    assert len(configs) == (case != "existing-configmap")
    for config in map(tomllib.loads, configs):
        assert "name" not in config["node"] and "advertise" not in config["cluster"]
        wanted = {name for name, one in merged(case)["listeners"].items() if one.get("enabled", True)}
        assert config["listeners"].keys() == wanted
        for listener in config["listeners"].values():
            assert listener["proxy_protocol"] == "off" or listener["trusted_networks"]


@every_case
def test_the_broker_accepts_its_config(case, tmp_path):
    for config in broker_configs(parse(rendered(case))):
        result = config_check(tmp_path, config)
        assert result.returncode == 0, result.stdout + result.stderr


def test_a_pod_of_the_released_program_reads_the_default_config():
    """All pods read one ConfigMap, and during an upgrade one that still has the earlier program may restart."""
    known = {line.split("  ")[0] for line in (RELEASED / "config.txt").read_text().splitlines() if line[:1] != "#"}
    (config,) = map(tomllib.loads, broker_configs(parse(rendered("default"))))

    def keys(table, prefix=""):
        for name, value in table.items():
            yield from keys(value, f"{prefix}{name}.") if isinstance(value, dict) else [prefix + name]

    assert set(keys(config)) <= known


def test_an_upgrade_can_be_held():
    strategy = one(parse(render({"updatePartition": 1})), "StatefulSet")["spec"]["updateStrategy"]
    assert strategy == {"type": "RollingUpdate", "rollingUpdate": {"partition": 1}}


def test_the_broker_refuses_an_unknown_key(tmp_path):
    (config,) = broker_configs(parse(rendered("default")))
    result = config_check(tmp_path, config.replace("max_voters", "max_votres"))
    assert result.returncode != 0 and "max_votres" in result.stdout + result.stderr


def config_check(folder: pathlib.Path, config: str) -> subprocess.CompletedProcess:
    binary = os.environ.get("MAINSTAY_BIN")
    if not binary:
        pytest.skip("MAINSTAY_BIN is not set: no broker has looked at the rendered configuration")
    file = folder / "mainstay.toml"
    file.write_text(config)
    clean = {k: v for k, v in os.environ.items() if not k.startswith("MAINSTAY_")}
    return subprocess.run([binary, "config", "check", file], env=clean, capture_output=True, text=True, timeout=60)


def checksum(values: dict) -> str:
    return one(parse(render(values)), "StatefulSet")["spec"]["template"]["metadata"]["annotations"]["checksum/config"]


def test_pods_restart_when_the_config_changes_and_only_then():
    first = checksum({})
    assert checksum({"config": {"limits": {"max_connections": 5}}}) != first
    assert checksum({"listeners": {"mqtt": {"enabled": True}}}) != first
    assert checksum({"service": {"type": "NodePort"}, "resources": {"requests": {"cpu": "1"}}}) == first


def test_the_default_is_tls_alone():
    (config,) = broker_configs(parse(rendered("default")))
    assert list(tomllib.loads(config)["listeners"]) == ["mqtts"]
    for service in kind(parse(rendered("default")), "Service"):
        assert not {p["port"] for p in service["spec"]["ports"]} & {80, 443, 1883, 9464}


def test_every_listener_has_a_port_in_pod_service_and_policy():
    objects = parse(rendered("websocket"))
    (config,) = map(tomllib.loads, broker_configs(objects))
    listeners = {"mqtts": 8883, "wss": 8084, "ws": 8083}
    assert {name: int(one["addresses"][0].split(":")[-1]) for name, one in config["listeners"].items()} == listeners
    settings = {name: (one.get("path"), one.get("request_client_certificate")) for name, one in config["listeners"].items()}
    assert settings == {"mqtts": (None, None), "wss": (None, False), "ws": ("/iot/mqtt", None)}
    assert [name for name, one in config["listeners"].items() if one.get("require_client_certificate")] == ["mqtts"]
    container = one(objects, "StatefulSet")["spec"]["template"]["spec"]["containers"][0]
    assert listeners.items() <= {p["name"]: p["containerPort"] for p in container["ports"]}.items()
    (service,) = [s for s in kind(objects, "Service") if s["metadata"]["name"] == "mainstay"]
    assert {p["targetPort"]: p["port"] for p in service["spec"]["ports"]} == {"mqtts": 8883, "wss": 443, "ws": 80}
    assert {p["port"] for p in kind(objects, "NetworkPolicy")[0]["spec"]["ingress"][0]["ports"]} == listeners.keys()


def test_the_network_policy_keeps_the_admin_port_for_scrapers():
    policy = kind(parse(rendered("monitoring")), "NetworkPolicy")[0]["spec"]
    assert policy["policyTypes"] == ["Ingress", "Egress"]
    sources = {rule["ports"][0]["port"]: rule.get("from") for rule in policy["ingress"]}
    assert sources.keys() == {"mqtts", "api", "peer", "admin"} and all(sources.values())
    alone = kind(parse(render({"networkPolicy": {"enabled": True}})), "NetworkPolicy")[0]["spec"]
    assert [[p["port"] for p in rule["ports"]] for rule in alone["ingress"]] == [["mqtts"], ["api"], ["peer"]]


@pytest.mark.parametrize(
    "values, seconds",
    [
        ({}, 70),
        # The default of chart 0.1.0, which `--reuse-values` brings.
        ({"terminationGracePeriodSeconds": 30}, 30),
        ({"terminationGracePeriodSeconds": 30, "config": {"drain": {"delay_seconds": 60}}}, 30),
        ({"terminationGracePeriodSeconds": 600}, 600),
        ({"config": {"drain": {"delay_seconds": 20}}}, 87),
        ({"config": {"drain": {"delay_seconds": 0, "rate": 500}, "limits": {"max_connections": 10_000}}}, 84),
    ],
)
def test_the_grace_period_is_as_given_or_enough_to_drain_and_to_leave(values, seconds):
    assert one(parse(render(values)), "StatefulSet")["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] == seconds


def test_a_seed_that_is_made_later_restarts_nothing():
    before, after = (one(parse(render(values)), "StatefulSet") for values in [{}, {"seed": {"existingSecret": "mainstay-seed"}}])
    assert before == after
    (volume,) = [v for v in before["spec"]["template"]["spec"]["volumes"] if v["name"] == "seed"]
    assert volume["secret"] == {"secretName": "mainstay-seed", "optional": True, "defaultMode": 0o440}


def test_certificates_of_cert_manager_are_those_that_the_pods_mount():
    objects = parse(rendered("cert-manager"))
    certificates = {c["metadata"]["name"]: c["spec"] for c in kind(objects, "Certificate")}
    volumes = one(objects, "StatefulSet")["spec"]["template"]["spec"]["volumes"]
    mounted = {v["name"]: v["secret"]["secretName"] for v in volumes if "secret" in v}
    server, peer = certificates["mainstay-server"], certificates["mainstay-peer"]
    assert (server["secretName"], peer["secretName"]) == (mounted["tls"], mounted["peer-tls"])
    assert server["dnsNames"] == ["mqtt.example.org", "api.example.org"]
    env = {e["name"]: e.get("value") for e in one(objects, "StatefulSet")["spec"]["template"]["spec"]["containers"][0]["env"]}
    assert peer["dnsNames"] == [f"*.{env['MAINSTAY_KUBERNETES_DOMAIN']}"]
    issuers = {i["metadata"]["name"]: i["spec"] for i in kind(objects, "Issuer")}
    assert issuers[peer["issuerRef"]["name"]] == {"ca": {"secretName": certificates["mainstay-peer-ca"]["secretName"]}}
    own = {"tls": {"server": {"certManager": {"issuer": {"name": "own"}}}}, "api": {"advertise": "api.example.org:443"}}
    (server,) = kind(parse(render(own)), "Certificate")
    services = ["mainstay.iot.svc.cluster.local", "mainstay-api.iot.svc.cluster.local"]
    assert server["spec"]["dnsNames"] == [*services, "api.example.org"]


def test_backups_and_the_test_reach_the_api():
    objects = parse(rendered("cert-manager"))
    _, *callers, _ = pods_of(objects)
    assert len(callers) == 2
    for pod in callers:
        (container,) = pod["spec"]["containers"]
        args = container["args"]
        given = {flag: args[args.index(flag) + 1] for flag in ["--endpoint", "--ca", "--token-file"]}
        assert given["--endpoint"] == "mainstay-api.iot.svc.cluster.local:8443"
        mounts = {m["mountPath"]: m["name"] for m in container["volumeMounts"]}
        volumes = {v["name"]: v for v in pod["spec"]["volumes"]}
        certificate, token = (pathlib.PurePath(given[flag]) for flag in ["--ca", "--token-file"])
        assert volumes[mounts[str(certificate.parent)]]["secret"]["items"] == [{"key": certificate.name, "path": certificate.name}]
        assert volumes[mounts[str(token.parent)]]["secret"]["secretName"] == "mainstay-token"
    claim = one(objects, "PersistentVolumeClaim")
    assert claim["metadata"]["annotations"] == {
        "helm.sh/resource-policy": "keep", "argocd.argoproj.io/sync-options": "Prune=false",
        "argocd.argoproj.io/compare-options": "IgnoreExtraneous",
    }
    assert volumes_of(callers[0])["backups"]["persistentVolumeClaim"] == {"claimName": claim["metadata"]["name"]}
    existing = parse(render({"backup": {"enabled": True, "existingClaim": "mine"}}))
    assert not kind(existing, "PersistentVolumeClaim")
    assert volumes_of(pods_of(existing)[1])["backups"]["persistentVolumeClaim"] == {"claimName": "mine"}


def volumes_of(pod: dict) -> dict[str, dict]:
    return {volume["name"]: volume for volume in pod["spec"]["volumes"]}


def test_the_network_policy_lets_backups_and_the_test_in():
    clients = [{"ipBlock": {"cidr": "10.0.0.0/8"}}]
    objects = parse(render({"networkPolicy": {"enabled": True, "clients": clients}, "backup": {"enabled": True}}))
    _, *callers, _ = pods_of(objects)
    rules = {rule["ports"][0]["port"]: rule["from"] for rule in kind(objects, "NetworkPolicy")[0]["spec"]["ingress"]}
    for port in ["mqtts", "api"]:
        selector = rules[port][-1]["podSelector"]["matchLabels"]
        assert rules[port][:-1] == clients and all(selector.items() <= pod["metadata"]["labels"].items() for pod in callers)


TRUST = "trustedNetworks must name"
BAD = [
    ({"replicas": 3}, "replicas"),
    ({"replicaCount": 0}, "replicaCount"),
    ({"replicaCount": "3"}, "replicaCount"),
    ({"image": {"tagg": "1"}}, "tagg"),
    ({"image": {"digest": "sha256:abc"}}, "digest"),
    ({"config": {"limits": {"max_conections": 1}}}, "max_conections"),
    ({"config": {"cluster": {"max_voters": 2}}}, "max_voters"),
    ({"dataGroups": 1}, "dataGroups"),
    ({"dataGroups": 2, "replicaCount": 5}, "dataGroups is 2, which needs 6 pods"),
    ({"dataGroups": 2, "replicaCount": 9, "config": {"cluster": {"max_voters": 5}}}, "which needs 10 pods"),
    ({"config": {"storage": {}}}, "storage"),
    ({"config": {"integrations": {"allowed_networks": ["fd00::/8", "10.0.0.1", "db.example.org"]}}}, 'allowed_networks has "db.example.org"'),
    ({"listeners": {"mqtts": {"proxyProtocol": True}}}, "proxyProtocol"),
    ({"listeners": {"mqtts": {"proxyProtocol": "required"}}}, TRUST),
    ({"listeners": {"mqtt": {"enabled": True, "proxyProtocol": "optional"}}}, TRUST),
    ({"listeners": {"mqtts": {"trustedNetworks": ["10.0.0.1"]}}}, "trustedNetworks"),
    ({"listeners": {"wss": {"enabled": True, "proxyProtocol": "required"}}}, TRUST),
    ({"listeners": {"ws": {"enabled": True, "path": "mqtt"}}}, "path"),
    ({"service": {"type": "ExternalName"}}, "type"),
    ({"extraServices": [{"name": "headless"}]}, "extraServices"),
    ({"fullnameOverride": "a" * 46}, "fullnameOverride"),
    ({"podAntiAffinity": "medium"}, "podAntiAffinity"),
    ({"terminationGracePeriodSeconds": 5}, "terminationGracePeriodSeconds"),
    ({"terminationGracePeriodSeconds": 45, "config": {"drain": {"delay_seconds": 60}}}, "a node takes up to 67 s to drain"),
    ({"scaling": {"role": True}}, "role"),
    ({"backup": {"enabled": True, "schedule": "nightly"}}, "schedule"),
    ({"backup": {"enabled": True}, "api": {"enabled": False}}, "backup.enabled needs the API"),
    ({"backup": {"enabled": True}, "tls": {"server": {"path": "/vault"}}}, "backup.enabled needs the certificate"),
    ({"persistence": {"accessModes": ["ReadWriteMany"]}}, "accessModes"),
    ({"config": {"cluster": {"finalize": "later"}}}, "finalize"),
    ({"tls": {"generate": True, "extraNames": ["https://mqtt.example.org"]}}, "extraNames"),
    ({"backup": {"browse": True}}, "backup.browse needs a volume"),
    ({"restore": {"enabled": True}, "persistence": {"enabled": False}}, "restore.enabled needs a volume"),
    ({"restore": {"enabled": True}, "recovery": {"enabled": True}}, "set only one"),
]


@pytest.mark.parametrize("values, named", BAD, ids=[json.dumps(v) for v, _ in BAD])
def test_bad_values_are_refused_and_named(values, named):
    with pytest.raises(helm.HelmError, match=named):
        render(copy.deepcopy(values))


def test_schema_and_values_know_the_same_words():
    schema = json.loads((CHART / "values.schema.json").read_text())
    jsonschema.Draft7Validator.check_schema(schema)
    values = yaml.safe_load((CHART / "values.yaml").read_text())
    assert schema["properties"].keys() - {"global", "enabled"} == values.keys()


def test_schema_has_the_keys_of_the_node():
    assert (CHART / "values.schema.json").read_text() == generate.expected_schema(), "run cluster-tests/chart/generate.py --write"


def test_values_have_the_defaults_of_the_node():
    sections = json.loads(generate.NODE_SCHEMA.read_text())["properties"]
    values = yaml.safe_load((CHART / "values.yaml").read_text())["config"]
    for section in generate.SECTIONS:
        for key, value in values[section].items():
            # Pods write JSON for the collector of the cluster.
            if value is not None and (section, key) != ("log", "format"):
                assert value == sections[section]["properties"][key]["default"], f"{section}.{key}"


def test_the_page_of_values_is_up_to_date():
    assert not generate.undocumented()
    assert generate.VALUES_PAGE.read_text() == generate.expected_page(), "run cluster-tests/chart/generate.py --write"


@every_case
def test_notes_name_what_the_pods_wait_for(case):
    notes = loaded(CHART).render(values_of(case), name="mainstay", namespace="iot")["mainstay/templates/NOTES.txt"]
    pod = one(parse(rendered(case)), "StatefulSet")["spec"]["template"]["spec"]
    for volume in pod["volumes"]:
        if volume["name"] in ["tls", "peer-tls"]:
            assert f" {volume['secret']['secretName']} " in notes
