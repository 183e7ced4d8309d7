"""The manual's walkthrough of a site, as it is written."""

import contextlib
import os
import re
import shlex
import subprocess
import time

from integration import WAIT
from recipes import Page
from servers.postgres import USER, Postgres
from servers.unreliable_link import UnreliableLink
from support.cluster import Cluster
from support.polling import until

TEXT = "".join(Page("sites.md").sections.values())
BLOCKS = re.findall(r"^```console\n(.*?)^```", TEXT, re.DOTALL | re.MULTILINE)
# A prompt, a command with its indented lines, and its output.
COMMAND = re.compile(r"^(center\$|plant\$|telemetry=>) (.*\n(?:  .*\n)*)((?:(?!center\$|plant\$).*\n)*)", re.MULTILINE)
# A node's name, a broker's name (`dev` has several), the start of an error, a time of day, and the rule below a table's head.
VARYING = re.compile(r"on node \S+|of the broker .*?(?= is offline)|\(since .*?\)|\b\d\d:\d\d\b|^[-+]+$")
EXPIRY_SECONDS = 1


def lines(text):
    found = (" ".join(VARYING.sub("", line).split()) for line in text.splitlines())
    return [line for line in found if line]


class Terminals:
    """Runs the page's commands, with the test's addresses in place of the example's."""

    def __init__(self, center, plant, link, postgres):
        self.clusters, self.postgres = {"center$": center, "plant$": plant}, postgres
        self.replacements = {
            "mqtts://center.example.org:8883": link.url,
            "center.example.org:8883": link.url.removeprefix("mqtt://"),
            "db.example.org": f"127.0.0.1:{postgres.port}",
            "--message-expiry 60": f"--message-expiry {EXPIRY_SECONDS}",
            "\\\n": " ",
        }

    def follow(self, block):
        for old, new in self.replacements.items():
            block = block.replace(old, new)
        for prompt, command, shown in COMMAND.findall(block):
            self.expect(prompt, command, lines(shown))

    def expect(self, prompt, command, shown):
        """Only commands that change nothing show output, so they can be repeated until they print it."""
        def prints():
            printed[:] = lines(self.query(command) if prompt == "telemetry=>" else self.run(self.clusters[prompt], command))
            return printed == shown if prompt == "telemetry=>" else all(line in printed for line in shown)

        printed = []
        until(lambda: f"{command} prints {shown}, and not {printed}", prints, WAIT, 0.1)

    def run(self, cluster, command):
        _, *words = shlex.split(command)
        if words[0] in ("pub", "sub"):
            host, port = cluster.nodes[0]["mqtt"].rsplit(":", 1)
            words += ["-h", host, "-p", port]
        environment = os.environ | {"MAINSTAY_DATA": str(cluster.data)}
        done = subprocess.run([cluster.program, *words], capture_output=True, text=True, env=environment, timeout=WAIT)
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout

    def query(self, statement):
        rows = self.postgres.sql(f"\\pset tuples_only off\n\\pset footer off\n{statement}")
        return "\n".join(" | ".join(row) for row in rows)


def test_the_history_is_true_after_an_outage():
    prepare, connect, nameplate, unconfirmed, delayed, outage, recovery, history, repeat = BLOCKS
    with contextlib.ExitStack() as stack:
        postgres = stack.enter_context(contextlib.closing(Postgres()))
        postgres.start()
        (password,) = re.findall(r"--postgres \S+ --password (\S+)", prepare)
        postgres.sql(f"ALTER USER {USER} PASSWORD '{password}'")
        center, plant = (stack.enter_context(Cluster(1)) for _ in range(2))
        link = stack.enter_context(contextlib.closing(UnreliableLink([center.nodes[0]["mqtt"]])))
        terminals = Terminals(center, plant, link, postgres)
        for block in prepare, connect, nameplate:
            terminals.follow(block)

        link.drop_responses()
        terminals.follow(unconfirmed)
        until("the acknowledgement is lost", lambda: link.dropped_pubacks, WAIT)
        link.cut()
        terminals.follow(delayed)
        published = time.time()
        terminals.follow(outage)
        # The interval is rounded to whole seconds.
        until("the call has expired", lambda: time.time() > published + EXPIRY_SECONDS + 1, WAIT, 0.1)

        link.restore()
        for block in recovery, history, repeat:
            terminals.follow(block)
        ((latest,),) = postgres.sql("SELECT extract(epoch FROM max(created_at)) FROM messages")
        assert float(latest) <= published
