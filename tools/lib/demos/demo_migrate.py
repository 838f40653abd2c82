"""tools/demo --migrate: moves keys from etcd into a group while a client writes, rolls back, and cuts over again."""

import argparse
import sys
import time
from pathlib import Path

import streamdiff_grpc
from demo import say
from demo_output import SHOWS_SPEEDS, explain_missing_speeds, print_output
from migration_load import PREFIX, Writers, entries, fill, keyspace_entries, missing
from replica_group import Group
from stores import Etcd
from streamdiff_tools import Failure, require, run, scratch


def show(group: Group, *arguments: str) -> None:
    say(f"streamdiff migrate {' '.join(arguments)}")
    print_output(run("migrate", *arguments, server=group, timeout=900).stdout)


def demo(work: Path, keys: int) -> None:
    modules = streamdiff_grpc.stubs(work)
    with Etcd(work) as etcd, Group(work, election=None) as group:
        say(f"etcd with {keys:,} keys, and an empty group of three")
        fill(etcd, keys)
        leader = group.leader()
        show(group, "start", "--from", etcd.url, "--prefix", PREFIX)
        print("From now on a client writes and reads through the group, on one connection and without retries.")
        with Writers(leader.address, modules, count=1, puts_per_second=200) as client:
            for step in ("cutover", "rollback", "cutover"):
                show(group, step, "--window", "3s")
                time.sleep(1)
        show(group, "finish")
        copies = (keyspace_entries(group), etcd.dump())
        lost = missing(client.acknowledged, *copies)
        moved = keys - missing(entries(range(keys)), *copies)
        say("result, from reading both etcd and the group in full")
        print(f"keys moved           {moved:,} of {keys:,}")
        print(f"acknowledged writes  {len(client.acknowledged):,}")
        print(f"failed calls         {len(client.failures)}")
        print(f"lost writes          {lost}")
        if SHOWS_SPEEDS:
            pause = max(client.milliseconds(), default=0)
            print(f"longest pause        {pause:.0f} ms (the slowest put, copy included)")
        require(not client.failures, f"calls failed: {client.failures[:3]}")
        require(lost == 0 and moved == keys and copies[0] == copies[1], "entries were lost")
    explain_missing_speeds()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="tools/demo --migrate")
    parser.add_argument("--keys", type=int, default=100_000)
    try:
        with scratch() as directory:
            demo(Path(directory), parser.parse_args().keys)
    except Failure as failure:
        sys.exit(f"FAILED demo: {failure}")
