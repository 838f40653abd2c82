"""tools/bench elections: a group of three keeps its leader while it has much to do.

usage: elections.py [PART…] [--bytes N] [--entries N] [--link-bytes N] [--link-seconds N]     PART: push, refresh, link

push     a push of 1 GiB that cannot be compressed
refresh  `status` on all replicas at once, which brings the Merkle trees of a million changed entries up to date
link     a push while one follower is behind 5 Mbit/s and 150 ms, and half a minute after it, in which the follower still lags

Fails when the term has changed, or a replica follows another leader.
"""

import argparse
import contextlib
import importlib
import pathlib
import subprocess
import sys
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
import adaptation
from lab import Lab, why_not
from raw_http2 import Peer, message, number
from replica_group import Group
from streamdiff_tools import BINARY, main, ndjson, require, run, scratch, wait_until
from sync_client import generate_stubs

LINK = ("--rtt", "150ms", "--rate", "5mbit")


def state(replica):
    """What a replica says of itself, without bringing its trees up to date; nothing while its group forms."""
    with Peer(replica) as peer:
        stream = peer.open("/streamdiff.v1.Group/Status", message(number(1, 1)))
        peer.until_ended(stream)
        return importlib.import_module("streamdiff.v1.group_pb2").StatusResponse.FromString(peer.bodies.get(stream, b"")[5:])


def leaders(replicas):
    """(term, leader) as each replica knows them."""
    return {(each.term, each.leader) for each in map(state, replicas)}


@contextlib.contextmanager
def same_leader(replicas):
    wait_until(lambda: len(found := leaders(replicas)) == 1 and min(found)[1] > 0, 60, "one leader")
    before = leaders(replicas)
    yield
    after = leaders(replicas)
    require(after == before, f"term and leader were {before}, and are {after}")


def push(work, options):
    source = adaptation.random_data(options.bytes)
    with Group(work, election=None) as group, same_leader(group.replicas):
        started = time.monotonic()
        run("push", source, server=group)
        return f"{options.bytes / 1e6:.0f} MB in {time.monotonic() - started:.0f} s"


def refresh(work, options):
    source = work / "entries.ndjson"
    ndjson(source, options.entries)
    with Group(work, election=None) as group:
        run("push", source, server=group)
        # Whoever is killed before its state reached the disk applies its log again: all that it applies counts as changed.
        for replica in group.replicas:
            replica.kill()
        for replica in group.replicas:
            replica.start()
        run("put", "last", "1", "--keyspace", "other", server=group)
        for replica in group.replicas:
            local = ("--keyspace", "other", "--consistency", "local")
            wait_until(lambda: run("get", "last", *local, server=replica, codes=(0, 1)).returncode == 0, 120, "the log to be applied")
        with same_leader(group.replicas):
            started = time.monotonic()
            commands = [[BINARY, "status", "--server", replica.address] for replica in group.replicas]
            asking = [subprocess.Popen(command, stdout=subprocess.DEVNULL) for command in commands]
            require(all(process.wait() == 0 for process in asking), "status failed")
            seconds = time.monotonic() - started
        read = [{each.name: each.value for each in state(replica).counters}["merkle_records_read"] for replica in group.replicas]
        return f"{', '.join(map(str, read))} digest records read in {seconds:.1f} s"


def link(work, options):
    reason = why_not()
    require(reason is None, f"no lab on this machine: {reason}")
    source = adaptation.random_data(options.link_bytes)
    with Lab(*LINK) as lab:
        group, hosts = Group(work, election=None), (lab.left, lab.left, lab.right)
        peers = ",".join(f"{replica.number}={host.address}:{replica.port}" for replica, host in zip(group.replicas, hosts))
        try:
            for replica, host in zip(group.replicas, hosts):
                replica.arguments = ("--node-id", str(replica.number), "--peers", peers, "--insecure", "--listen", f"0.0.0.0:{replica.port}")
                with host.entered():
                    replica.start()
                replica.address = f"127.0.0.1:{replica.port}"
            with lab.left.entered():
                *near, far = group.replicas
                group.address = ",".join(replica.address for replica in near)
                run("put", "first", "1", "--insecure", server=group)
                run("transfer-leader", "1", "--insecure", server=group)
                with same_leader(near):
                    started = time.monotonic()
                    run("push", source, "--keyspace", "pushed", server=group)
                    seconds = time.monotonic() - started
                    time.sleep(options.link_seconds)
                    lag = max(member.lag for member in state(near[0]).members)
                found = leaders(near)
            with lab.right.entered():
                require(leaders([far]) == found, f"the far follower says {leaders([far])}, the others {found}")
            return f"{options.link_bytes / 1e6:.0f} MB in {seconds:.0f} s; {options.link_seconds} s later the far follower lacks {lag} entries"
        finally:
            group.__exit__()


PARTS = {"push": push, "refresh": refresh, "link": link}


def law():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"of {', '.join(PARTS)} (default: all)")
    parser.add_argument("--bytes", type=int, default=1 << 30)
    parser.add_argument("--entries", type=int, default=1_000_000)
    parser.add_argument("--link-bytes", type=int, default=256 << 20)
    parser.add_argument("--link-seconds", type=int, default=30)
    options = parser.parse_args()
    for part in options.parts:
        require(part in PARTS, f"no part '{part}'; there are: {', '.join(PARTS)}")
    with scratch() as stubs:
        generate_stubs(stubs)
        for part in options.parts or PARTS:
            with scratch() as work:
                print(f"{part}: no election; {PARTS[part](pathlib.Path(work), options)}", flush=True)


if __name__ == "__main__":
    main(law)
