"""tools/bench slow_machines: how much a fleet at 20 kB/s delays a fast machine of the same channel.

usage: slow_machines.py [--count N] [--real N] [--slow PROGRAM] [--fast PROGRAM] [--server PROGRAM]

The fleet downloads first copies, and then, from a new server, the same patch as the fast machine. Most of it is light
pulls, which all start again at each release, just before the fast machine. The patches run to their end at 20 kB/s,
while the first copies get fast links after the measurement.

Wanted: at most 2 s more than on the idle server, at most 8 MiB of memory for each slot, and no failed pull.
"""

import argparse
import pathlib
import resource
import sys
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))

from slow_fleet import SlowFleet
from streamdiff_tools import BINARY, Server, main, processor_seconds, require, rss_anon, scratch

RELEASES = {"update of 1 MB": 1_000_000, "hotfix": 100, "rollback": None}
STEADY_SECONDS = 15


def measure(options: argparse.Namespace, has_base: bool) -> tuple[float, int]:
    """The longest delay, and the growth of the server's memory in MiB."""
    with (
        scratch() as work,
        Server(pathlib.Path(work, "data"), binary=options.server) as server,
        SlowFleet(pathlib.Path(work), server, options.fast) as fleet,
    ):
        fleet.begin()
        idle = {name: fleet.release(size) for name, size in RELEASES.items()}
        fleet.release(100)
        memory = [rss_anon(server.pid)]
        fleet.add_slow(options.count - options.real, options.real, has_base, options.slow)
        print(f"beside {options.count} slow {'patches' if has_base else 'first copies'}:", flush=True)
        delays = []
        for name, size in RELEASES.items():
            seconds = fleet.release(size)
            delays.append(seconds - idle[name])
            print(f"  {name}: {seconds:.2f} s, idle {idle[name]:.2f} s", flush=True)
            time.sleep(3)
            memory.append(rss_anon(server.pid))
        start = processor_seconds(server.pid)
        for _ in range(STEADY_SECONDS):
            time.sleep(1)
            memory.append(rss_anon(server.pid))
        load = (processor_seconds(server.pid) - start) / STEADY_SECONDS
        growth = (max(memory) - memory[0]) >> 20
        print(f"  server: {growth} MiB more, {load:.0%} of a core", flush=True)
        light = fleet.finish(speeds_up=not has_base)
        print(f"  all finished: {light} bytes for a light pull, {fleet.link.carried // options.real} for a machine")
    return max(delays), growth


def bench() -> str:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--count", type=int, default=500)
    parser.add_argument("--real", type=int, default=4)
    for role in ("slow", "fast", "server"):
        parser.add_argument(f"--{role}", type=pathlib.Path, default=BINARY)
    options = parser.parse_args()
    require(0 < options.real < options.count, "--real must be between 0 and --count")
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    delays, growths = zip(*(measure(options, has_base) for has_base in (False, True)), strict=True)
    summary = f"{options.count} slow machines add at most {max(delays):.2f} s and {max(growths)} MiB"
    require(max(delays) <= 2 and max(growths) <= 64 * 8, f"{summary}; wanted 2 s and 512 MiB")
    return summary


if __name__ == "__main__":
    main(bench)
