"""One member of a group, as a process for `failover.py`. It reconnects until it is killed.

    member.py NAME LIBRARY VERSION SESSION ADDRESS USER PASSWORD FILTER

It prints `message NAME PAYLOAD` before it acknowledges a message. All members append to one file, so a killed member has
printed all that it acknowledged, and the order of the lines is that of the acknowledgements.
"""

import contextlib
import os
import sys
import time
from pathlib import Path
from typing import Any, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from support.client import Client, Closed  # noqa: E402
from support.client5 import Client5  # noqa: E402
from support.packets import Login  # noqa: E402

RECEIVE_MAXIMUM = 32
SESSION_EXPIRY = 600
RETRY_SECONDS = 0.1


class Options(NamedTuple):
    name: str
    # `own` (the client in `support`), `paho` or `mosquitto`.
    library: str
    # `5` or `3.1.1`.
    version: str
    # `clean` or `persistent`.
    session: str
    address: str
    user: str
    password: str
    topic_filter: str


def command(options: Options) -> list[str]:
    if options.library != "mosquitto":
        return [sys.executable, __file__, *options]
    host, port = options.address.rsplit(":", 1)
    words = ["mosquitto_sub", "-h", host, "-p", port, "-u", options.user, "-P", options.password, "-i", options.name]
    words += ["-q", "1", "-t", options.topic_filter, "-F", f"message {options.name} %p"]
    words += ["-c"] if options.session == "persistent" else []
    if options.version == "5":
        return [*words, "-V", "5", "-D", "connect", "receive-maximum", str(RECEIVE_MAXIMUM)]
    return [*words, "-V", "311"]


def record(options: Options, payload: bytes) -> None:
    os.write(sys.stdout.fileno(), b"message %b %b\n" % (options.name.encode(), payload))


def run_own(options: Options) -> None:
    while True:
        with contextlib.suppress(Closed, OSError):
            serve_connection(options)
        time.sleep(RETRY_SECONDS)


def serve_connection(options: Options) -> None:
    is_clean = options.session == "clean"
    client = (Client5 if options.version == "5" else Client)(options.address, Login(options.user, options.password))
    properties = {"receive_maximum": RECEIVE_MAXIMUM, "session_expiry": 0 if is_clean else SESSION_EXPIRY}
    with client.socket:
        try:
            client.connect(options.name, clean=is_clean, keep_alive=0, **properties if options.version == "5" else {})
        except AssertionError:
            # A node that is starting refuses clients.
            return
        codes = client.subscribe(options.topic_filter)
        assert codes == [1], f"{options.name}: SUBACK {codes}"
        client.seconds = SESSION_EXPIRY
        while True:
            message = client.take_message()
            record(options, message.payload)
            client.answer(message)


def run_paho(options: Options) -> None:
    # Not at the top: it doubles the start time of the other members.
    from paho.mqtt import client as paho
    from paho.mqtt.enums import CallbackAPIVersion
    from paho.mqtt.packettypes import PacketTypes
    from paho.mqtt.properties import Properties

    is_clean = options.session == "clean"
    fields: dict[str, Any] = {}
    if options.version == "5":
        client = paho.Client(CallbackAPIVersion.VERSION2, options.name, protocol=paho.MQTTv5)
        properties = Properties(PacketTypes.CONNECT)  # type: ignore[no-untyped-call]
        properties.ReceiveMaximum, properties.SessionExpiryInterval = RECEIVE_MAXIMUM, 0 if is_clean else SESSION_EXPIRY
        fields = {"clean_start": is_clean, "properties": properties}
    else:
        client = paho.Client(CallbackAPIVersion.VERSION2, options.name, is_clean)
    client.username_pw_set(options.user, options.password)
    client.reconnect_delay_set(1, 1)
    client.on_connect = lambda *_: client.subscribe(options.topic_filter, 1)  # type: ignore[assignment]
    # paho acknowledges when this returns.
    client.on_message = lambda _client, _data, message: record(options, bytes(message.payload))
    host, port = options.address.rsplit(":", 1)
    client.connect_async(host, int(port), **fields)
    client.loop_forever(retry_first_connection=True)


if __name__ == "__main__":
    arguments = Options(*sys.argv[1:])
    (run_paho if arguments.library == "paho" else run_own)(arguments)
