"""A leader sends changed entries to its followers as patches, and sends them again if a follower cannot rebuild one."""

import json
import random

import pytest

from file_trees import read_tree
from member_patches import FORCED, ChangingTree, DamagingNetwork, counters, lag_until_fallback
from mirrors import mirror_command
from monitoring import HTTP_FLAGS
from peer_network import PeerNetwork
from replica_group import Group
from streamdiff_tools import run, wait_until

TREE_BYTES = 8 * 60_000


@pytest.fixture(scope="module")
def forced(tmp_path_factory):
    network = DamagingNetwork()
    with Group(tmp_path_factory.mktemp("forced"), arguments=FORCED, network=network) as group:
        network.pids = {member.number: member.pid for member in group.replicas}
        group.leader(90)
        yield group


def total(group, direction, field):
    return sum(getattr(counters(member, direction), field) for member in group.replicas)


def cost(group, update):
    """Runs an update, checks that followers rebuilt patches, and returns the bytes on the network per follower."""
    group.agreed()
    # A redirect would lead the client through the members' proxies.
    leader = group.leader()
    before, patches = group.network.carried, total(group, "received", "patches")
    update(leader)
    group.agreed()
    size = (group.network.carried - before) / 2
    assert total(group, "received", "patches") >= patches + 2
    return size


def assert_stored(group, source, keyspace):
    group.agreed()
    copy = source.with_name("copy")
    run("pull", copy, "--keyspace", keyspace, server=group)
    assert read_tree(copy) == read_tree(source)


@pytest.mark.main_rows("atomic")
@pytest.mark.parametrize("flags", [(), ("--delta", "never"), ("--atomic",)], ids=["default", "no-deltas", "atomic"])
def test_changed_files_travel_as_patches(forced, tmp_path, flags):
    tree = ChangingTree(tmp_path / "tree")
    push = ("push", tree.path, "--keyspace", tmp_path.name, *flags)
    run(*push, server=forced)
    tree.change()
    saved = total(forced, "sent", "saved_bytes")
    assert cost(forced, lambda leader: run(*push, server=leader)) < TREE_BYTES / 5
    assert total(forced, "sent", "saved_bytes") - saved > TREE_BYTES
    assert_stored(forced, tree.path, tmp_path.name)


@pytest.mark.parametrize("choice", ["never", "auto"])
def test_the_leader_leaves_a_typed_delta_alone(forced, tmp_path, choice):
    tree = ChangingTree(tmp_path / "tree")
    push = ("push", tree.path, "--keyspace", tmp_path.name, "--delta", choice, "--json")
    run(*push, server=forced)
    tree.change()
    done = run(*push, server=forced)
    assert "has replaced" not in done.stderr
    assert choice == "auto" or json.loads(done.stdout)["bytes_sent"] > TREE_BYTES
    assert_stored(forced, tree.path, tmp_path.name)


@pytest.mark.exhaustive
def test_a_renamed_directory_travels_as_patches(forced, tmp_path):
    tree = ChangingTree(tmp_path / "tree")
    push = ("push", tree.path, "--keyspace", "renamed", "--delete-anyway")
    run(*push, server=forced)
    for edit in (lambda: None, tree.change):
        tree.rename()
        edit()
        assert cost(forced, lambda leader: run(*push, server=leader)) < TREE_BYTES / 5
    assert_stored(forced, tree.path, "renamed")


def test_changed_values_travel_as_patches(forced, tmp_path):
    chance, file = random.Random(1), tmp_path / "values.ndjson"
    values = [chance.randbytes(400).hex() for _ in range(1000)]

    def write(suffix):
        lines = (json.dumps({"key": f"k{n}", "value": value + suffix}) for n, value in enumerate(values))
        file.write_text("\n".join(lines) + "\n")

    write("")
    run("push", file, "--keyspace", "values", server=forced)
    write("!")
    assert cost(forced, lambda leader: run("push", file, "--keyspace", "values", server=leader)) < 400_000 / 5
    assert run("get", "k7", "--keyspace", "values", server=forced).stdout == values[7] + "!"


