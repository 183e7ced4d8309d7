"""The last tenth of a broker's connections, sessions and groups is reserved for other logins, if it has any."""

import os

import pytest

from support import pki
from support.cluster import Cluster
from support.polling import until
from support.spaces import PASSWORD, Space, cli

CONNECTIONS, SESSIONS = 40, 20
UNAVAILABLE = 3
WAIT = 60


@pytest.fixture(scope="module")
def cluster():
    limits = {"MAINSTAY_LIMITS_SPACE_CONNECTIONS": str(CONNECTIONS), "MAINSTAY_LIMITS_SPACE_SESSIONS": str(SESSIONS)}
    with Cluster(1, environment=os.environ | limits) as cluster:
        yield cluster
        assert not cluster.panics()


def remove_own_password(space, kind):
    (password,) = space.cluster.iot(kind, "password", "list", f"--{kind}-id", space.id)
    space.cluster.iot(kind, "password", "delete", f"--{kind}-id", space.id, "--password-id", password["id"])


@pytest.fixture
def fleet(broker):
    """The only login of `broker`."""
    remove_own_password(broker, "broker")
    return broker.user("fleet")


def fill(space, login, **options):
    """Connects until a client is refused, and returns the accepted ones."""
    clients = []
    while (client := space.connect(login, keep_alive=0, **options)).code == 0:
        clients.append(client)
        assert len(clients) <= CONNECTIONS
    assert client.code == UNAVAILABLE
    return clients


def count_groups(space, login):
    client, filters = space.client5(login), [f"$share/g/{topic}" for topic in range(1100)]
    return sum(client.subscribe(*filters[first:first + 100]).count(1) for first in range(0, len(filters), 100))


def test_the_only_login_gets_all_connections(broker, fleet):
    assert len(fill(broker, fleet)) == CONNECTIONS


def test_the_only_login_gets_all_persistent_sessions(broker, fleet):
    assert len(fill(broker, fleet, clean=False)) == SESSIONS


def test_the_only_login_gets_all_groups(broker, fleet):
    assert count_groups(broker, fleet) == 1000


def test_anonymous_clients_get_everything_if_there_is_no_other_login(cluster, broker):
    remove_own_password(broker, "broker")
    broker.cli("user", "add", "--anonymous", "--role", "readonly")
    broker.cli("route", "set", "--default", "--allow-anonymous")
    try:
        assert count_groups(broker, None) == 1000
        assert 1 + len(fill(broker, None)) == CONNECTIONS
    finally:
        cli(cluster, "route", "delete", "--default")


def test_logins_that_cannot_connect_reserve_nothing(broker, fleet):
    broker.user("former")
    broker.cli("user", "disable", "former")
    broker.cli("user", "add", "--anonymous", "--role", "readonly")
    assert len(fill(broker, fleet)) == CONNECTIONS


@pytest.mark.parametrize("other", ["user", "own", "anonymous", "issuer"])
def test_another_login_keeps_the_last_tenth(cluster, broker, fleet, other, tmp_path):
    match other:
        case "user":
            broker.user("second")
        case "own":
            cluster.iot("broker", "password", "add", "--broker-id", broker.id, "--password", PASSWORD)
        case "anonymous":
            broker.cli("user", "add", "--anonymous", "--role", "readonly")
            broker.cli("route", "set", "--listener", "ws", "--allow-anonymous")
        case "issuer":
            broker.cli("issuer", "set", "factory", "--ca-cert", pki.root(tmp_path).file(), "--create")
    try:
        assert len(fill(broker, fleet)) == CONNECTIONS * 9 // 10
    finally:
        if other == "anonymous":
            cli(cluster, "route", "delete", "--listener", "ws")


def test_another_login_keeps_the_last_tenth_of_the_sessions(broker, fleet):
    second = broker.user("second")
    assert len(fill(broker, fleet, clean=False)) == SESSIONS * 9 // 10
    broker.client(second, clean=False)


def test_a_device_keeps_the_last_tenth_of_a_registry(cluster):
    with Space(cluster, "registry") as registry:
        remove_own_password(registry, "registry")
        device = registry.device()
        assert len(fill(registry, registry.user("fleet"))) == CONNECTIONS * 9 // 10
        registry.client(device)


def test_a_user_that_is_added_later_gets_the_next_free_connection(broker, fleet):
    clients = fill(broker, fleet)
    assert len(clients) == CONNECTIONS
    second = broker.user("second")
    assert broker.connect(second).code == UNAVAILABLE
    for client in clients:
        client.ping()
    for client in clients[:2]:
        client.disconnect(10)
    until("the connections are released", lambda: len(broker.cli("client", "list")) == CONNECTIONS - 2, WAIT)
    assert broker.connect(fleet).code == UNAVAILABLE
    until("the new user connects", lambda: broker.connect(second).code == 0, WAIT)
