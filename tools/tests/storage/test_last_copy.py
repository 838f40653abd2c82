"""For unreadable bytes, a member withdraws only if another one is whole.

Running this file with release 0.5.0 as STREAMDIFF_BIN records the directory of a server that has withdrawn.
"""

import random
import shutil
import tarfile
from pathlib import Path

import pytest

from broken_disk_shim import use_small_disks
from damaged_member import Disk
from file_trees import extract_tar, read_tree
from lagging_member import SmallChurn
from local_files import write_tree
from replica_group import Group
from retries import eventually
from rotten_bits import flip_in, rot
from snapshots import WHOLE_CHUNKS
from streamdiff_tools import ROOT, Server, run, run_json, scratch, status, wait_until
from test_healing import content, heal, publish, pulled, release
from test_repair import wait_until_healthy

FIXTURE = ROOT / "Tests/Fixtures/c9c617ca/withdrawn.tar.xz"
WITHDRAWAL = "it answers nobody until a copy of another member"


def other_value(server, *flags):
    return eventually("get", "key", "--keyspace", "other", *flags, server=server).stdout.strip()


def names_the_file(server):
    return any('"model"' in alarm["problem"] for alarm in status(server)["alarms"])


def wait_for_failed_repair(member):
    """The withdrawal is logged before it is durable, and the repair begins afterwards."""
    wait_until(lambda: "no copy of the group's state yet" in member.log_text(), 60, "an attempt at a repair")


def small_release(work, name, seed):
    """Too small for a pack, so a release that replaces the file has to read it."""
    return write_tree(work / name, {"model": content(seed, 70_000)})


def rot_beside_a_learner(server, work, *, push_codes):
    """The operator adds a member to leave a rotten disk, and a release replaces the rotten file."""
    publish(small_release(work, "old", "b"), server)
    run("put", "key", "value", "--keyspace", "other", server=server)
    rot(server, content("b", 70_000))
    with Server(work / "learner", "--node-id", "2", "--join") as learner:
        run("member", "add", f"2={learner.address}", server=server)
        run("verify", "--deep", server=server, codes=(3,))
        publish(small_release(work, "new", "c"), server, codes=push_codes)


def test_an_empty_learner_is_no_second_copy(server, tmp_path):
    rot_beside_a_learner(server, tmp_path, push_codes=(0,))
    assert other_value(server) == "value" and names_the_file(server)
    assert pulled(server, tmp_path / "head") == read_tree(tmp_path / "new")
    assert heal(tmp_path / "old", server)["healed"] == 1
    assert WITHDRAWAL not in server.log_text()


@pytest.mark.parametrize("is_forced", [False, True], ids=["start", "forced"])
def test_the_only_voter_serves_again_after_release_0_5_0_has_withdrawn_it(is_forced, tmp_path):
    extract_tar(FIXTURE, tmp_path)
    found = run_json("check", "--data-dir", tmp_path / "data", codes=(3,))
    assert found["needs_copy"]
    with Server(tmp_path / "data", *(["--force-new-group", found["group"]] if is_forced else [])) as server:
        assert other_value(server) == "value"
        wait_until(lambda: names_the_file(server), 60, "the alarm")
        assert heal(small_release(tmp_path, "old", "b"), server)["healed"] == 1
        assert pulled(server, tmp_path / "copy", "--at", "v1") == read_tree(tmp_path / "old")


def rot_members(group, members, work):
    """Restarts these members with the same rotten piece."""
    old = release(work, "old", kept="a", model="b")
    eventually("push", old, "--atomic", *WHOLE_CHUNKS, server=group)
    run("put", "key", "value", "--keyspace", "other", server=group)
    group.agreed()
    for member in members:
        member.stop()
        flip_in(member.data_dir, content("b"))
        group.rejoin(member)
    return old


def test_a_group_whose_members_have_the_same_damage_serves_the_rest(group, tmp_path):
    old = rot_members(group, group.replicas, tmp_path)
    first = group.followers()[0]
    other_value(group)
    # This member cannot know yet that the others have its damage. Its attempt at a repair shows that to them.
    run("verify", "--deep", server=first, codes=(3,))
    wait_until(lambda: "it serves again" in first.log_text(), 90, "the return to service")
    assert WITHDRAWAL in first.log_text()
    for member in group.replicas:
        assert other_value(member, "--consistency", "local") == "value"
    run("pull", tmp_path / "lost", server=group, codes=(3,))
    eventually("push", release(tmp_path, "new", kept="a", model="c"), "--atomic", *WHOLE_CHUNKS, server=group)
    # One healed member is enough to repair the others.
    assert heal(old, first)["healed"] == 1
    wait_until(lambda: run("verify", "--deep", server=group, codes=None).returncode == 0, 90, "the repairs", pause=0.5)
    assert pulled(group, tmp_path / "copy", "--at", "v1") == read_tree(old)


