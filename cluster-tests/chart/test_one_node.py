"""The Debian package and the archive, made of the binary that MAINSTAY_BIN names, and node/docs/install/single-node.md with each."""

import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys

import pytest

from server import ROOT, WAIT, Server, blocks, shell_blocks
from support.cluster import Cluster
from support.polling import until
from support.spaces import Space

BINARY = os.environ.get("MAINSTAY_BIN")
MISSING = [tool for tool in ["unshare", "nsenter", "chroot", "useradd", "dpkg", "dpkg-deb", "mosquitto_pub"] if not shutil.which(tool)]


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    """The folder with both, made by the one command that users have."""
    if not BINARY:
        pytest.skip("MAINSTAY_BIN is not set: nothing to pack")
    if "=>" in subprocess.run(["ldd", BINARY], capture_output=True, text=True).stdout:
        pytest.skip(f"{BINARY} is not static: `cluster-tests/run build` makes one that is")
    if os.geteuid() != 0 or MISSING:
        pytest.skip(f"a server of its own needs root and {', '.join(MISSING) or 'nothing else'}")
    if subprocess.run(["unshare", "--net", "--mount", "true"]).returncode:
        pytest.skip("this machine allows no network and mounts of its own")
    out = tmp_path_factory.mktemp("packages")
    command = [ROOT / "deploy" / "package", "deb", "archive", "--binary", BINARY, "--out", out]
    subprocess.run(command, check=True, env=os.environ | {"DPKG_DEB_COMPRESSOR_TYPE": "none", "GZIP": "-1"})
    return out


@pytest.fixture
def server(tmp_path):
    server = Server(tmp_path)
    yield server
    server.end()


def dpkg(server, *arguments):
    """The scripts of the package know `--root`, and leave this machine alone."""
    force = ["--force-script-chrootless", "--force-depends"]
    return server.outside("dpkg", f"--root={server.root}", *force, *map(str, arguments))


def install(server, packages, kind):
    if kind == "deb":
        (package,) = packages.glob("*.deb")
        return dpkg(server, "--install", package)
    name = archive_name(packages)
    shutil.copy(packages / f"{name}.tar.gz", server.folder)
    (commands,) = shell_blocks("1. Install")
    # The page names one version and machine.
    return server.follow([re.sub(r"mainstay-[\w.-]+-linux-\w+", name, line) for line in commands])


def archive_name(packages):
    (archive,) = packages.glob("*.tar.gz")
    return archive.name.removesuffix(".tar.gz")


def login(answer, kind):
    """What an answer with a new password puts into the commands of the page."""
    found = {name: re.search(rf"^{name}: (\S+)$", answer, re.MULTILINE)[1] for name in [f"{kind}_id", "password"]}
    return {name.upper(): value for name, value in found.items()}


def first_user(server, start):
    """Follows a block that ends with `user add`, and exchanges a message as that user on port 1883."""
    (password,) = server.follow(start).split()
    assert server.ports() == {1883, 9464}
    name = re.search(r"user add (\w+)", "\n".join(start))[1]
    exchange = [line.replace("homeassistant", name) for line in shell_blocks("2. Start and add a user")[1]]
    assert server.follow(exchange, PASSWORD=password) == "world\n"
    # The node starts a worker from its own binary, as the same user.
    program = '{topic: "loud", payload: (.payload | ascii_upcase)}'
    add = f"integration add loud --topic 'demo/#' --republish --transform '{program}'"
    server.follow([start[-1].replace(f"user add {name}", add)])
    assert server.follow([line.replace("'demo/#'", "loud") for line in exchange], PASSWORD=password) == "WORLD\n"


def prepare_tls(server):
    """Step 3, and the configuration of step 4."""
    server.follow(shell_blocks("From a CA of your own")[0])
    (config,) = blocks("4. Enable TLS and the API", "toml")
    assert config in (ROOT / "deploy/one-node.toml").read_text()
    (server.root / "etc/mainstay/mainstay.toml").write_text(config)


