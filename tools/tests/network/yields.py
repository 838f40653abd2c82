#!/usr/bin/env python3
"""A server's sending makes way for commits: while others' writes take longer than they did, a real pull is slowed, which
`status` counts; when they do no longer, it goes on to its end.

The disk's syncs are made slow by a shim: that the pull is their cause does not matter to who waits for a commit.

usage: yields.py [--bytes N] [--rate N]
"""

import argparse
import os
import pathlib
import subprocess
import sys

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from broken_disk_shim import shim
from group_client import GroupClient
from load import Load
from streamdiff_grpc import stubs
from streamdiff_tools import BINARY, Server, main, observe, require, require_data, run, scratch, status, wait_until

arguments = argparse.ArgumentParser()
arguments.add_argument("--bytes", type=int, default=40_000_000, help="pulled (default: %(default)s)")
arguments.add_argument("--rate", type=int, default=4_000_000, help="bytes per second (default: %(default)s)")
options = arguments.parse_args()


def counters(server):
    return observe(server)["counters"]


def law():
    with scratch() as work:
        work = pathlib.Path(work)
        (work / "source").mkdir()
        (work / "source/noise").write_bytes(os.urandom(options.bytes))
        slow = work / "slow"
        disk = {
            "LD_PRELOAD": shim(work), "BREAK_CALL": "fdatasync", "BREAK_PATH": "/wal/log-", "BREAK_DELAY": 60,
            "BREAK_WHILE": slow,
        }  # fmt: skip
        with Server(work / "data", "--snapshot-profile", "off", "--rate-max", str(options.rate), environment=disk) as server:
            run("tune", "rate-max=none", server=server)
            run("push", work / "source", "--keyspace", "noise", server=server)
            run("tune", "--reset", "all", server=server)
            client = GroupClient([server], stubs(work))
            pull = subprocess.Popen([BINARY, "pull", work / "pulled", "--keyspace", "noise", "--server", server.address], stdout=subprocess.DEVNULL)
            try:
                with Load(lambda: client.put(b"key", b"value", timeout=60), pause=0.02) as writer:
                    # What writes take when the disk is what it is.
                    wait_until(lambda: counters(server)["send_rate"] > 0, 30, "a pull")
                    writer.advance(15)
                    slow.touch()

                    def is_slowed():
                        require(pull.poll() is None, "the pull was over before it was slowed")
                        now = counters(server)
                        held = 0 < now["send_rate_governed"] < options.rate / 2 and now["send_rate"] < options.rate / 2
                        return held and now["send_slowdowns"] > 0 and now

                    slowed = wait_until(is_slowed, 60, "a slower pull")
                    reasons = lambda: [session["reason"] for session in status(server)["sessions"]]
                    wait_until(lambda: any("governed" in reason for reason in reasons()), 30, "status to say `governed`")
                    (told,) = (line for line in run("status", server=server).stdout.splitlines() if line.startswith("sends "))
                    slow.unlink()
                run("tune", "rate-max=none", server=server)
                require(pull.wait(120) == 0, "the pull failed")
            finally:
                if pull.poll() is None:
                    pull.kill()
                    pull.wait()
            require(slowed["send_rate_max"] == options.rate and slowed["send_sessions"] == 1, f"{slowed}")
            words = ("/s in 1 session, ", "rate-max ", "slowed for commits ")
            require(all(word in told for word in words), f"status says: {told}")
            wait_until(lambda: counters(server)["send_rate"] == 0, 30, "nothing to be sent")
            require(counters(server)["send_rate_governed"] == 0, "a node that sends nothing is slowed")
            same = (work / "pulled/noise").read_bytes() == (work / "source/noise").read_bytes()
            require_data(same, "other bytes came back")
            require(server.stop() == 0, "the server did not stop cleanly")
    return (
        f"at {options.rate}/s a pull was slowed {slowed['send_slowdowns']} times, to {slowed['send_rate_governed']}/s, "
        f"while syncs took 60 ms"
    )


if __name__ == "__main__":
    main(law)
