"""tools/bench sync: first and second push beside rsync's, in one run, with medians of pairs.

Both programs read every byte of the source (rsync is given --checksum: without it, it would compare sizes
and times only), both have their data on the same disk, both compress, the order alternates. Ours
acknowledges after fdatasync, which one more push under strace shows; rsync does not sync.
"""

import argparse
import pathlib
import resource
import shutil
import statistics
import sys
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from rsync import Rsync
from streamdiff_tools import Server, main, processor_seconds, require, run_json, scratch, trees


THEIRS = ("-az", "--delete", "--checksum")


class Push:
    """What one push took and did: seconds of the whole program, processor seconds of both ends, and bytes sent."""

    def __init__(self, server_seconds, push):
        """- Parameters:
        - server_seconds: returns the processor time that the server has used.
        - push: runs the program, and returns its time and the bytes that it sent.
        """
        before = self.client_seconds(), server_seconds()
        self.seconds, self.sent = push()
        self.client, self.server = self.client_seconds() - before[0], server_seconds() - before[1]

    @staticmethod
    def client_seconds():
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        return usage.ru_utime + usage.ru_stime


def ours(data, old, new):
    """A fresh server: first push, second push."""
    with Server(data) as server:

        def push(tree):
            started = time.monotonic()
            report = run_json("push", tree, server=server)
            return time.monotonic() - started, report["bytes_sent"]

        pushes = [Push(lambda: processor_seconds(server.pid), lambda: push(tree)) for tree in (old, new)]
        server.stop()
    shutil.rmtree(data)
    return pushes


def theirs(rsync, old, new):
    rsync.clear()
    return [Push(rsync.processor_seconds, lambda: rsync.push(tree, *THEIRS)) for tree in (old, new)]


def synced(work, tree):
    """How many fdatasync calls a push of `tree` made in the server, from strace."""
    trace = work / "strace.txt"
    with Server(work / "traced", prefix=["strace", "-f", "-qq", "-e", "trace=fdatasync,fsync", "-o", str(trace)]) as server:
        run_json("push", tree, server=server)
        calls = trace.read_text().count("fdatasync(")
        server.stop()
    return calls


def bench():
    parser = argparse.ArgumentParser(prog="tools/bench sync")
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--directory", help="where both data directories go (default: a temporary one)")
    options = parser.parse_args()
    old, new, name = trees()
    with scratch() as work:
        work = pathlib.Path(options.directory or work)
        rsync = Rsync(work)
        pairs = []
        try:
            for number in range(options.runs + 1):  # the first is a warm-up
                run = {
                    "ours": lambda: ours(work / f"ours-{number}", old, new),
                    "rsync": lambda: theirs(rsync, old, new),
                }
                got = {name: run[name]() for name in sorted(run, reverse=number % 2 == 0)}
                if number:
                    pairs.append(got)
        finally:
            rsync.stop()
        calls = synced(work, new)
    require(calls > 0, "the push was acknowledged without fdatasync")
    print(f"data: {name}; runs: {options.runs}; fdatasync calls in one push: {calls}")
    print(f"{'push':8} {'program':8} {'s':>7} {'ratio':>6} {'wanted':>7} {'client CPU s':>13} {'server CPU s':>13} {'bytes sent':>12}")
    missed = []
    for position, (row, wanted) in enumerate((("first", 1.0), ("changed", 0.8))):
        ratio = statistics.median(pair["ours"][position].seconds / pair["rsync"][position].seconds for pair in pairs)
        for program, compared in (("ours", f"{ratio:6.2f} {wanted:7.1f}"), ("rsync", " " * 14)):
            runs = [pair[program][position] for pair in pairs]
            seconds, client, server, sent = (
                statistics.median(getattr(run, figure) for run in runs) for figure in ("seconds", "client", "server", "sent"))
            print(f"{row:8} {program:8} {seconds:7.3f} {compared} {client:13.2f} {server:13.2f} {sent:12.0f}")
        if ratio > wanted:
            missed.append(f"{row} push {ratio:.2f} of rsync's time, wanted {wanted}")
    require(not missed, "; ".join(missed))


if __name__ == "__main__":
    main(bench)