def exchange(server, registry, device):
    """The last two commands: one prints what the other sends."""
    *_, (subscribe,), publish = shell_blocks("5. First device")
    heard = server.folder / "heard"
    with open(heard, "w") as file:
        _, *words = server.words(subscribe, registry)
        subscriber = subprocess.Popen(server.command(*words), env=server.environment, stdout=file)
    try:
        until("the message arrives", lambda: server.follow(publish, **device) or "hello\n" in heard.read_text(), WAIT)
    finally:
        subscriber.kill()
        subscriber.wait()


def first_device(server):
    """The logins that the commands print."""
    token, exports, resources, *_ = shell_blocks("5. First device")
    server.follow(exports, TOKEN=server.follow(token).splitlines()[-1])
    server.follow(resources[:2])
    return login(server.follow(resources[2:3]), "registry"), login(server.follow(resources[3:]), "device")


def call_api(server):
    """The program of the page, with the official SDK."""
    (account,), (program,) = (blocks("Programs that use the API", language) for language in ["sh", "python"])
    server.follow(account.splitlines())
    # A proxy of this machine knows no such name.
    python = ["env", "no_grpc_proxy=mqtt.example.org", sys.executable, "-c"]
    program = program.replace("/etc/mainstay", f"{server.root}/etc/mainstay")
    assert server.outside(*server.enter(), *python, program) == "pump-1\n"


def test_a_debian_pre_release_sorts_before_its_release(packages: pathlib.Path) -> None:
    (package,) = packages.glob("*.deb")
    version = subprocess.check_output(["dpkg-deb", "--field", package, "Version"], text=True).strip()
    release, _, pre_release = subprocess.check_output([BINARY, "-V"], text=True).split()[1].partition("-")
    subprocess.run(["dpkg", "--compare-versions", version, "lt" if pre_release else "eq", release], check=True)
    assert f"mainstay_{version}_amd64.deb" in (ROOT / "node/docs/install/single-node.md").read_text()


@pytest.mark.parametrize("kind", ["deb", "archive"])
def test_the_page_leads_to_a_message_of_a_device_also_after_a_restore(packages, server, kind):
    install(server, packages, kind)
    first_user(server, shell_blocks("2. Start and add a user")[0])
    # Root's `user add` must leave nothing that the service cannot read.
    owners = {file.lstat().st_uid for file in (server.root / "var/lib/mainstay").rglob("*")}
    assert owners == {int(server.user().split(":")[0])}
    prepare_tls(server)
    server.follow(*shell_blocks("4. Enable TLS and the API"))
    assert server.ports() == {8883, 8443, 9464}
    registry, device = first_device(server)
    exchange(server, registry, device)
    if kind == "deb":
        call_api(server)
    else:
        (upgrade,) = shell_blocks("Upgrade")
        server.follow([f"cd {archive_name(packages)}", *upgrade])
    backup, restore = shell_blocks("Back up and restore")
    server.follow(backup)
    server.follow(["mainstay iot device delete --name pump-1"])
    server.follow(restore)
    exchange(server, registry, device)


def test_the_commands_of_the_readme_work_after_a_fresh_install(packages, server):
    assert "mainstay user add NAME\n" in install(server, packages, "deb")
    assert server.ports() == set()
    (_, export, serve), add, *_ = shell_blocks("Quick start", ROOT / "README.md")
    server.follow([export])
    with open(server.folder / "log", "ab") as log:
        server.node = subprocess.Popen(server.command(*serve.split()[1:]), env=server.environment, stderr=log)
    until("the next command is logged", lambda: "mainstay user add NAME --data /data" in server.log(), WAIT)
    first_user(server, add)


def test_root_cannot_run_a_node_on_the_directory_of_the_service(packages, server):
    install(server, packages, "deb")
    server.follow(["systemctl start mainstay", "systemctl stop mainstay"])
    command = server.command("serve", "--data", "/var/lib/mainstay")
    done = subprocess.run(command, env=server.environment, capture_output=True, text=True, timeout=WAIT)
    assert done.returncode == 1 and "systemctl start mainstay" in done.stderr, done.stderr