@pytest.mark.main_rows("repair")
@pytest.mark.parametrize("way_out", ["repair", "force"])
def test_a_withdrawn_member_that_has_lost_its_group_has_a_way_out(way_out, group, tmp_path):
    survivor = group.replicas[0]
    old = rot_members(group, [survivor], tmp_path)
    other_value(group)
    # A file in the place of the copy keeps the repair from ending.
    (survivor.data_dir / "state-1").touch()
    run("verify", "--deep", server=survivor, codes=(3,))
    wait_for_failed_repair(survivor)
    for member in group.replicas:
        member.kill()
    (survivor.data_dir / "state-1").unlink()
    found = run_json("check", "--data-dir", survivor.data_dir, codes=(3,))
    assert found["needs_copy"]
    if way_out == "force":
        survivor.arguments = (*survivor.arguments, "--force-new-group", found["group"])
    survivor.start()
    if way_out == "force":
        wait_until(lambda: names_the_file(survivor), 60, "the alarm")
    assert heal(old, survivor)["healed"] == 1
    assert other_value(survivor, "--consistency", "local") == "value"
    run("verify", "--deep", server=survivor)


def test_a_member_that_has_diverged_stays_withdrawn(group, tmp_path):
    run("put", "key", "value", server=group)
    group.agreed()
    member = group.followers()[0]
    member.stop()
    Disk(tmp_path)(member, b"key", b"wrong")
    group.rejoin(member)
    (member.data_dir / "state-1").touch()
    run("verify", "--group", server=group, codes=(3,))
    wait_for_failed_repair(member)
    note = member.data_dir / "withdrawn"
    assert "answers nobody" in heal(small_release(tmp_path, "source", "b"), member, codes=(4,))["failure"]
    for each in group.replicas:
        each.kill()
    (member.data_dir / "state-1").unlink()
    force = ("--force-new-group", run_json("check", "--data-dir", member.data_dir, codes=None)["group"])
    # Release 0.5.0 writes no note.
    for _ in range(2):
        refusal = run("serve", "--data-dir", member.data_dir, "--listen=127.0.0.1:0", *force, codes=(5,)).stderr
        assert "differs from what the group has agreed on" in refusal
        note.unlink()


def test_an_empty_stand_in_is_never_forced_but_the_state_that_is_put_back_is(tmp_path):
    group = Group(tmp_path, arguments=("--log-keep", "1MiB"))
    use_small_disks(tmp_path, *group.replicas)
    with group:
        run("put", "key", "value", "--keyspace", "other", server=group)
        group.agreed()
        # The log of a member that has caught up by a copy cannot rebuild its state.
        member = group.replicas[2]
        member.kill()
        SmallChurn(tmp_path, random.Random(1))(group)
        member.start()
        assert wait_until_healthy(group, member)["counters"]["copies_taken"] == 1
        for each in group.replicas:
            each.stop()
        force = ("--force-new-group", run_json("check", "--data-dir", member.data_dir)["group"])
        state = member.data_dir / "state-1"
        original = state.rename(tmp_path / "original")
        member.start().stop()
        assert (state / "STAND-IN").exists()
        refusal = run("serve", "--data-dir", member.data_dir, "--listen=127.0.0.1:0", *force, codes=(5,), timeout=60)
        assert "incomplete" in refusal.stderr
        shutil.rmtree(state)
        original.rename(state)
        member.arguments = (*member.arguments, *force)
        assert other_value(member.start()) == "value"


def record(work):
    with Server(work / "data", environment={"STREAMDIFF_LOG_PREFILL": "off"}) as server:
        rot_beside_a_learner(server, work, push_codes=None)
        server.kill()
    assert run_json("check", "--data-dir", work / "data", codes=(3,))["needs_copy"]
    with tarfile.open(FIXTURE, "w:xz") as archive:
        archive.add(work / "data", "data", filter=lambda entry: None if "/LOG" in entry.name else entry)


if __name__ == "__main__":
    with scratch() as directory:
        record(Path(directory))
