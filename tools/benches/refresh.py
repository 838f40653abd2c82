"""tools/bench refresh: how long puts take while the Merkle trees of a million changed entries are brought up to date.

usage: refresh.py [--entries N] [--rounds N]

A server that was killed before its state reached the disk applies its log again, so all entries count as changed. Puts
follow one another on one connection: first alone, then while `status` asks for all roots. Fails when the 99th percentile
rises over LIMIT times, or when too few puts came during a refresh to tell.
"""

import argparse
import importlib
import json
import pathlib
import statistics
import subprocess
import sys
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from streamdiff_tools import BINARY, Server, main, require, run, scratch
from sync_client import generate_stubs

import grpc

LIMIT = 1.5
FEWEST = 500


class Writer:
    def __init__(self, address, work):
        generate_stubs(str(work))
        self.messages = importlib.import_module("streamdiff.v1.keyvalue_pb2")
        self.stub = importlib.import_module("streamdiff.v1.keyvalue_pb2_grpc").KeyValueStub(grpc.insecure_channel(address))
        self.number = 0

    def put(self, goes_on):
        """Milliseconds of each put, as long as `goes_on(seconds since the start)`."""
        taken, started = [], time.perf_counter()
        last = started
        while goes_on(last - started):
            self.number += 1
            self.stub.Put(self.messages.PutRequest(keyspace="other", key=b"%d" % (self.number % 1000), value=b"v" * 100))
            now = time.perf_counter()
            taken.append((now - last) * 1000)
            last = now
        return taken


def percentile(values, share):
    return sorted(values)[int(len(values) * share)]


def law():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--entries", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    ratios, lines = [], []
    with scratch() as work:
        work = pathlib.Path(work)
        source = work / "entries.ndjson"
        with open(source, "w") as file:
            for number in range(options.entries):
                file.write(json.dumps({"key": f"{number * 7919 % options.entries:07d}", "value": str(number)}) + "\n")
        server = Server(work / "data")
        with server:
            run("push", source, server=server)
            server.kill()
            for _ in range(options.rounds):
                server.start()
                run("put", "first", "", "--keyspace", "other", server=server)  # waits until the log is applied again
                writer = Writer(server.address, work)
                writer.put(lambda seconds: seconds < 1)
                usual = writer.put(lambda seconds: seconds < 4)
                started = time.perf_counter()
                asking = subprocess.Popen([BINARY, "status", "--server", server.address], stdout=subprocess.DEVNULL)
                beside = writer.put(lambda _: asking.poll() is None)
                seconds = time.perf_counter() - started
                require(asking.returncode == 0, "status failed")
                require(len(beside) >= FEWEST, f"{len(beside)} puts in a refresh of {seconds:.2f} s tell nothing")
                ratios.append(percentile(beside, 0.99) / percentile(usual, 0.99))
                lines.append(
                    f"refresh {seconds:.2f} s: p50 {percentile(usual, 0.5):.2f} and {percentile(beside, 0.5):.2f} ms, "
                    f"p99 {percentile(usual, 0.99):.2f} and {percentile(beside, 0.99):.2f} ms, "
                    f"longest {max(usual):.1f} and {max(beside):.1f} ms")
                server.kill()
    for line in lines:
        print(line)
    ratio = statistics.median(ratios)
    require(ratio <= LIMIT, f"p99 of puts rises {ratio:.2f} times while trees are refreshed; at most {LIMIT}")
    return f"p99 of puts beside a refresh of {options.entries} entries: {ratio:.2f} times the usual"


if __name__ == "__main__":
    main(law)