def install_0_2_0(server, packages):
    """The package with the released configuration as a conffile. Only what dpkg decides by is that of 0.2.0."""
    (package,) = packages.glob("*.deb")
    root = server.folder / "old"
    server.outside("dpkg-deb", "--raw-extract", str(package), str(root))
    (root / "etc/mainstay/mainstay.toml").write_text("# 0.2.0\n" + (ROOT / "deploy/one-node.toml").read_text())
    (root / "DEBIAN/conffiles").write_text("/etc/mainstay/mainstay.toml\n")
    control = root / "DEBIAN/control"
    control.write_text(re.sub(r"^Version: .*$", "Version: 0.2.0", control.read_text(), flags=re.MULTILINE))
    server.outside("dpkg-deb", "-Znone", "--build", str(root), "old.deb")
    dpkg(server, "--install", "old.deb")


@pytest.mark.parametrize("before", ["unedited", "edited", "removed"])
def test_an_upgrade_opens_no_new_port(packages, server, before):
    install_0_2_0(server, packages)
    server.follow(shell_blocks("From a CA of your own")[0])
    config = server.root / "etc/mainstay/mainstay.toml"
    if before == "edited":
        config.write_text(config.read_text() + "# changed\n")
    if before == "removed":
        dpkg(server, "--remove", "mainstay")
    text = config.read_text()
    # The second time, the file is an obsolete conffile.
    for _ in range(2):
        install(server, packages, "deb")
        assert config.read_text() == text
    server.systemctl("start")
    assert server.ports() == {8883, 8443, 9464}


def test_only_root_and_the_node_can_read_the_configuration(packages: pathlib.Path, server: Server) -> None:
    install(server, packages, "deb")
    status = (server.root / "etc/mainstay/mainstay.toml").stat()
    assert (status.st_mode & 0o777, status.st_uid, str(status.st_gid)) == (0o640, 0, server.user().split(":")[1])


def test_an_upgrade_does_not_recreate_a_deleted_configuration(packages, server):
    install_0_2_0(server, packages)
    config = server.root / "etc/mainstay/mainstay.toml"
    config.unlink()
    install(server, packages, "deb")
    assert not config.exists()


def test_the_image_serves_a_user_without_a_configuration(packages, server):
    prepare, _ = shell_blocks("With TLS and the API", ROOT / "node/docs/install/docker.md")
    server.follow([line for line in prepare if "mainstay.toml" not in line], folder=ROOT)
    first_user(server, *shell_blocks("Without TLS", ROOT / "node/docs/install/docker.md"))


def test_the_page_leads_to_a_message_with_docker_too(packages, server):
    prepare, run = shell_blocks("With TLS and the API", ROOT / "node/docs/install/docker.md")
    server.follow(prepare, folder=ROOT)
    server.follow(shell_blocks("From a CA of your own")[0])
    server.follow(run)
    exchange(server, *first_device(server))
    call_api(server)


def test_the_service_manager_is_told_and_a_start_waits_for_the_former_process(packages, server):
    install(server, packages, "deb")
    prepare_tls(server)
    former = server.node = server.start()
    assert "serving clients" in server.told("READY=1")
    former.send_signal(signal.SIGHUP)
    assert "MONOTONIC_USEC=" in server.told("RELOADING=1")
    server.told("READY=1")

    server.node = server.start()
    server.told(f"STATUS=waiting for process {former.pid} to release the data directory")
    former.send_signal(signal.SIGTERM)
    server.told("STOPPING=1")
    assert former.wait(60) == 0
    server.told("READY=1")

    # The system takes a moment to end a killed process, and nobody waits for that.
    server.node.kill()
    former, server.node = server.node, server.start()
    server.told("READY=1")
    former.wait(60)


