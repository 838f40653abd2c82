"""tools/bench tls: the speed with TLS as a share of the speed in cleartext, over loopback.

push  the first push of a source tree to a new server
puts  100-byte puts to random keys at the leader of a group of three, 8 connections with 16 calls each

Both variants run in each round, in alternating order. The bench fails if a median ratio is below 0.8.
"""

import argparse
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from certificates import Authority
from peers import c_peer
from replica_group import Group
from streamdiff_tools import Server, main, require, run, scratch, trees

WANTED = 0.8


def flags(authority: Authority | None, name: str) -> list[str]:
    return authority[name].flags if authority else []


def push_seconds(authority: Authority | None, tree: Path) -> float:
    with scratch() as work, Server(Path(work) / "data", *flags(authority, "node")) as server:
        started = time.monotonic()
        run("push", tree, *flags(authority, "client"), server=server)
        return time.monotonic() - started


def put_seconds(authority: Authority | None, requests: int) -> float:
    program = c_peer("puts", "libnghttp2", "libssl")
    environment = dict(os.environ)
    if authority:
        client = authority["client"]
        environment.update(PUTS_CERT=str(client.certificate), PUTS_KEY=str(client.key), PUTS_CA=str(client.ca))
    with scratch() as work, Group(work, arguments=flags(authority, "node"), election=None) as group:
        group.client_flags = flags(authority, "client")
        target = [*group.leader().address.split(":"), "/streamdiff.v1.KeyValue/Put"]
        for count in (requests // 4, requests):  # the first run warms up
            command = [program, *target, *map(str, (2, count, 8, 16, 1_000_000, count))]
            done = subprocess.run(command, env=environment, capture_output=True, text=True)
            require(done.returncode == 0, done.stderr)
        return requests / float(done.stdout.split()[0])


def compare(name: str, measure: Callable[[Authority | None], float], authority: Authority, rounds: int) -> float:
    seconds: dict[Authority | None, list[float]] = {None: [], authority: []}
    for number in range(rounds):
        for variant in list(seconds)[:: 1 if number % 2 else -1]:
            seconds[variant].append(measure(variant))
    ratios = [clear / secured for clear, secured in zip(*seconds.values(), strict=True)]
    clear, secured, ratio = (statistics.median(each) for each in (*seconds.values(), ratios))
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
    print(f"{name}: cleartext {clear:.2f} s, TLS {secured:.2f} s, speed ratio {ratio:.2f} ({spread})", flush=True)
    return ratio


def bench() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--requests", type=int, default=60_000, help="puts in each run")
    parser.add_argument("--tree", type=Path, help="the directory to push (default: that of tools/bench sync)")
    options = parser.parse_args()
    tree = options.tree or trees()[0]
    with scratch() as work:
        authority = Authority(Path(work))
        authority.node()
        authority.client("client", "writer")
        push_seconds(None, tree)  # fills the page cache
        push = compare(f"push of {tree.name}", lambda each: push_seconds(each, tree), authority, options.rounds)
        puts = compare(
            f"{options.requests} puts", lambda each: put_seconds(each, options.requests), authority, options.rounds
        )
    require(min(push, puts) >= WANTED, f"TLS reaches {min(push, puts):.2f} of the cleartext speed; wanted {WANTED}")


if __name__ == "__main__":
    main(bench)
