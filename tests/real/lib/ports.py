"""Ports for servers that cannot choose one themselves."""

import random
import socket

# The kernel gives ports from 32768 on to connections and to listeners on port 0, which could take one before its server starts.
CANDIDATES = random.SystemRandom().sample(range(12000, 32768), 5000)


def unused_port() -> int:
    """Returns a port that is free on loopback, and never the same one twice."""
    while True:
        port = CANDIDATES.pop()
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        return port
