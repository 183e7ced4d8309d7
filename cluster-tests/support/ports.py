"""TCP ports that stay reserved until this process exits, so that a node can restart on them while other suites run.

The protocol is shared with harness/ports.rs. Ports are reserved in blocks of ten. The owner of a block holds an abstract
Unix socket named after its first port; the kernel releases the name when the process exits.
"""

import errno
import random
import socket
import threading

BLOCK = 10
# Below the ephemeral range of Linux, so that no outgoing connection takes a port while its server is down.
BLOCKS = range(12_000, 32_000, BLOCK)
# The addresses of the nodes in released/data are part of that data.
RELEASED = range(21_600, 22_300)

_lock = threading.RLock()
_reservations: list[socket.socket] = []
_spare: list[int] = []


def free_base(nodes: int) -> int:
    """Reserves consecutive blocks and returns the first port: node I of `mainstay dev` listens from base + 10 * I."""
    start = random.randrange(len(BLOCKS))
    for base in list(BLOCKS[start:]) + list(BLOCKS[:start]):
        blocks = range(base, base + nodes * BLOCK, BLOCK)
        if all(block in BLOCKS and block not in RELEASED for block in blocks) and _reserve(blocks):
            return base
    raise RuntimeError(f"no {nodes * BLOCK} consecutive free ports from {BLOCKS.start} to {BLOCKS.stop - 1}")


def free_port() -> int:
    """Reserves one port."""
    with _lock:
        if not _spare:
            base = free_base(1)
            _spare.extend(range(base, base + BLOCK))
        return _spare.pop(0)


def is_free(port: int) -> bool:
    """Whether a server could listen on this port at any address."""
    for family in socket.AF_INET, socket.AF_INET6:
        try:
            with socket.socket(family) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind(("", port))
        except OSError as error:
            # Any other IPv6 error means that the machine has no IPv6.
            if family == socket.AF_INET or error.errno == errno.EADDRINUSE:
                return False
    return True


def _reserve(blocks: range) -> bool:
    """Reserves all of the blocks or none."""
    names: list[socket.socket] = []
    try:
        for block in blocks:
            names.append(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
            names[-1].bind(f"\0mainstay-test-ports/{block}")
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise
    else:
        if all(map(is_free, range(blocks.start, blocks.stop))):
            _reservations.extend(names)
            return True
    for name in names:
        name.close()
    return False
