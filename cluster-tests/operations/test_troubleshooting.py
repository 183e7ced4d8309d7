"""The commands in the first table of the troubleshooting page, as it prints them, each under its real condition."""

import os
import re
import shlex
import signal
import socket
from pathlib import Path

from support.cluster import Cluster
from support.packets import Login
from support.polling import until
from support.spaces import PASSWORD, Space

PAGE = Path(__file__).parents[2] / "node/docs/operate/troubleshooting.md"
WAIT = 30


class Questions:
    def __init__(self, cluster):
        rows = re.findall(r"^\| (.+\?) \| `mainstay ([^`]+)` \| \w.* \|$", PAGE.read_text(), re.MULTILINE)
        self.cluster, self.commands, self.asked = cluster, dict(rows), set()

    def expect(self, question, pattern, code=0):
        """Repeats the command until its output matches."""
        self.asked.add(question)
        last = []

        def matches():
            last[:] = self.cluster.run(*shlex.split(self.commands[question]))
            return last[0] == code and re.search(pattern, last[1], re.MULTILINE)

        until(lambda: f"{question} {pattern!r} in {last}", matches, WAIT, step=0.1)


def test_one_command_answers_each_question():
    with Cluster(3, default_timing=True) as cluster, Space(cluster) as space, socket.socket() as unreachable:
        cluster.environment = os.environ | {"MAINSTAY_FOLDER_ID": cluster.folder_id}
        page, api = Questions(cluster), cluster.apis[0]
        home = Login(api.broker(cluster.folder_id, "home", password=PASSWORD)["id"], PASSWORD)
        registry = Login(api.registry(cluster.folder_id, "plant", password=PASSWORD)["id"], PASSWORD)
        pump = Login(api.device(registry.user, "pump-1", password=PASSWORD)["id"], PASSWORD)
        page.expect("Is the cluster healthy?", "^cluster: healthy$")
        page.expect("Is it safe to restart node 2?", "n2 can be restarted now")

        for command in [("route", "set", "--default"), ("user", "add", "alice", "--password", PASSWORD)]:
            code, _, err = cluster.run(*command, "--broker", "home")
            assert code == 0, err
        assert space.connect(Login("alice", "wrong")).code == 4
        page.expect("Why is the user offline?", "wrong password")
        assert space.connect(Login("alcie", PASSWORD)).code == 4
        page.expect("Who was refused?", "alcie")
        phone = space.client(Login("alice", PASSWORD), "phone")
        page.expect("Is the user online?", "phone .*alice .*CONNECTED")
        phone.disconnect(WAIT)

        client = space.client(pump, "pump", node=1, clean=False)
        assert client.subscribe("$me/device/commands") == [1]
        page.expect("Is the device online?", "^ +online: true$")
        client.disconnect(WAIT)
        page.expect("Is the device online?", "^ +online: false$")
        assert space.connect(Login(pump.user, "wrong"), node=2).code == 4
        page.expect("Why is it not online?", "is offline: a login had a wrong password")
        space.client(registry).publish(f"$devices/{pump.user}/commands", "open the valve")
        page.expect("What is in the device's queue?", r"commands .*open the valve")
        page.expect("Who reads too slowly?", r"^\| pump ")

        # Bound but not listening, so that it refuses connections and no other process gets the port.
        unreachable.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{unreachable.getsockname()[1]}/"
        cluster.iot("integration", "create", "hook", "--broker-name", "home", "--mqtt-topic", "home/#", "--webhook", url)
        assert space.client(home, "dashboard", node=2).subscribe("home/+") == [1]
        flooder = space.client(home, "flooder", node=2)
        flooder.publish("home/door", "closed", retain=True)
        page.expect("Who subscribes to a topic?", r"dashboard.*home/\+|home/\+.*dashboard")
        page.expect("What is a topic's last value?", r"\Aclosed\Z")
        page.expect("Why does the webhook get nothing?", r"RETRYING.*\nlast error: .*refused")
        for _ in range(2_000):
            flooder.publish("noise", qos=0)
        page.expect("Who floods the broker?", r"CLIENT ID.*\n.*\n\| flooder ")

        space.client(pump, "pump", node=1, clean=False)
        cluster.signal(1, signal.SIGSTOP)
        try:
            code, _, err = cluster.run("iot", "client", "list", "--device", "pump-1")
            assert code == 0 and re.search(r"warning: .*did not respond: n1\n", err), err
            page.expect("Why is it not online?", "is offline: its node went down")
            page.expect("Which node lags?", r"^n1 .* down +[1-9]\d* ")
            page.expect("Is the cluster healthy?", r"(?s)^cluster: degraded.*n1")
            page.expect("Is it safe to restart node 2?", "n2 cannot be restarted safely", code=1)
        finally:
            cluster.kill()
        assert page.asked == page.commands.keys() and len(page.asked) == 14
        assert not cluster.panics()
