"""The side of the line protocol that a client in Python has: reads commands, answers each, tells of messages.

`adapters.py` has the protocol. A `with_*.py` gives `serve` a class for one session: `open`, `publish` and `close`,
plain or async, and `tell`, which it calls for every message that arrives. It calls its attribute
`disconnected` with the reason code of a server's DISCONNECT.
"""

import asyncio
import functools
import inspect
import json
import sys
import threading

# A library that waits longer than the test does would answer a command that was given up.
ANSWER_SECONDS = 30

writing = threading.Lock()


def serve(session):
    """Carries out commands until standard input ends."""
    asyncio.run(_serve(session))


async def _serve(session):
    sessions = {}
    while line := await asyncio.to_thread(sys.stdin.readline):
        command = json.loads(line)
        name, do = command.pop("session"), command.pop("do")
        if do == "open":
            sessions[name] = session(functools.partial(_tell, name))
            sessions[name].disconnected = lambda code, name=name: _write({"session": name, "disconnect": code})
        try:
            answer = getattr(sessions[name], do)(**_with_bytes(command))
            if inspect.isawaitable(answer):
                answer = await asyncio.wait_for(answer, ANSWER_SECONDS)
        except Exception as error:
            _write({"error": f"{type(error).__name__}: {error}"})
        else:
            _write({"answer": answer})


def _with_bytes(command):
    """Payloads travel in hex."""
    for holder in command, command.get("will") or {}:
        if "payload" in holder:
            holder["payload"] = bytes.fromhex(holder["payload"])
    return command


def _tell(session, topic, payload, qos, retain, **properties):
    message = {"topic": topic, "payload": payload.hex(), "qos": qos, "retain": bool(retain), "properties": properties}
    _write({"session": session, "message": message})


def _write(line):
    with writing:
        print(json.dumps(line), flush=True)
