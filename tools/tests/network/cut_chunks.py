#!/usr/bin/env python3
"""Every connection is cut before a chunk of the usual size gets through: chunks become smaller until some do, so that a
push and a pull end well, and what was decided says why.

usage: cut_chunks.py [--entries N] [--bytes N] [--seed S]
"""

import argparse
import base64
import json
import pathlib
import random
import sys

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from proxy_faults import RandomCuts
from streamdiff_tools import Server, keyspace, main, require, require_data, run_json, scratch
from tcp_proxy import Proxy


def chunk_limits(trace):
    """What a chunk might be at most, as it changed."""
    limits = []
    for line in map(json.loads, trace.read_text().splitlines()):
        if line["kind"] == "settings" and limits[-1:] != [line["chunk-max"]]:
            limits.append(line["chunk-max"])
    return limits


def law():
    parser = argparse.ArgumentParser()
    parser.add_argument("--entries", type=int, default=150)
    parser.add_argument("--bytes", type=int, default=12_000, help="after which each connection is cut, either way")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    values = random.Random(options.seed)
    with scratch() as work:
        work = pathlib.Path(work)
        source, copy, trace = work / "source.ndjson", work / "copy.ndjson", work / "trace.ndjson"
        with open(source, "w") as out:
            for number in range(options.entries):
                value = base64.b64encode(values.randbytes(600)).decode()
                out.write(json.dumps({"key": f"user/{number:06d}", "value": value}) + "\n")
        with Server(work / "data", "--trace", str(work / "traces")) as server:
            fault = RandomCuts(options.seed, sys.maxsize, options.bytes, options.bytes, options.bytes)
            proxy = Proxy(server.address, fault)
            pushed = run_json("push", source, "--trace", trace, server=proxy)
            cuts = fault.count
            require_data(keyspace(server)["root"] == pushed["root"], "the server has another root")
            limits = chunk_limits(trace)
            require(limits[0] == "1MiB" and "8KiB" in limits, f"chunks of a push were at most {limits}")
            pulled = run_json("pull", copy, server=proxy)
            require_data(pulled["root"] == pushed["root"], "what was pulled has another root")
            require_data(copy.read_text().count("\n") == options.entries, "what was pulled is not whole")
            # Two chunks of 4 KiB get through a connection, and count although it ends at once.
            needed = 2 * copy.stat().st_size // options.bytes
            require(fault.count - cuts <= needed, f"a pull needed {fault.count - cuts} connections, not {needed}")
            proxy.close()
            require(server.stop() == 0, "the server did not stop cleanly")
        wishes = {limit for path in (work / "traces").iterdir() for limit in chunk_limits(path)}
        # The receiver's limit follows its hello, so a cut can come first. The server then sees only the next, halved one.
        fitting = {"8KiB", "4KiB", "2KiB", "1KiB"}
        require(fitting & wishes, f"chunks of a pull were at most {wishes}")
        run_json("check", "--trace", trace)
        for path in (work / "traces").iterdir():
            if '"decision"' in path.read_text():
                run_json("check", "--trace", path)
    return f"{cuts} cuts of a push and {fault.count - cuts} of a pull after {options.bytes} bytes each; chunks {list(dict.fromkeys(limits))}"


if __name__ == "__main__":
    main(law)
