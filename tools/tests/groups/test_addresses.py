"""Restored and moved members use their new addresses, and never affect the group that they were copied from."""

import contextlib
import select
import shutil
import socket

import pytest

from replica_group import Group, refused
from retries import eventually
from streamdiff_tools import Server, free_port, run, run_json, wait_until

ELECTION = ("--election", "2s")


def addresses(server):
    return [member["address"] for member in run_json("status", server=server)["members"]]


def wait_for_log(replica, text):
    wait_until(lambda: text in replica.log_text(), 30, f"{text!r} in the log of {replica.data_dir.name}")


@pytest.fixture
def stopped(group):
    """A stopped group in which every member holds k = original."""
    run("put", "k", "original", server=group)
    group.agreed()
    for replica in group.replicas:
        replica.stop()
    return group


@pytest.fixture
def clone(stopped, tmp_path):
    """Copies of all directories, with new addresses in --peers and --advertise. Not yet started."""
    with occupied(stopped):
        copy = Group(tmp_path / "clone")
    for original, replica in zip(stopped.replicas, copy.replicas, strict=True):
        shutil.copytree(original.data_dir, replica.data_dir)
        replica.arguments += ("--advertise", f"127.0.0.1:{replica.port}")
    yield copy
    copy.__exit__()


@contextlib.contextmanager
def occupied(group):
    """Listens at the addresses of a stopped group, and fails if any of them is called."""
    with contextlib.ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", each.port))) for each in group.replicas]
        yield
        assert not select.select(listeners, [], [], 0)[0], "an old address was called"


def restored(original, directory):
    """A copy of a stopped member that will start as a new group."""
    shutil.copytree(original.data_dir, directory)
    return Server(directory, "--force-new-group", run_json("check", "--data-dir", directory)["group"], *ELECTION)


@pytest.mark.main_rows("True")
@pytest.mark.parametrize("advertises", [True, False])
def test_forced_group_redirects_to_its_own_address(stopped, tmp_path, advertises):
    copy = restored(stopped.replicas[0], tmp_path / "restored")
    if advertises:
        copy.port = free_port()
        copy.arguments += ("--advertise", f"localhost:{copy.port}")
    # Forcing asks the former members once, before the copy is ready.
    with copy, occupied(stopped), Server(tmp_path / "new", "--node-id", "4", "--join", *ELECTION) as new:
        run("member", "add", f"4={new.address}", "--promote", server=copy)
        run("put", "k", "drill", server=new)
        assert run("get", "k", server=copy).stdout == "drill"
        assert addresses(new) == [f"localhost:{copy.port}" if advertises else copy.address, new.address]


def test_member_survives_calls_from_a_group_restored_from_its_backup(stopped, tmp_path):
    original = stopped.replicas[2]
    copy = restored(original, tmp_path / "restored")
    # The new member listens where the original expects member 1, and is connected to the original's twin.
    new = Server(tmp_path / "new", "--node-id", "1", "--join", *ELECTION)
    new.port = stopped.replicas[0].port
    with copy, new:
        run("member", "add", f"1={new.address}", "--promote", server=copy)
        original.start()
        stopped.replicas[1].start()
        wait_for_log(original, "belongs to group")
        run("put", "k", "drill", server=copy)
        assert eventually("get", "k", server=original).stdout == "original"
        assert [each.process.poll() for each in (original, copy, new)] == [None] * 3


def test_new_group_forms_at_an_address_that_another_group_still_calls(group, tmp_path):
    group.agreed()
    dead = group.replicas[0]
    (tmp_path / "other").mkdir()
    other = Group(tmp_path / "other", count=2)
    first, second = other.replicas
    first.port = dead.port
    peers = f"1={dead.address},2=127.0.0.1:{second.port}"
    for replica in other.replicas:
        replica.arguments = ("--node-id", str(replica.number), "--peers", peers, *ELECTION)
    dead.kill()
    with first:
        wait_for_log(first, "refuses this server")
        with second:
            run("put", "k", "other", server=other.leader())
    assert run("get", "k", server=group.leader(), codes=None).returncode == 1


def test_readdressed_clone_never_calls_the_stored_addresses(stopped, clone):
    expected = clone.address.split(",")
    late, *early = clone.replicas
    with occupied(stopped):
        for replica in clone.replicas:
            replica.arguments += ("--readdress",)
        # Without a quorum nothing is committed, and yet a restart without any flag keeps the new addresses.
        early[1].start().kill()
        early[1].arguments = ELECTION
        assert addresses(early[1].start()) == expected
        early[0].start()
        clone.leader()
        assert run("get", "k", server=clone).stdout == "original"
        late.start()
        for replica in clone.replicas:
            wait_for_log(replica, "the group has stored the addresses")
            run("put", "k", f"through {replica.number}", server=replica)
        run("verify", "--group", server=clone)
        for replica in clone.replicas:
            replica.stop()
            replica.arguments = ELECTION
            (replica.data_dir / "addresses").unlink()
        with clone:
            clone.leader()
            assert run("get", "k", server=clone).stdout == "through 3"
            assert [addresses(replica) for replica in clone.replicas] == [expected] * 3


def test_leftover_flag_does_not_undo_a_later_move(clone):
    for replica in clone.replicas:
        replica.arguments += ("--readdress",)
        replica.start()
    for replica in clone.replicas:
        wait_for_log(replica, "the group has stored the addresses")
    first, _, moved = clone.replicas
    moved.stop()
    moved.port = 0
    run("member", "add", f"3={moved.start().address}", server=first)
    clone.agreed()
    first.stop()
    clone.rejoin(first)
    assert addresses(first)[2] == moved.address


def test_wrong_flags_name_the_remedy(stopped, clone):
    replica = clone.replicas[0]
    with replica:
        assert "restart every member with --readdress, --peers and --advertise" in replica.log_text()
        assert addresses(replica) == stopped.address.split(",")
    for flags, message in [
        ((), "needs the new addresses"),
        (("--peers", clone.peers.rpartition(",")[0]), "no address for member 3"),
        (("--peers", clone.peers, "--advertise", "127.0.0.1:1"), "differs from 1="),
    ]:
        replica.arguments = ("--readdress", *flags)
        refused(replica, message, code=64)
    (replica.data_dir / "addresses").write_text("damaged\n")
    replica.arguments = ()
    refused(replica, "addresses are unreadable", code=3)