def test_a_node_without_its_cluster_has_started_and_is_alive_but_not_ready(packages, server):
    install(server, packages, "deb")
    server.follow(["mainstay config certs --out /etc/mainstay/certs --names n0,n1,n2"])
    server.follow(["chown -R mainstay: /etc/mainstay/certs"])
    with open(server.root / "etc/mainstay/mainstay.toml", "a") as file:
        file.write("""
[cluster]
listen = ["127.0.0.1:7400"]
advertise = "127.0.0.1:7400"
seeds = ["n0=127.0.0.1:7400", "n1=127.0.0.1:7401", "n2=127.0.0.1:7402"]
ca_file = "/etc/mainstay/certs/peer/ca.crt"
certificate_file = "/etc/mainstay/certs/peer/tls.crt"
key_file = "/etc/mainstay/certs/peer/tls.key"
""")
    server.node = server.start()
    until("it has started", lambda: server.probe("/startupz") == 200, WAIT)
    assert (server.probe("/livez"), server.probe("/readyz")) == (200, 503)


def test_the_package_keeps_what_is_the_users_until_it_is_purged(packages, server):
    install(server, packages, "deb")
    config, data = server.root / "etc/mainstay/mainstay.toml", server.root / "var/lib/mainstay"
    data.mkdir()
    (data / "node.toml").touch()
    config.write_text(config.read_text() + "# changed\n")
    user = server.user()
    install(server, packages, "deb")
    assert config.read_text().endswith("# changed\n") and server.user() == user
    dpkg(server, "--remove", "mainstay")
    assert config.exists() and (data / "node.toml").exists() and not (server.root / "usr/bin/mainstay").exists()
    dpkg(server, "--purge", "mainstay")
    assert not config.parent.exists() and not data.exists()


def test_both_packages_have_every_unit_and_a_removal_stops_it(packages):
    (deb,), (archive,) = packages.glob("*.deb"), packages.glob("*.tar.gz")
    lists = [subprocess.check_output(command, text=True) for command in [["dpkg-deb", "-c", deb], ["tar", "-tf", archive]]]
    for unit in [*ROOT.glob("deploy/*.service"), *ROOT.glob("deploy/*.timer")]:
        assert all(f"/{unit.name}\n" in listed for listed in lists), unit.name
        assert unit.name in (ROOT / "deploy/debian/prerm").read_text().split()


@pytest.mark.parametrize("name", ["mainstay.service", "mainstay-backup-follow.service"])
def test_systemd_accepts_the_unit_and_finds_it_safe(tmp_path, name):
    if not shutil.which("systemd-analyze"):
        pytest.skip("systemd-analyze is not installed: nothing judges the units")
    unit = tmp_path / name
    # It looks whether the program is there.
    unit.write_text((ROOT / "deploy" / name).read_text().replace("/usr/local/bin/mainstay", "/bin/true"))
    result = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True)
    assert (result.returncode, result.stderr) == (0, "")
    # Of 10, where 10 is a service that may do everything.
    safety = ["systemd-analyze", "security", "--offline=true", "--threshold=20", unit]
    result = subprocess.run(safety, capture_output=True, text=True)
    if "unrecognized option" in result.stderr:
        pytest.skip("this systemd-analyze judges the safety of running services only")
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd-analyze")
def test_systemd_retries_a_failed_backup_after_a_pause(tmp_path: pathlib.Path) -> None:
    unit = tmp_path / "mainstay-backup.service"
    unit.write_text((ROOT / "deploy" / unit.name).read_text().replace("/usr/local/bin/mainstay", "/bin/true"))
    result = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True)
    assert (result.returncode, result.stderr) == (0, "")
    settings = dict(re.findall(r"^(\w+)=(.*)$", unit.read_text(), re.MULTILINE))
    assert (settings.get("Restart"), settings.get("RestartSec")) == ("on-failure", "10min")
    # Otherwise the retries would outlive the package.
    assert unit.name in (ROOT / "deploy/debian/prerm").read_text()


