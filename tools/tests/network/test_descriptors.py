"""Connections never take the descriptors that storage needs."""

import contextlib
import os
import socket

from replica_group import refused
from streamdiff_tools import BINARY, Server, run, status, wait_until


def limited_server(work, limit):
    script = work / "limited"
    script.write_text(f'#!/bin/sh\nulimit -n {limit} && exec "$PROGRAM" "$@"\n')
    script.chmod(0o755)
    # Each event loop has descriptors of its own, and there is one for each core by default.
    return Server(work / "data", binary=script, environment={"PROGRAM": BINARY, "NIO_SINGLETON_GROUP_LOOP_COUNT": 2})


def test_a_limit_that_is_too_low_is_refused_with_the_one_needed(tmp_path):
    refused(limited_server(tmp_path, 128), "open files is 128", "at least 512")


def test_a_flood_of_connections_leaves_storage_its_share(tmp_path):
    with limited_server(tmp_path, 512) as server:
        most = 0
        with contextlib.ExitStack() as sockets:
            for _ in range(650):
                sockets.enter_context(socket.create_connection(("127.0.0.1", server.port), timeout=30))
                most = max(most, len(os.listdir(f"/proc/{server.pid}/fd")))
        assert most <= 512 - 2 * 64
        wait_until(lambda: status(server)["counters"]["connections_total"] > 650, 30, "the backlog to be accepted")
        run("put", "k", "v", server=server)
        assert server.stop() == 0
