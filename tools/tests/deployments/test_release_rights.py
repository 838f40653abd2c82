"""What the set-id bits on a machine mean for its later trees."""

import os
import stat

import pytest

from deployed_machine import Machine, release
from shared_server import own_keyspace
from streamdiff_tools import run

server = own_keyspace

GROUP = 4242


@pytest.fixture
def machine(tmp_path, server):
    with Machine(tmp_path, server, follows=False) as made:
        made.commands = list
        yield made


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to give a directory to another group")
@pytest.mark.parametrize("deploys", [True, False], ids=["deploy", "pull"])
def test_new_entries_keep_getting_the_group_of_the_destination(machine, server, deploys):
    machine.dest.mkdir()
    os.chown(machine.dest, -1, GROUP)
    machine.dest.chmod(0o2775)
    tree = machine.current if deploys else machine.dest
    for number in (1, 2, 3):
        machine.publish(release(number) | {f"lib/new-{number}": b"x", f"lib/deep/{number}/page": b"x"})
        run(*(machine.arguments() if deploys else ["pull", machine.dest]), server=server)
        assert {path.stat().st_gid for path in [tree, *tree.rglob("*")]} == {GROUP}
    run("verify", tree, server=server)


@pytest.mark.parametrize("pushing", [(), ("--archive",)], ids=["plain", "archive"])
def test_a_set_user_id_bit_ends_with_its_tree(machine, pushing):
    def with_bit(top):
        return [path.name for path in top.rglob("*") if path.stat().st_mode & stat.S_ISUID]

    machine.flags += ["--keep=1"]
    machine.deploy(1, *pushing)
    (machine.current / "shell").write_bytes(b"added")
    for name in ("lib/0", "shell"):
        (machine.current / name).chmod(0o4644)
    # Unchanged times keep the archive's files linked.
    (machine.work / "source/number").write_bytes(b"2")
    machine.publish_from(machine.work / "source", *pushing)
    machine.sync()
    assert machine.result(2)["switched"] and not with_bit(machine.dest)
    (machine.current / "lib/1").chmod(0o4644)
    machine.sync()
    assert machine.result(2)["switched"] and not with_bit(machine.dest)