def test_a_mirror_target_sends_patches(forced, server, tmp_path):
    tree = ChangingTree(tmp_path / "tree")

    def mirror(target):
        run(*mirror_command(server, target, "--keyspace", "mirrored"))

    run("push", tree.path, "--keyspace", "mirrored", server=server)
    mirror(forced)
    tree.change()
    run("push", tree.path, "--keyspace", "mirrored", server=server)
    assert cost(forced, mirror) < TREE_BYTES / 5
    assert_stored(forced, tree.path, "mirrored")


def test_changed_deadlines_reach_followers_without_patches(forced, server):
    keys = [f"{number}".ljust(300, "k") for number in range(3)]
    scope = ("--keyspace", "expiring")
    for key in keys:
        run("put", key, "value", *scope, server=server)
    run(*mirror_command(server, forced, *scope))
    forced.agreed()
    sent = total(forced, "sent", "patches")
    for ttl in ("1h", "2h"):
        for key in keys:
            run("expire", key, ttl, *scope, server=server)
        run(*mirror_command(server, forced, *scope))
    forced.agreed()
    scan = ("scan", "--deadlines", "--consistency=local", *scope)
    assert {run(*scan, server=member).stdout for member in forced.replicas} == {run(*scan, server=server).stdout}
    assert total(forced, "sent", "patches") == sent


def test_a_damaged_patch_is_sent_again(forced, tmp_path):
    tree = ChangingTree(tmp_path / "tree")
    run("push", tree.path, "--keyspace", "damaged", server=forced)
    # The layout comes first, and the frame of the pieces in the middle.
    for share in (0.05, 0.6):
        forced.agreed()
        sent, received = total(forced, "sent", "fallbacks"), total(forced, "received", "fallbacks")
        forced.network.share = share
        tree.change()
        run("push", tree.path, "--keyspace", "damaged", server=forced)
        forced.agreed()
        assert forced.network.share is None
        assert total(forced, "received", "fallbacks") > received
        assert total(forced, "sent", "fallbacks") > sent
    assert_stored(forced, tree.path, "damaged")


def test_a_follower_without_the_base_gets_entries_again(forced, tmp_path):
    tree = ChangingTree(tmp_path / "tree", files=2)
    lag_until_fallback(forced, forced.network, tree, "lagging")
    assert_stored(forced, tree.path, "lagging")


@pytest.mark.exhaustive
def test_followers_that_keep_missing_get_no_patches_for_a_while(tmp_path):
    tree, network = ChangingTree(tmp_path / "tree", files=1), DamagingNetwork()
    with Group(tmp_path, arguments=FORCED, network=network) as group:

        def update():
            """Returns how many patches the leader sent for a change."""
            leader = group.leader(90)
            before = counters(leader, "sent").patches
            tree.change()
            run("push", tree.path, "--keyspace", "damaged", server=leader)
            return counters(leader, "sent").patches - before

        wait_until(update, 60, "an update with patches")
        network.share, network.repeats = 0.6, True
        # The pause has to grow until it outlasts the start of a push.
        wait_until(lambda: not update(), 300, "an update without patches")
        assert total(group, "received", "fallbacks") >= 6
        network.share = None
        rebuilt = total(group, "received", "patches")
        wait_until(lambda: update() and total(group, "received", "patches") > rebuilt, 120, "patches to resume")
        assert_stored(group, tree.path, "damaged")


def test_distant_followers_get_patches_unless_deltas_are_off(tmp_path):
    tree = ChangingTree(tmp_path / "tree", files=2)
    with Group(tmp_path, arguments=HTTP_FLAGS, network=PeerNetwork(delay=0.02, rate=5e6)) as group:
        group.leader(90)

        def update():
            tree.change()
            run("push", tree.path, server=group)
            group.agreed()
            return total(group, "sent", "patches")

        assert update() == 0
        patches = update()
        assert patches >= 2
        for member in group.replicas:
            run("tune", "delta=never", server=member)
        # A connection adopts a setting at its next sample.
        counts = [patches]
        wait_until(lambda: counts.append(update()) or counts[-1] == counts[-2], 60, "an update without patches")
        assert_stored(group, tree.path, "default")
