"""A leader whose quorum is behind a slow link admits bulk data in small entries, and loses none of it."""

import random
import signal

import pytest

from background_command import BackgroundCommand
from local_files import write_tree
from member_patches import counters
from monitoring import HTTP_FLAGS
from peer_network import PeerNetwork
from replica_group import Group
from streamdiff_tools import run, run_json, wait_until


@pytest.fixture(scope="module")
def group(tmp_path_factory):
    network = PeerNetwork(delay=0.01, rate=500_000)
    with Group(tmp_path_factory.mktemp("group"), arguments=HTTP_FLAGS, network=network) as group:
        run("put", "first", "1", server=group.leader())
        yield group


def counter(group, name):
    return group.observe(group.leader())["counters"][name]


def noise(folder, size):
    return write_tree(folder, {"file": random.Random(size).randbytes(size)})


def entries(group, keyspace):
    return sum(each["entries"] for each in group.status(group.leader())["keyspaces"] if each["name"] == keyspace)


def test_a_put_overtakes_a_push_that_then_survives_its_leader(tmp_path, group):
    source, leader, waits = noise(tmp_path / "source", 4_000_000), group.leader(), counter(group, "bulk_waits")
    with BackgroundCommand(tmp_path, "push", source, "--keyspace", "large", server=group) as push:
        push.wait_until(lambda: counter(group, "bulk_waits") > waits, "the push to wait")
        run("put", "urgent", "1", server=leader)
        ahead = entries(group, "large")
        leader.kill()
        assert push.process.wait(120) == 0, push.stderr.read_text()
    group.rejoin(leader)
    assert 0 < ahead < entries(group, "large") * 0.75
    run("verify", source, "--keyspace", "large", server=group)
    group.agreed(60)


def test_followers_rebuild_a_patch_that_was_split(tmp_path, group):
    old = noise(tmp_path / "old", 1_000_000)
    content, generator = bytearray((old / "file").read_bytes()), random.Random(2)
    for start in range(0, len(content), 4000):
        content[start : start + 2000] = generator.randbytes(2000)
    new = write_tree(tmp_path / "new", {"file": bytes(content)})
    flags = ("--atomic", "--keyspace", "patched")
    run("push", old, *flags, server=group)
    group.agreed(60)
    run("push", new, "--base", old, *flags, server=group)
    group.agreed(60)
    for follower in group.followers():
        patches, fallbacks, _ = counters(follower, "received")
        assert patches > 2 and fallbacks == 0
    run("verify", new, "--keyspace", "patched", server=group)


@pytest.mark.main_rows("SIGINT")
@pytest.mark.parametrize("ending", [signal.SIGINT, signal.SIGKILL], ids=lambda each: each.name)
def test_an_interrupted_push_is_not_published_later(tmp_path, group, ending):
    old, new = noise(tmp_path / "old", 100), noise(tmp_path / "new", 3_000_000)
    leader, flags = group.leader(), ("--keyspace", ending.name)
    run("push", old, "--atomic", *flags, server=leader)
    received = counter(group, "socket_bytes_received") + 3_000_000
    with BackgroundCommand(tmp_path, "push", new, *flags, server=leader) as push:
        push.wait_until(lambda: counter(group, "socket_bytes_received") > received, "the leader to have all data")
        push.process.send_signal(ending)
        assert push.process.wait(30) == -ending

    def has_ended():
        sessions = run_json("status", "--sessions", server=leader)["sessions"]
        return all(each["keyspace"] != ending.name for each in sessions)

    wait_until(has_ended, 60, "the end of the session")
    run("verify", old, *flags, server=leader)
