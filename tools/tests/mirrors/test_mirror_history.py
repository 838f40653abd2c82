"""A mirror never erases writes that its source did not receive, unless --accept-loss is given."""

import contextlib
import json
import random
import re
import shutil
import subprocess

import pytest

import snapshots
from altered_state import Alteration
from mirrors import FollowingMirror, mirror_command
from proxy_faults import Hold
from retries import eventually
from streamdiff_tools import BINARY, Server, keyspace, observe, run, run_json, status, wait_until
from tcp_proxy import Proxy
from versions import repair

OLD = {"a": "old", "b": "old", "c": "old"}


@pytest.fixture
def target(tmp_path):
    with Server(tmp_path / "target") as running:
        yield running


def mirror(source, target, *flags):
    return run_json(*mirror_command(source, target, *flags))


def detach(target):
    return run("mirror", "--detach", "--to", target.address)


def write(server, entries):
    lines = "".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in entries.items())
    run("push", "-", "--no-delete", stdin=lines, server=server)


def content(server, *flags):
    lines = run("pull", "-", *flags, server=server).stdout.splitlines()
    return {entry["key"]: entry["value"] for entry in map(json.loads, lines)}


def assert_refused(source, target, reason):
    """The target keeps its content, and stays as writable as it was."""

    def state():
        return content(target), bool(status(target).get("mirrors"))

    before = state()
    message = run(*mirror_command(source, target), codes=(5,)).stderr
    assert reason in message and "--accept-loss" in message
    assert state() == before


def accept_loss(source, target):
    """The snapshot that the command names has what the target had."""
    before = content(target)
    done = run(*mirror_command(source, target, "--accept-loss", "--json"))
    snapshot = json.loads(done.stdout)["snapshot"]
    assert f"snapshot {snapshot} " in done.stderr and f"snapshot {snapshot} keeps" in target.log_text()
    assert content(target, "--at", snapshot) == before
    assert content(target) == content(source) != before


def fail_over(source, target):
    write(source, OLD)
    mirror(source, target)
    detach(target)


def test_promoted_target_keeps_its_writes(server, target):
    fail_over(server, target)
    assert re.search("attached keyspace default.*detached keyspace default", target.log_text(), re.DOTALL)
    write(server, {"b": "later"})
    assert mirror(server, target, "--accept-loss")["snapshot"] is None
    detach(target)
    write(target, {"a": "new"})
    target.kill()
    target.start()
    assert_refused(server, target, "was written after it was detached")
    accept_loss(server, target)
    assert mirror(server, target)["mode"] == "equal"


def test_planned_failback_and_return_need_no_flag(server, target):
    fail_over(server, target)
    write(target, {"a": "second"})
    mirror(target, server)
    detach(server)
    write(server, {"b": "third"})
    mirror(server, target)
    assert content(target) == {"a": "second", "b": "third", "c": "old"}
    assert not snapshots.kept(server) and not snapshots.kept(target)
    # This write restores the content that the source received in the failback.
    detach(target)
    write(target, {"b": "old"})
    assert_refused(server, target, "was written after it was detached")


def test_failback_keeps_writes_that_the_mirror_never_sent(tmp_path, server, target):
    write(server, OLD)
    mirror(server, target)
    with Server(tmp_path / "third") as third:
        mirror(target, third)
        write(server, {"unsent": "value"})
        detach(target)
        write(target, {"a": "new"})
        mirror(target, third)
        assert_refused(third, server, "has writes that it never received")
        detach(third)
        for promoted in (target, third):
            assert_refused(promoted, server, "has writes that it never received")
    accept_loss(target, server)
    detach(server)
    assert mirror(server, target)["mode"] == "equal"


@pytest.mark.exhaustive
def test_planned_rotation_over_three_groups_needs_no_flag(tmp_path, server, target):
    write(server, OLD)
    with Server(tmp_path / "third") as third:
        for step, (old, new) in enumerate([(server, target), (target, third), (third, server), (server, target)]):
            mirror(old, new)
            detach(new)
            write(new, {f"step/{step}": "new"})
    assert content(target) == OLD | {f"step/{step}": "new" for step in range(4)}


def test_stale_sibling_does_not_revert_the_promoted_copy(tmp_path, server, target):
    write(server, OLD)
    with Server(tmp_path / "sibling") as sibling:
        mirror(server, sibling)
        latest = {"a": "new", "d": "only"}
        write(server, latest)
        mirror(server, target)
        detach(target)
        assert_refused(sibling, target, "the source only up to index")
        detach(sibling)
        assert_refused(sibling, target, "the source only up to index")
        mirror(target, sibling)
        assert content(sibling) == OLD | latest


