"""tools/bench fleet: `simulate fleet` with 10^5 and 10^6 peers, then 10,000 real connections to one server.

The larger run must stay within 8 GiB and 12 times the processor time of the smaller. The smaller is repeated without
server pushback, which must at least triple its peak of attempts. Every connection must be served, or refused with
a reason.
"""

import argparse
import json
import sys
from pathlib import Path
from typing import Any

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
import connection_storm
from streamdiff_tools import BINARY, Server, main, require, rss_anon, run, scratch


def simulate(peers: int, *flags: str) -> Any:
    done = run("fleet", "--peers", peers, "--json", *flags, binary=BINARY.with_name("simulate"), timeout=3600)
    return json.loads(done.stdout)


def bench() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--peers", type=int, default=10**6, help="of the larger run")
    parser.add_argument("--connections", type=int, default=10_000)
    options = parser.parse_args()
    require(connection_storm.allows(options.connections), "raise `ulimit -Hn`, or lower --connections")
    unpaced = simulate(options.peers // 10, "--no-pushback")
    small, large = simulate(options.peers // 10), simulate(options.peers)
    print(f"{'':28}{'without pushback':>24}")
    for name in large:
        print(f"{name:28}{unpaced[name]!s:>24}{small[name]!s:>24}{large[name]!s:>24}")
    ratio, gibibytes = large["cpu_seconds"] / small["cpu_seconds"], large["peak_memory_bytes"] / (1 << 30)
    print(f"ten times the peers take {ratio:.1f} times as long, and {gibibytes:.2f} GiB")
    with scratch() as work, Server(Path(work) / "data") as server:
        outcomes = connection_storm.storm(server, options.connections)
        print(f"{options.connections} connections: {dict(outcomes)}; the server holds {rss_anon(server.pid) >> 20} MiB")
    require(ratio <= 12 and gibibytes <= 8, "the larger run took too much time or memory")
    peak = "peak_attempts_per_second"
    require(small[peak] * 3 <= unpaced[peak], "pushback left more than a third of the peak attempts")
    require(small["failed"] <= unpaced["failed"], "more syncs gave up with pushback")
    require(outcomes.keys() <= {"served", "refused"}, "some connections were closed without a reason")


if __name__ == "__main__":
    main(bench)
