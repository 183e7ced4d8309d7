"""`prune = true` disables the devices that a file has listed and no longer lists."""

from test_apply import apply, attempt, ids
from test_apply_watch import wait_for_login
from test_seed import code
from watching import restart_watching, restore, write

from support.client import Mqtt
from support.cluster import Cluster
from support.spaces import unique

PASSWORD = "Device-pass-0001"
ACCEPTED, DISABLED = 0, 5


def registry(name: str, *devices: str, prune: bool = True) -> str:
    tables = (f'[[registry.device]]\nname = "{one}"\nlogin_name = "{one}"\npassword = "{PASSWORD}"\n' for one in devices)
    return f'[[registry]]\nname = "{name}"\nprune = {str(prune).lower()}\n{"".join(tables)}'


def set_disabled(cluster: Cluster, device: str, *, disabled: bool) -> None:
    cluster.apis[0].good("PATCH", f"/mainstay/v1/devices/{device}/login", {"updateMask": "disabled", "disabled": disabled})


def test_a_device_that_leaves_the_file_is_disabled_until_it_returns(cluster: Cluster) -> None:
    name = unique("fleet")
    made = ids(cluster, registry(name, "kept", "gone"))
    device = {"registryId": made[name], "name": "by-hand", "password": PASSWORD}
    by_hand = cluster.apis[0].good("POST", "/iot-devices/v1/devices", device)["id"]
    client = Mqtt(cluster.nodes[0], "client", made["gone"], PASSWORD)
    assert apply(cluster, registry(name, "kept", prune=False)) == []
    assert apply(cluster, registry(name, "kept"), "--dry-run") == [f"updated device {name}/gone", "  changes disabled"]
    client.ping()

    status, out, error = attempt(cluster, registry(name, "kept"))
    assert (status, out.splitlines()[:-1], error) == (0, [f"updated device {name}/gone"], "")
    assert client.wait_closed() is not None
    assert [code(cluster, one, PASSWORD) for one in (made["kept"], made["gone"], by_hand)] == [ACCEPTED, DISABLED, ACCEPTED]
    assert apply(cluster, registry(name, "kept")) == []
    assert apply(cluster, registry(name, "kept", "gone")) == [f"updated device {name}/gone"]
    assert code(cluster, made["gone"], PASSWORD) == ACCEPTED

    # A table that matches an existing device changes nothing, and yet makes it the file's.
    assert apply(cluster, registry(name, "kept", "gone") + '[[registry.device]]\nname = "by-hand"') == []
    assert apply(cluster, registry(name, "kept", "gone")) == [f"updated device {name}/by-hand"]


def test_a_file_leaves_what_an_operator_has_disabled_or_enabled(cluster: Cluster) -> None:
    name, devices = unique("fleet"), ("disabled-before", "disabled-after", "enabled")
    made = ids(cluster, registry(name, *devices))
    set_disabled(cluster, made["disabled-before"], disabled=True)
    assert len(apply(cluster, registry(name))) == 2
    set_disabled(cluster, made["disabled-after"], disabled=True)
    set_disabled(cluster, made["enabled"], disabled=False)
    assert apply(cluster, registry(name)) == apply(cluster, registry(name, *devices)) == []
    assert [code(cluster, made[one], PASSWORD) for one in devices] == [DISABLED, DISABLED, ACCEPTED]


def test_a_watched_file_prunes_devices_and_a_backup_keeps_which() -> None:
    def text(*devices: str) -> str:
        return registry("fleet", *devices) + "[[registry.route]]\n"

    with Cluster(1, default_timing=True) as cluster:
        write(cluster, [0], "apply.toml", text("first", "second"))
        restart_watching(cluster)
        wait_for_login(cluster, 0, "first", PASSWORD)
        write(cluster, [0], "apply.toml", text("second"))
        wait_for_login(cluster, 0, "first", PASSWORD, DISABLED)
        cluster.local("backup", "create", cluster.folder / "backup")
        restore(cluster, cluster.folder / "backup")
        assert apply(cluster, text("first")) == ["updated device fleet/first", "updated device fleet/second"]
        assert [code(cluster, login, PASSWORD) for login in ("first", "second")] == [ACCEPTED, DISABLED]
        assert "stays in effect" not in cluster.output() and not cluster.panics()
