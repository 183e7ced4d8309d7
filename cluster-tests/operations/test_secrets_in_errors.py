"""A mistake beside a secret gets an error that does not quote the secret."""

import json
import os
import socket
import subprocess

import pytest

from support.cluster import binary

SECRET = "Zq7Secret48151623"
NUMBER = "4815162342108"
OIDC = """
[node]
name = "n0"
data = "data"
[api]
certificate_file = "tls.crt"
key_file = "tls.key"
[secrets]
directory = "secrets"
[oidc]
issuer = "https://id.example.org"
client_id = "mainstay"
redirect_url = "https://mqtt.example.org/console/"
roles = ["admins=admin"]
"""
MISTAKES = [
    f"KEY = {SECRET}",
    f"KEY = {NUMBER}",
    f'KEY = "{SECRET}"\nKEY = "{SECRET}"',
    f'KEYs_ = "{SECRET}"',
    f'KEY = "{SECRET}\\q"',
    f'KEY = "{SECRET}',
    f'KEY "{SECRET}"',
    f'KEY = ["{SECRET}"]',
]


@pytest.fixture
def port():
    """Reserved, so that a URL that is accepted leads to no other server."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield str(reserved.getsockname()[1])


def run(directory, *words):
    environment = {"PATH": os.environ["PATH"], "XDG_CONFIG_HOME": str(directory)}
    command = [binary(), *words]
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, timeout=60, check=False)
    return done.returncode, done.stdout + done.stderr


def assert_refused(result, cause):
    code, said = result
    assert code != 0 and cause in said, said
    assert SECRET not in said and NUMBER not in said, said


@pytest.mark.parametrize("mistake", MISTAKES)
def test_the_configuration(tmp_path, mistake):
    (tmp_path / "node.toml").write_text(OIDC + mistake.replace("KEY", "client_secret"))
    assert_refused(run(tmp_path, "config", "check", "node.toml"), ": line 1")
    assert_refused(run(tmp_path, "serve", "--config", "node.toml"), ": line 1")
    assert_refused(run(tmp_path, "config", "check", "node.toml", "--set", "log.level=info"), "node.toml")


@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_profile_and_an_applied_file(cluster, tmp_path, mistake):
    (tmp_path / "mainstay").mkdir()
    (tmp_path / "mainstay/profiles.toml").write_text("[default]\n" + mistake.replace("KEY", "token"))
    assert_refused(run(tmp_path, "status"), "line ")
    (tmp_path / "plant.toml").write_text('[[broker]]\nname = "plant"\n' + mistake.replace("KEY", "password"))
    code, out, err = cluster.run("apply", tmp_path / "plant.toml")
    assert_refused((code, out + err), "line ")


@pytest.mark.parametrize(
    ("words", "cause"),
    [
        (f"config check node.toml --set oidc.client_secret:{SECRET}", "expected key=value"),
        (f"config check node.toml --set oidc.client_secret:{SECRET}==", "is not a configuration key"),
        (f"config check node.toml --set oidc.client_secret {SECRET}", "unexpected argument"),
        (f"pub -t t -m 1 -u ann -P two {SECRET}", "unexpected argument"),
        (f"issuer set backend --http https://auth.example.org --header Authorization=Bearer {SECRET}", "unexpected argument"),
        (f"iot device password add --device-id d --password --{SECRET}", "unexpected argument"),
        (f"pub -t t -m 1 -h mqtt://ann:{SECRET}@localhost", "invalid address"),
        (f"status --token t --endpoint https://localhost/?token={SECRET}", "invalid address"),
    ],
)
def test_the_command_line(tmp_path, words, cause):
    (tmp_path / "node.toml").write_text(OIDC)
    assert_refused(run(tmp_path, *words.split()), cause)


def test_a_url_in_place_of_a_json_object(cluster, broker):
    body = {"spec": {"http": f"https://u:{SECRET}@auth.example.org"}}
    status, error = cluster.apis[0].call("POST", f"/mainstay/v1/spaces/{broker.id}/issuers/backend", body)
    assert_refused((status - 200, error["message"]), "spec.http: expected an object")


@pytest.mark.parametrize(
    ("target", "cause"),
    [
        (f"--table t --postgres postgres://iot:Xy@localhost:PORT/{SECRET}@host/iot", "%2F"),
        (f"--table t --postgres postgres://iot:Xy@localhost:PORT?{SECRET}=1@host/iot", "%3F"),
        (f"--table t --postgres postgres://iot:Xy@localhost:PORT?{SECRET}=1", "only sslmode"),
        (f"--webhook https://localhost:PORT/{SECRET}@host/hook", "%2F"),
    ],
)
def test_a_password_that_is_not_escaped_in_the_url_of_a_target(cluster, broker, port, target, cause):
    target = target.replace("PORT", port)
    code, out, err = cluster.run("integration", "add", "unescaped", "--broker", broker.id, "--topic", "unused", *target.split())
    assert_refused((code, out + err), cause)


def test_an_ambiguous_url_of_an_issuer_or_in_a_file(cluster, broker, port, tmp_path):
    url = f"https://localhost:{port}/{SECRET}@host/x"
    for spec in {"http": {"url": url}}, {"jwt": {"jwksUrl": url, "issuer": "i", "audience": "a"}}:
        status, error = cluster.apis[0].call("POST", f"/mainstay/v1/spaces/{broker.id}/issuers/backend", {"spec": spec})
        assert_refused((status - 200, error.get("message", "")), "%2F")
    table = f'[[broker.integration]]\nname = "hook"\nmqtt_topics = ["t"]\ntarget.webhook.url = "{url}"\n'
    (tmp_path / "plant.toml").write_text(f'folder = "{cluster.folder_id}"\n[[broker]]\nname = "ambiguous"\n{table}')
    code, out, err = cluster.run("apply", tmp_path / "plant.toml", "--dry-run")
    assert_refused((code, out + err), "%2F")


@pytest.mark.parametrize("url", ["https://127.0.0.1:PORT/a@b?c@d", "https://localhost:PORT/@me"])
def test_an_ordinary_url_may_have_an_at_sign(cluster, broker, port, url):
    url = url.replace("PORT", port)
    code, _, err = cluster.run("integration", "add", "ordinary", "--broker", broker.id, "--topic", "unused", "--webhook", url)
    assert code == 0, err
    assert cluster.run("integration", "delete", "ordinary", "--broker", broker.id)[0] == 0


def test_a_password_in_place_of_an_object_in_an_export(cluster, tmp_path):
    (tmp_path / "brokers.json").write_text(json.dumps([{"name": "plant", "labels": SECRET}]))
    code, out, err = cluster.run("import", tmp_path, "--folder-id", cluster.folder_id, "--dry-run")
    assert_refused((code, out + err), "expected an object")


@pytest.mark.parametrize(
    ("secret", "mode", "warns"), [(SECRET, 0o644, True), (SECRET, 0o640, False), ("${secret.oidc}", 0o644, False)]
)
def test_a_literal_secret_in_a_file_that_all_can_read_gets_a_warning(tmp_path, secret, mode, warns):
    (tmp_path / "node.toml").write_text(f'{OIDC}client_secret = "{secret}"')
    (tmp_path / "node.toml").chmod(mode)
    code, said = run(tmp_path, "config", "check", "node.toml")
    assert code == 0 and SECRET not in said, said
    assert ("every user can read node.toml" in said) == warns
