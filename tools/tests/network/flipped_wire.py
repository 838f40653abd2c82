"""A proxy flips one bit of what a pushing client sends: the session ends (DATA_LOSS, or the connection breaks where
HTTP/2's own bytes were hit), the client tries again and finishes, and the server holds exactly the source.

usage: flipped_wire.py [--flips N] [--seed S]
"""

import argparse
import pathlib
import random
import sys

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from streamdiff_tools import Server, keyspace, main, ndjson, require, require_data, run_json, scratch, status
from tcp_proxy import Fault, Proxy


class Flip(Fault):
    """Flips one bit, at byte `offset` of the first connection that carries so many to the server."""

    def __init__(self, offset, bit):
        self.offset, self.bit = offset, bit
        self.flipped = False

    def filter(self, stream, data):
        position = self.offset - stream.offset
        if stream.is_reply or self.flipped or not 0 <= position < len(data):
            return data
        self.flipped = True
        return data[:position] + bytes([data[position] ^ 1 << self.bit]) + data[position + 1 :]


def failed_calls(server):
    """Calls that did not end with OK. The one that asks is counted when it is over."""
    counters = status(server)["counters"]
    return counters["requests"] - counters["requests_ok"]


def law():
    parser = argparse.ArgumentParser()
    parser.add_argument("--flips", type=int, default=12)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    moments = random.Random(options.seed)
    retried = 0
    with scratch() as work:
        work = pathlib.Path(work)
        source = work / "source.ndjson"
        ndjson(source, 20_000, options.seed)
        # As many bytes each time, whatever the link is like.
        push = ("push", source, "--codec", "none", "--keyspace")
        with Server(work / "data") as server:
            pid = server.pid
            whole = run_json(*push, "whole", server=server)
            for flip in range(options.flips):
                offset = moments.randrange(400, int(whole["bytes_sent"] * 0.95))
                fault = Flip(offset, moments.randrange(8))
                proxy = Proxy(server.address, fault)
                name = f"flip-{flip}"
                failed = failed_calls(server)
                report = run_json(*push, name, server=proxy)
                require(fault.flipped, "the proxy flipped nothing")
                require_data(report["root"] == whole["root"], f"flip at {offset}: pushed root {report['root']}")
                require_data(keyspace(server, name)["root"] == whole["root"], f"flip at {offset}: the server's root differs")
                retried += proxy.connections > 1 or failed_calls(server) > failed
                proxy.close()
            require_data(server.process.poll() is None and server.pid == pid, "the server did not live through it")
            server.stop()
    require(retried > 0, "no flip made the client try again")
    return f"{options.flips} flips, {retried} of them made the client try again"


if __name__ == "__main__":
    main(law)
