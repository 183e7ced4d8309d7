"""A rename revokes the old name, also for a login whose password check is still in progress."""

import base64
import hashlib
import os

import pytest
from login_service import begin_logins

from support.client import Closed
from support.packets import CONNACK
from support.spaces import PASSWORD, Space

# The most that a node accepts, so that the check outlasts the rename.
ROUNDS = 250_000


def slow_hash():
    salt = os.urandom(12)
    output = hashlib.pbkdf2_hmac("sha512", PASSWORD.encode(), salt, ROUNDS)
    return f"$7${ROUNDS}${base64.b64encode(salt).decode()}${base64.b64encode(output).decode()}"


def test_a_login_that_was_being_checked_does_not_outlast_the_rename(cluster):
    with Space(cluster) as broker:
        broker.cli("user", "add", "old", "--password-hash", slow_hash())
        user = broker.cli("user", "get", "old")
        (client,) = begin_logins(broker, [broker.login("old")])
        cluster.apis[0].good("PATCH", f"/mainstay/v1/users/{user['id']}", {"user": {"name": "new"}})
        # It is refused or disconnected, depending on which came first.
        with pytest.raises(Closed):
            client.expect(CONNACK)
            client.next()
        broker.client(broker.login("new"))
