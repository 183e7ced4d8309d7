"""CPU per delivered message of a user with 20 rules, beside the broker's own login on the same node."""

from .bench import Bench, Result
from .load import Target, rounds
from .mqtt5 import compare
from .traffic import PASSWORD, PEERS

# Each row has the load of this row.
ROWS = {"rules-q0": "q0", "rules-q1": "q1", "rules-fanout": "fanout"}
# The worst case: the last rule decides, and the others overlap the subscriptions, so that deliveries are checked too.
RULES = [*(f"deny all plant/+/secret-{number}/#" for number in range(19)), "allow all plant/#"]
BASE, USER, LIMIT = "broker login", "user with 20 rules", 1.15


def beside_broker_login(bench: Bench, row: str) -> Result:
    title, scenario, _, _ = PEERS[ROWS[row]]
    node = bench.single
    broker = node.manifest["broker"]["id"]
    rules = [word for rule in RULES for word in ("--rule", rule)]
    node.cluster.local("user", "add", row, "--broker", broker, "--password", PASSWORD, *rules)
    address = node.options()[:-len(node.login)]
    user = [*address, "--user", f"{broker}/{row}", "--password", PASSWORD]
    line = "0" if row == "rules-fanout" else "{i}"
    topics = ["--topic", f"plant/{line}/data", "--sub-topic", f"plant/{line}/#"]
    targets = [Target(BASE, node, node.options()), Target(USER, node, user)]
    return compare(row, title, rounds(bench, [*scenario, *topics, "--secs", str(bench.secs)], targets), USER, BASE, LIMIT)
