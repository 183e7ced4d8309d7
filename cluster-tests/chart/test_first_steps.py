"""From the files to a device's message, on what compose.yaml and the chart start: a fleet moves in, and gets a new device.

There is no container engine and no Kubernetes: containers.py starts what they would start. The commands that people type are
those of the Kubernetes page and of the migration guide.
"""

import csv
import json
import os
import pathlib
import queue
import re
import shutil
import ssl
import subprocess

import pytest

from containers import READY_SECONDS, Containers, binary, resolving
from pods import StatefulSet, secrets_of
from support.polling import until
from test_chart import kind, parse, render
from test_deploy import DEPLOY, compose

PASSWORD = "Correct-horse-1"


def start_compose(containers: Containers) -> tuple[pathlib.Path, pathlib.Path]:
    """Starts the services of compose.yaml but Prometheus and Grafana; returns the data directory of the first node, and the clients' CA."""
    services = compose({"MAINSTAY_NETWORK": containers.network})["services"]
    nodes = [name for name, service in services.items() if "MAINSTAY_NODE_NAME" in service.get("environment", {})]
    for name in nodes:
        containers.address(name)

    def mounts(name):
        found = {}
        for volume in services[name]["volumes"]:
            source, path = volume.split(":")[:2]
            found[path] = DEPLOY / source if source.startswith(".") else containers.folder / source
            found[path].mkdir(exist_ok=True) if not source.startswith(".") else None
        return found

    certificates = [containers.here(word, nodes[0], mounts("certs")) for word in services["certs"]["command"]]
    subprocess.run([binary(), *certificates], check=True, capture_output=True, timeout=30)
    image = json.loads(re.search(r"^CMD (.*)$", (DEPLOY / "Dockerfile").read_text(), re.M)[1])
    for name in nodes:
        there = mounts(name)
        file = containers.folder / f"{name}.toml"
        file.write_text(containers.here(there["/etc/mainstay/mainstay.toml"].read_text(), name, there))
        there["/etc/mainstay/mainstay.toml"] = file
        # Whoever connects on loopback has this address.
        settings = {k: v.replace(f"{containers.network}.10", "127.0.0.1") for k, v in services[name]["environment"].items()}
        settings = {key: containers.here(value, name, there) for key, value in settings.items()}
        containers.run(name, [binary(), *(containers.here(word, name, there) for word in image)], settings)
    proxy = services["haproxy"]
    address = proxy["networks"]["mainstay"]["ipv4_address"]
    settings = {"MAINSTAY_LB_MQTTS": ":8883"} | {key: str(value) for key, value in proxy["environment"].items()}
    settings = {key: f"{address}{value}" if value.startswith(":") else value for key, value in settings.items()}
    settings = {k: str(containers.ports[int(v)]) if v.isdigit() else containers.here(v, nodes[0], {}) for k, v in settings.items()}
    containers.run("haproxy", [shutil.which("haproxy"), "-f", DEPLOY / "haproxy.cfg"], settings)
    containers.wait_ready(nodes)
    for port in proxy["ports"]:
        outside, inside = map(int, port.split(":"))
        containers.services["localhost", outside] = (address, containers.ports[inside])
    return mounts(nodes[0])["/var/lib/mainstay"], containers.folder / "certs" / "server" / "ca.crt"


def start_chart(containers: Containers) -> tuple[pathlib.Path, pathlib.Path]:
    """Starts the pods of the chart as it comes; gives the data folder of the first, and the clients' CA."""
    objects = parse(render({}))
    secrets = secrets_of(containers.folder)
    pods = StatefulSet(containers, objects, secrets)
    pods.scale(pods.object["spec"]["replicas"])
    pods.wait_ready()
    ports = {p["name"]: p["containerPort"] for p in pods.container["ports"]}
    for number, service in enumerate(kind(objects, "Service")):
        for port in service["spec"]["ports"]:
            host = f"{service['metadata']['name']}.iot.svc.cluster.local"
            pod = pods.pod(number % len(pods.processes))
            containers.services[host, port["port"]] = (containers.addresses[pod], containers.ports[ports[port["targetPort"]]])
    return pods.data(0), containers.folder / "certs" / "server" / "ca.crt"