@pytest.mark.long
def test_cargo_installs_the_commit_and_the_crates(tmp_path):
    made = subprocess.run([ROOT / "deploy" / "package", "crates", "--out", tmp_path], check=True, capture_output=True, text=True)
    assert f"cargo install --locked --path {tmp_path}/crates/mainstay" in made.stdout
    # What both need of others is built once, and not for the checkout's own program.
    target = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "installs"
    for source in [["--git", f"file://{ROOT}", "mainstay"], ["--path", tmp_path / "crates" / "mainstay"]]:
        # Cargo never checks the files of a Git checkout for changes, so it would reuse the crates of an earlier commit.
        for package in target.glob("release/build/mainstay*"):
            shutil.rmtree(package)
        place = tmp_path / source[0].strip("-")
        command = ["cargo", "install", "--quiet", "--locked", "--root", place, "--target-dir", target, *source]
        subprocess.run(command, check=True, cwd=tmp_path)
        version = subprocess.run([place / "bin" / "mainstay", "--version"], check=True, capture_output=True, text=True)
        assert version.stdout.startswith("mainstay ")
        with Cluster(1, program=place / "bin" / "mainstay") as cluster, Space(cluster, "broker") as broker:
            subscriber = broker.client(broker.own)
            subscriber.subscribe("demo")
            broker.client(broker.own).publish("demo", b"world")
            assert [message.payload for message in subscriber.receive(1)] == [b"world"]


@pytest.mark.parametrize(
    "arguments, code, said",
    [
        ([], 2, "Usage: deploy/package"),
        (["rpm"], 2, "unknown argument 'rpm'"),
        (["deb", "--binary"], 2, "--binary needs a value"),
        (["deb", "--binary", "/nowhere"], 1, "/nowhere is not a file"),
        (["deb", "--binary", "/bin/true"], 1, "/bin/true is not mainstay"),
    ],
)
def test_package_says_what_is_wrong(arguments, code, said):
    done = subprocess.run([ROOT / "deploy" / "package", *arguments], capture_output=True, text=True)
    assert done.returncode == code and said in done.stderr, done.stderr


@pytest.fixture
def crates(tmp_path):
    """The folder of crates, and what packs them with a cargo that packs nothing."""
    cargo = tmp_path / "bin" / "cargo"
    cargo.parent.mkdir()
    cargo.write_text("#!/bin/sh\nexit 9\n")
    cargo.chmod(0o755)
    env = os.environ | {"PATH": f"{cargo.parent}:{os.environ['PATH']}", "CARGO_TARGET_DIR": str(tmp_path / "target")}
    command = [ROOT / "deploy" / "package", "crates", "--out", tmp_path]
    return tmp_path / "crates", lambda: subprocess.run(command, env=env, capture_output=True, text=True)


@pytest.mark.parametrize("manifest", [None, '[workspace]\nmembers = ["a"]\n'])
def test_package_keeps_a_folder_that_it_did_not_make(crates, manifest):
    folder, package = crates
    folder.mkdir()
    (folder / "mine.txt").write_text("mine")
    if manifest:
        (folder / "Cargo.toml").write_text(manifest)
    refused = package()
    assert refused.returncode == 1 and f"{folder} exists and was not created by deploy/package" in refused.stderr
    assert (folder / "mine.txt").read_text() == "mine"


def test_package_replaces_its_crates(crates):
    folder, package = crates
    assert package().returncode == 9
    manifest = folder / "Cargo.toml"
    for members in ["mainstay*", "*"]:  # As this script writes them, and as it did.
        manifest.write_text(manifest.read_text().replace("mainstay*", members) + 'mainstay = { path = "mainstay" }\n')
        (folder / "old").touch()
        assert package().returncode == 9 and not (folder / "old").exists()


@pytest.mark.skipif(not shutil.which("cargo"), reason="needs cargo")
def test_cargo_reads_the_workspace_of_the_crates(crates):
    folder, package = crates
    package()
    (folder / "mainstay" / "src").mkdir(parents=True)
    (folder / "mainstay" / "src" / "lib.rs").touch()
    (folder / "mainstay" / "Cargo.toml").write_text('[package]\nname = "mainstay"\nversion = "0.1.0"\n')
    read = subprocess.run(["cargo", "metadata", "--offline", "--no-deps", "--format-version=1"], cwd=folder, capture_output=True, text=True)
    assert read.returncode == 0, read.stderr
