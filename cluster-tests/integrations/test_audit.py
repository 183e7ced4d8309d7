"""The audit of the fault tests finds each kind of violation."""

import pytest
from audit import audit
from servers.received import Received


def run(arrivals):
    """Each word is a payload and its ID."""
    return audit({"t": [b"a", b"b", b"c"]}, [Received(word[1], "t", word[0].encode()) for word in arrivals.split()])


def test_repeats_and_unacknowledged_messages_are_allowed():
    assert run("a1 x2 b3 a1 b3 c4") == (4, 2, True, [])


@pytest.mark.parametrize(("arrivals", "problem"), [
    ("a1 c3", "1 messages are missing, such as b'b'"),
    ("a1 c3 b2 c3", "2 messages first arrived out of order, such as b'c'"),
    ("a1 b2 c3 b4", "1 messages were repeated with another ID, such as b'b'"),
    ("a1 b2 c2", "1 messages have the ID of another one"),
])
def test_a_violation_is_found(arrivals, problem):
    assert run(arrivals).problems == [problem]
