#!/usr/bin/env python3
"""SIGTERM: what only waits for its client ends, and what gets on runs to its end. Who watches the server's health is told
first, an open reflection stream ends at once; an idle session, a scan that nobody reads and a request that never comes
whole end after 5 s, and not with the drain's 30. A push that goes on meanwhile ends well.

usage: drain.py [--timed]   (the part that has to end at once; otherwise the rest)
"""

import argparse
import json
import pathlib
import signal
import subprocess
import sys
import threading
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from proxy_faults import Hold
from raw_http2 import GET, SCAN, SYNC, Peer, field, hello, message
from streamdiff_tools import BINARY, Server, main, ndjson, require, run, scratch
from tcp_proxy import Proxy

import grpc

# Ends with the drain's grace are after 30 s.
SOON, LATER = 4, 15


def stopped(server):
    """Seconds that a drain takes."""
    start = time.monotonic()
    require(server.stop() == 0, "the server did not stop cleanly")
    return time.monotonic() - start


def call(channel, path, first):
    """A stream of which the client says one thing, and then nothing."""
    over = threading.Event()

    def requests():
        yield first
        over.wait()

    stream = channel.stream_stream(path)(requests())
    stream.add_callback(over.set)
    return stream, next(stream)


def end(stream):
    """What was said last, and the status."""
    said = []
    try:
        said += stream
    except grpc.RpcError:
        pass
    return said, stream.code()


def waiting(server):
    """Streams without any work."""
    with grpc.insecure_channel(server.address) as channel:
        # HealthCheckResponse: SERVING is 1, NOT_SERVING 2.
        watch, told = call(channel, "/grpc.health.v1.Health/Watch", b"")
        require(told == b"\x08\1", f"the watch was told {told}")
        reflection, _ = call(channel, "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", field(7, b""))
        took = stopped(server)
        require(took < SOON, f"streams that only wait took {took:.1f} s of a drain")
        for stream, last in ((watch, [b"\x08\2"]), (reflection, [])):
            found = end(stream)
            require(found == (last, grpc.StatusCode.UNAVAILABLE), f"a stream ended with {found}")


def stuck(server, source):
    """Clients that have begun something and do not get on."""
    run("push", source, server=server)
    with grpc.insecure_channel(server.address) as channel, Peer(server, window=1000) as reader, Peer(server) as half:
        session, _ = call(channel, SYNC, hello(1, session=bytes(range(16)), root=bytes(32)))
        scan = reader.open(SCAN, message(b""))
        while scan not in reader.bodies:
            reader.read()
        half.open(GET, message(b"abc", length=100)[:6], end=False)
        half.settle()
        took = stopped(server)
        require(SOON < took < LATER, f"clients that do not get on took {took:.1f} s of a drain")
        code = end(session)[1]
        require(code == grpc.StatusCode.UNAVAILABLE, f"the idle session ended with {code}")


def busy(server, source):
    """A push that takes longer, at its rate, than the 5 s that idle clients get."""
    hold = Hold(100_000)
    with Proxy(server.address, hold) as proxy:
        push = subprocess.Popen(
            [BINARY, "push", source, "--keyspace", "busy", "--server", proxy.address, "--rate-max", "300KB", "--codec", "none", "--json"],
            stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
        )  # fmt: skip
        hold.wait()
        server.process.send_signal(signal.SIGTERM)
        hold.resume()
        output, errors = push.communicate(timeout=60)
    require(push.returncode == 0, f"the push ended with {push.returncode}: {errors}")
    require(server.process.wait(60) == 0, "the server did not stop cleanly")
    server.start()
    run("verify", source, "--keyspace", "busy", server=server)
    require(json.loads(output)["entries_changed"] > 0, f"nothing was pushed: {output}")
    server.stop()


def law():
    parser = argparse.ArgumentParser()
    parser.add_argument("--timed", action="store_true")
    options = parser.parse_args()
    with scratch() as work:
        work = pathlib.Path(work)
        with Server(work / "data") as server:
            if options.timed:
                waiting(server)
                return "watchers are told"
            source = work / "source.ndjson"
            ndjson(source, 20_000)
            stuck(server, source)
            server.start()
            busy(server, source)
    return "who waits ends, who works goes on"


if __name__ == "__main__":
    main(law)
