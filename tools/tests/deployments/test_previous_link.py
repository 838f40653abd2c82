"""`DEST/.streamdiff-previous` names the former tree while that is kept, but no failed or withdrawn version."""

import subprocess

import pytest

from deployed_machine import Machine, release
from file_trees import read_tree
from local_files import write_tree
from shared_server import own_keyspace
from single_batch import await_report, start_rollout
from streamdiff_tools import BINARY, run

server = own_keyspace


@pytest.fixture
def machine(tmp_path, server):
    with Machine(tmp_path, server) as made:
        # No link may go only because its tree does.
        made.flags += ["--keep=9"]
        yield made


def link(machine):
    return machine.dest / ".streamdiff-previous"


def previous(machine):
    return int((link(machine) / "number").read_text()) if link(machine).is_symlink() else None


def test_it_follows_releases_and_leaves_at_a_rollback_or_a_revert(machine):
    machine.deploy(1)
    assert previous(machine) is None
    first = machine.current.readlink()
    waiting = machine.mark("wait-exec-2")
    machine.publish(2)
    machine.wait(lambda: 2 in machine.ran("exec"), "the command")
    assert link(machine).readlink() == first
    waiting.unlink()
    machine.deploy(3)
    machine.restart()
    machine.result(3)
    assert previous(machine) == 2

    machine.move(1)
    machine.result(1)
    assert previous(machine) is None
    machine.deploy(4)
    assert previous(machine) == 1
    assert machine.deploy(1)["version"] == 5 and previous(machine) is None


def test_it_stays_after_a_failed_check_and_names_no_version_whose_command_has_failed(machine):
    machine.deploy(1)
    machine.deploy(2)
    machine.mark("fail-check-3")
    machine.publish(3)
    machine.reports("failed", "check")
    assert previous(machine) == 1
    machine.mark("fail-exec-4")
    assert machine.deploy(4)["rolled_back"] and previous(machine) is None
    machine.deploy(5)
    assert previous(machine) == 2


@pytest.mark.parametrize("source", ["watched", "asked once", "repository"])
def test_it_names_no_version_whose_rollback_the_machine_has_missed(tmp_path, server, source):
    with Machine(tmp_path, None if source == "repository" else server, follows=source == "watched") as machine:
        machine.deploy(1)
        machine.deploy(2)
        assert previous(machine) == 1
        machine.kill()
        machine.move(1)
        machine.publish(3)
        machine.sync()
        machine.result(3)
        assert previous(machine) is None


def test_it_names_no_unhealthy_version(machine):
    machine.flags += [f"--health=test ! -e {machine.work}/sick-$STREAMDIFF_VERSION"]
    machine.deploy(1)
    machine.deploy(2)
    machine.mark("sick-2")
    machine.says("v2 is unhealthy")
    machine.deploy(3)
    assert previous(machine) is None


def test_it_names_a_candidate_only_once_the_channel_has(machine):
    machine.deploy(1)
    start_rollout(machine, 2, "--bake=1h")
    await_report(machine, version=2, turn="baking")
    assert previous(machine) == 1
    run("rollback", machine.keyspace, server=machine.server)
    assert read_tree(machine.current) == release(1) and previous(machine) is None

    source = write_tree(machine.work / "source", release(3))
    run("publish", source, machine.keyspace, "--batch=1", "--bake=0s", server=machine.server)
    start_rollout(machine, 4, "--bake=1h")
    await_report(machine, version=4, turn="baking")
    assert previous(machine) == 3


def test_a_single_deploy_from_a_repository_keeps_it_too(tmp_path):
    with Machine(tmp_path, None, follows=False) as machine:
        machine.deploy(1)
        machine.mark("fail-exec-2")
        assert machine.deploy(2)["rolled_back"] and previous(machine) is None
        machine.deploy(3)
        assert previous(machine) == 1
        machine.deploy(4)
        assert previous(machine) == 3
        machine.flags += ["--keep=1"]
        machine.deploy(5)
        assert machine.trees() == [5] and previous(machine) is None


def test_something_else_with_its_name_stays_and_blocks_no_switch(machine):
    machine.deploy(1)
    link(machine).write_text("mine")
    machine.deploy(2)
    machine.says(".streamdiff-previous is no link to a tree")
    machine.move(1)
    machine.result(1)
    assert read_tree(machine.current) == release(1) and link(machine).read_text() == "mine"


def test_a_failure_to_write_it_blocks_no_switch(machine):
    machine.deploy(1)
    machine.deploy(2)
    machine.kill()
    machine.publish(3)
    failing = ["strace", "-fo", machine.work / "calls", "-P", link(machine).name, "--inject=renameat:error=EIO"]
    command = [BINARY, *machine.arguments(), "--once", "--server", machine.server.address]
    done = subprocess.run([*failing, *command], capture_output=True, text=True, check=True)
    assert f"cannot write {link(machine)}" in done.stderr
    assert read_tree(machine.current) == release(3) and previous(machine) is None


def test_a_link_that_no_switch_has_followed_is_removed(machine):
    """A kill just before a switch leaves the link on the live tree. Release 0.7.0 leaves it on an older one."""
    for number in (1, 2, 3):
        machine.deploy(number)
    oldest, _, live = sorted(machine.dest.glob("trees/0*"))
    for tree in (live, oldest):
        machine.kill()
        link(machine).unlink(missing_ok=True)
        link(machine).symlink_to(tree.relative_to(machine.dest))
        machine.sync()
        machine.result(3)
        assert previous(machine) is None
