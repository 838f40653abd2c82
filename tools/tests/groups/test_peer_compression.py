"""A leader compresses appends for each follower as its controller and the tunables decide."""

import json
import random

import pytest

from peer_network import PeerNetwork
from replica_group import Group
from streamdiff_tools import run, run_json, wait_until


@pytest.fixture
def source(tmp_path):
    """About 4 MB of compressible values, one of them of nearly the maximum size."""
    numbers = random.Random(1)
    path = tmp_path / "source.ndjson"
    with path.open("w") as out:
        for key, rows in enumerate([25_000] + [250] * 300):
            value = "".join(f"order {numbers.randrange(100):02d} has left the central warehouse;" for _ in range(rows))
            print(json.dumps({"key": f"orders/{key}", "value": value}), file=out)
    return path


def raft_sessions(replica):
    sessions = run_json("status", "--sessions", server=replica)["sessions"]
    return [session for session in sessions if session["keyspace"] == "(raft)"]


def wait_for_codec(group, codec):
    """The status names what the latest chunk has got, so each look needs a large write."""

    def is_used():
        run("put", "probe", "text " * 20_000, server=group.leader())
        return [each["codec"] for each in raft_sessions(group.leader())] == [codec] * 2

    wait_until(is_used, 30, codec, pause=0.1)


def test_tuning_changes_the_bytes_between_members(tmp_path, source):
    network = PeerNetwork()
    with Group(tmp_path, network=network, arguments=("--codec", "zstd")) as group:
        shares = {}
        group.agreed()
        for codec in ("zstd", "none"):
            for replica in group.replicas:
                run("tune", f"codec={codec}", server=replica)
            wait_for_codec(group, codec)
            before = network.carried
            run("push", source, "--keyspace", codec, server=group.leader())
            group.agreed()
            shares[codec] = (network.carried - before) / 2 / source.stat().st_size
        assert shares["zstd"] < 0.2
        assert shares["none"] > 0.95


def test_status_lists_one_session_for_each_follower(group):
    def lists_followers():
        leader = group.leader()
        followers = [replica for replica in group.replicas if replica is not leader]
        peers = [session["peer"] for session in raft_sessions(leader) if session["reason"]]
        return sorted(peers) == sorted(each.address for each in followers) and not any(map(raft_sessions, followers))

    group.agreed()
    wait_until(lists_followers, 30, "sessions on the leader only", pause=0.1)


def test_restarted_follower_catches_up_in_small_chunks(tmp_path, source):
    # At the server-wide rate this would take minutes: that limit must not apply to appends.
    flags = ("--codec", "zstd", "--chunk-max", "4KiB")
    with Group(tmp_path, arguments=flags) as group:
        run("push", source, server=group)
        away = group.replicas[2]
        away.kill()
        run("push", source, "--keyspace", "missed", server=group)
        for replica in group.replicas[:2]:
            run("tune", "rate-max=1KiB/s", server=replica)
        away.start()
        assert len({keyspace["root"] for keyspace in group.agreed(60)}) == 1
        assert group.status(away)["counters"]["copies_taken"] == 0