def follow_the_guide(folder: pathlib.Path, data: pathlib.Path, endpoint: str, ca: pathlib.Path) -> None:
    """Runs what node/docs/migrate/migration.md says about files, tokens and the import, in this folder."""
    text = (DEPLOY.parent / "node" / "docs" / "migrate/migration.md").read_text()
    blocks = re.findall(r"```bash\n(.*?)```", text.split("\n## 5. ")[0], re.S)
    script = "".join(b for b in blocks if re.match("mkdir|cat|mainstay token|mainstay import", b))
    assert all(word in script for word in ["registries.json", "passwords.csv", "> key.json", "mainstay import fleet"]), script
    # It is written when the node serves.
    first = data / "first-admin-token"
    token = until(f"a token in {first}", lambda: first.exists() and first.read_text().strip(), READY_SECONDS)
    (folder / "mainstay").symlink_to(os.path.abspath(binary()))
    # What the guide exports, with the values of this installation.
    environment = {
        "PATH": f"{folder}:{os.environ['PATH']}", "HOME": str(folder), "DATA": str(data), "SSL_CERT_FILE": str(ca),
        "MAINSTAY_ENDPOINT": endpoint, "MAINSTAY_TOKEN": token, "MAINSTAY_FOLDER_ID": "b1gfleet",
    }  # fmt: skip
    script = script.replace("/var/lib/mainstay", str(data))
    done = subprocess.run(["bash", "-e"], input=script, env=environment, cwd=folder, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stdout + done.stderr


def device_sends(api: str, mqtt: str, ca: pathlib.Path, folder: pathlib.Path) -> None:
    """The service account of the guide makes a device with the official SDK; what it publishes arrives at its registry."""
    import paho.mqtt.client as paho
    from yandex.cloud.iot.devices.v1 import device_pb2, device_service_pb2
    from yandex.cloud.iot.devices.v1.device_service_pb2_grpc import DeviceServiceStub
    from yandexcloud import SDK

    sdk = SDK(endpoint=api, root_certificates=ca.read_bytes(), service_account_key=json.loads((folder / "key.json").read_text()))
    registry = json.loads((folder / "fleet" / "registries.json").read_text())[0]["id"]
    request = device_service_pb2.CreateDeviceRequest(registry_id=registry, name="new", password=PASSWORD)
    made = sdk.client(DeviceServiceStub).Create(request)
    device = sdk.wait_operation_and_get_result(made, device_pb2.Device, timeout=30).response.id

    seen = queue.Queue()
    host, port = mqtt.rsplit(":", 1)

    def client(user, password):
        one = paho.Client(paho.CallbackAPIVersion.VERSION2, client_id=user)
        one.username_pw_set(user, password)
        one.tls_set(str(ca), tls_version=ssl.PROTOCOL_TLS_CLIENT)
        one.on_connect = lambda *event: seen.put(("connected", event[3].value))
        one.on_subscribe = lambda *event: seen.put(("subscribed", event[3][0].value))
        one.on_message = lambda _, __, message: seen.put((message.topic, message.payload))
        one.connect(host, int(port))
        one.loop_start()
        assert seen.get(timeout=20) == ("connected", 0)
        return one

    with open(folder / "passwords.csv", newline="") as file:
        passwords = dict(csv.reader(file))
    back, front = client(registry, passwords[registry]), client(device, PASSWORD)
    try:
        back.subscribe("$devices/#", 1)
        assert seen.get(timeout=20) == ("subscribed", 1)
        front.publish("$me/device/events", b"hello", 1)
        assert seen.get(timeout=20) == (f"$devices/{device}/events", b"hello")
    finally:
        for one in [back, front]:
            one.disconnect()
            one.loop_stop()


# How each is started, and what its README tells clients.
WAYS = [
    (start_compose, "localhost:8443", "localhost:8883"),
    (start_chart, "mainstay-api.iot.svc.cluster.local:8443", "mainstay.iot.svc.cluster.local:8883"),
]


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("start, api, mqtt", WAYS, ids=["compose", "chart"])
def test_a_fleet_moves_in_and_gets_a_device(start, api, mqtt, monkeypatch, tmp_path):
    if not binary():
        pytest.skip("MAINSTAY_BIN is not set: there is nothing to start")
    if not shutil.which("haproxy"):
        pytest.skip("haproxy is not installed")
    with Containers() as containers:
        data, ca = start(containers)
        host, port = api.split(":")
        follow_the_guide(tmp_path, data, containers.forward((host, int(port))), ca)
        with resolving(containers.services, monkeypatch):
            device_sends(api, mqtt, ca, tmp_path)