@pytest.mark.parametrize("is_detached", [False, True], ids=["attached", "detached"])
def test_rollback_is_found_after_the_index_has_passed(tmp_path, server, target, is_detached):
    write(server, OLD)
    with FollowingMirror(tmp_path, server, target) as process:
        server.stop()
        shutil.copytree(server.data_dir, tmp_path / "copy")
        server.start()
        process.reach(run_json("put", "lost", "value", server=server)["index"])
    position = observe(server)["applied"]
    if is_detached:
        detach(target)
    with Server(tmp_path / "copy") as restored:
        while run_json("put", "a", "new", server=restored)["index"] <= position:
            pass
        assert_refused(restored, target, "another history")
        assert content(target)["lost"] == "value"
        accept_loss(restored, target)
        write(restored, {"d": "next"})
        assert mirror(restored, target)["mode"] == "tail"


def test_source_restored_from_an_export(tmp_path, server, target):
    write(server, OLD)
    run("snapshot", "export", tmp_path / "export", server=server)
    write(server, {"lost": "value"})
    mirror(server, target)
    run("snapshot", "restore", tmp_path / "export", "--data-dir", tmp_path / "restored")
    with Server(tmp_path / "restored") as restored:
        assert_refused(restored, target, "another identity")
        detach(target)
        assert_refused(restored, target, "restored from a backup")
        accept_loss(restored, target)


def test_source_forced_from_a_lagging_survivor(group, target):
    write(group, OLD)
    group.agreed()
    survivor = group.followers()[0]
    lost_group = run_json("scan", server=group)["group_id"]
    survivor.kill()
    write(group, {"lost": "value"})
    mirror(group, target)
    for replica in group.replicas:
        replica.kill()
    detach(target)
    survivor.arguments = (*survivor.arguments, "--force-new-group", lost_group)
    survivor.start()
    assert content(survivor) == OLD
    assert_refused(survivor, target, "forced into a new group")


def test_guard_still_applies_and_its_refusal_keeps_the_history(server, target):
    fail_over(server, target)
    write(target, {f"new/{number}": "new" for number in range(10)})
    assert "--delete-anyway" in run(*mirror_command(server, target, "--accept-loss"), codes=(5,)).stderr
    assert "was written" in run(*mirror_command(server, target, "--delete-anyway"), codes=(5,)).stderr
    run("put", "still", "writable", server=target)
    assert len(content(target)) == 14


def test_no_loss_without_a_snapshot(server, target):
    fail_over(server, target)
    write(target, {"a": "new"})
    (target.data_dir / "snapshots").write_text("not a directory")
    assert "needs a snapshot" in run(*mirror_command(server, target, "--accept-loss"), codes=(5,)).stderr
    write(target, {"b": "new"})
    assert content(target) == OLD | {"a": "new", "b": "new"}


def test_other_sources_and_dropped_keyspaces_have_no_history(tmp_path, server, target):
    fail_over(server, target)
    with Server(tmp_path / "third") as third:
        write(third, OLD | {"a": "third"})
        assert "other content" in run(*mirror_command(third, target), codes=(5,)).stderr
        mirror(third, target, "--accept-loss")
    detach(target)
    run("drop", "default", "--yes", server=target)
    write(target, {"a": "unrelated"})
    assert "other content" in run(*mirror_command(server, target), codes=(5,)).stderr
    printed = run(*mirror_command(server, target, "--accept-loss")).stderr.split("`")[1].split()
    assert content(target) == OLD
    subprocess.run([BINARY, *printed[1:]], cwd=tmp_path, check=True)
    assert json.loads((tmp_path / printed[2]).read_text()) == {"key": "a", "value": "unrelated"}


def test_unfinished_first_copy_is_reported_and_cannot_fail_back(tmp_path, server, target):
    numbers = random.Random(1)
    write(server, {str(number): numbers.randbytes(2000).hex() for number in range(150)})
    hold = Hold(100_000)
    with contextlib.ExitStack() as cleanup:
        proxy = cleanup.enter_context(Proxy(target.address, hold))
        process = FollowingMirror(tmp_path, server, proxy, "--chunk-max", "16KiB")
        process.start()
        cleanup.push(process)
        hold.wait()
        wait_until(lambda: keyspace(target)["entries"], 60, "a part of the first copy")
        assert "first copy of default was not complete" in detach(target).stderr
        hold.resume()
        assert process.ending()[0] == 5
    assert "before its first copy was complete" in target.log_text()
    assert 0 < keyspace(target)["entries"] < keyspace(server)["entries"]
    assert_refused(target, server, "never received")
    assert mirror(server, target)["root"] == keyspace(server)["root"]


def test_history_travels_in_a_repair(tmp_path, server, group):
    fail_over(server, group)
    write(group, {"a": "new"})
    member = group.followers()[0]
    repair(group, member, lambda stopped: Alteration(tmp_path).alter_value(stopped, b"a"))
    eventually("transfer-leader", member.number, server=group)
    assert_refused(server, group, "was written after it was detached")
