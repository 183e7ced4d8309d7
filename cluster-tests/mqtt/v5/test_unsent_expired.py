"""An expired message is resent only if a connection is known to have sent it. [MQTT-3.3.2-5]"""

import itertools
import signal

import pytest

from case import WAIT
from case5 import PERSISTENT, Case5
from differential.targets import mosquitto
from support import packets
from support.client5 import Client5
from support.packets import PUBCOMP, PUBLISH, PUBREL

pytestmark = pytest.mark.slow

COMMANDS, EXPIRY = 20, 4


class MosquittoCase(Case5):
    def __init__(self, address):
        self.address, self.number, self.names, self.clients = address, 0, itertools.count(1), []

    def dial(self, *_):
        self.clients.append(Client5(self.address, seconds=WAIT))
        return self.clients[-1]


def stall_device(case, qos):
    """A device takes the first command, and then loses its link unnoticed. Returns its client ID and that command."""
    name, publisher = case.id(), case.client(far=True)
    device = case.subscriber(case.topic(), client_id=name, qos=2, receive_maximum=1, **PERSISTENT)
    publisher.publish(case.topic(), b"0", qos, message_expiry=EXPIRY)
    first = device.take_message()
    for number in range(1, COMMANDS):
        publisher.publish(case.topic(), b"%d" % number, qos, message_expiry=EXPIRY)
    return name, first


def received_after_return(case, name, releases=0, **fields):
    """The old messages and the packet IDs of the PUBRELs, until a new message and so many PUBRELs have arrived."""
    device, messages, released, has_new = case.resume(name, **fields), [], [], False
    case.client(far=True).publish(case.topic(), b"new")
    while not has_new or not messages and len(released) < releases:
        first, body = device.next()
        if first == PUBREL:
            released.append(int.from_bytes(body[:2], "big"))
            device.send(packets.answer(PUBCOMP, released[-1]))
            continue
        assert first & 0xF0 == PUBLISH
        message = device.read_message(first, body)
        if message.payload == b"new":
            has_new = True
        else:
            messages.append(message)
        device.send(packets.answer(packets.PUBACK if message.qos == 1 else packets.PUBREC, message.packet_id))
    return messages, released


@pytest.mark.parametrize("qos", [1, 2])
def test_after_a_takeover_only_the_sent_command_is_repeated(case, qos):
    name, first = stall_device(case, qos)
    case.outlast(EXPIRY)
    messages, released = received_after_return(case, name, receive_maximum=1)
    assert messages == [first._replace(dup=True, properties={"message_expiry": 0})]
    assert released == ([first.packet_id] if qos == 2 else [])


def test_after_a_takeover_mosquitto_sends_no_unsent_command_either():
    with mosquitto() as target:
        case = MosquittoCase("{}:{}".format(*target.address(0)))
        try:
            name, first = stall_device(case, 1)
            case.outlast(EXPIRY)
            messages, _ = received_after_return(case, name, receive_maximum=1)
            assert {message.payload for message in messages} <= {first.payload}
        finally:
            case.close()


def assert_no_command_after(case, fail):
    (at_least_once, _), (exactly_once, first) = stall_device(case, 1), stall_device(case, 2)
    fail()
    case.near = case.far
    case.outlast(EXPIRY)
    assert received_after_return(case, at_least_once)[0] == []
    messages, released = received_after_return(case, exactly_once, releases=1)
    assert messages == []
    assert first.packet_id in released, "the device would take a later message with this packet ID for a repetition"


@pytest.mark.own_cluster("one")
def test_after_a_restart_no_expired_command_is_delivered(case):
    assert_no_command_after(case, case.cluster.kill_and_start)


@pytest.mark.long
@pytest.mark.own_cluster("n1")
def test_after_the_failure_of_a_node_no_expired_command_is_delivered(case):
    assert_no_command_after(case, lambda: case.cluster.end_node(case.near, signal.SIGKILL))
