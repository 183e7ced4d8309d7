"""Sections 3.12 and 3.13: PINGREQ and PINGRESP."""

import pytest

from support.packets import PING, PINGREQ, PINGRESP, packet


@pytest.mark.parametrize("count", [1, 2, 1_000])
def test_each_pingreq_is_answered(case, count):
    """[MQTT-3.12.4-1]"""
    client = case.client()
    client.send(PING * count)
    assert [client.next() for _ in range(count)] == [(PINGRESP, b"")] * count
    client.disconnect()


def test_a_pingreq_with_a_body_closes(case):
    """Section 3.12.3. [MQTT-4.8.0-1]"""
    client = case.client()
    client.send(packet(PINGREQ, b"\0"))
    client.expect_closed()
