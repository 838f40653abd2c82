"""A missing pack or a failing read costs nothing once it has passed."""

import pytest

from atomic_pushes import data_format
from file_trees import extract_tar, read_tree
from old_layouts import postpone_raise, refuse_packs
from retries import eventually
from rotten_bits import rot
from snapshots import WHOLE_CHUNKS, create
from streamdiff_tools import ROOT, Server, run, status, wait_until
from test_healing import content, heal, publish, pulled, release
from test_packs import packs
from test_repair import break_calls


@pytest.fixture
def copying_server(tmp_path, pieces_in):
    """An empty server that reads each piece that a release replaces, to copy it.

    That holds for a piece in a blob file, and for a piece in a pack while the directory has data format 9.
    """
    server = Server(tmp_path / "data")
    if pieces_in == "blobs":
        refuse_packs(tmp_path, server)
        with server:
            yield server
        return
    extract_tar(ROOT / "Tests/Fixtures/f445578c/channel.tar.xz", tmp_path)
    postpone_raise(tmp_path, server)
    with server:
        run("drop", "default", "--yes", server=server)
        yield server
    assert data_format(server) == 9


def publish_stable(server, work):
    """Leaves a stopped server with one flushed version."""
    old = release(work, "old", kept="a", model="b")
    publish(old, server, "--tag", "stable")
    server.stop()
    return old, release(work, "new", kept="a", model="c")


def take_packs(server, work):
    """Returns the function that puts them back."""
    sample = content("b")[1000:1016]
    taken = [(pack, pack.rename(work / pack.name)) for pack in packs(server) if sample in pack.read_bytes()]
    assert taken
    return lambda: [aside.rename(pack) for pack, aside in taken]


def test_a_push_while_a_pack_is_missing_keeps_the_old_version(server, tmp_path):
    old, new = publish_stable(server, tmp_path)
    put_back = take_packs(server, tmp_path)
    server.start()
    publish(new, server)
    assert "v1 (stable)" in run("pull", tmp_path / "lost", "--at", "stable", server=server, codes=(3,)).stderr
    # The replay replaces the pieces once more.
    server.kill()
    server.start()
    run("compact", server=server)
    put_back()
    create(server)
    run("compact", server=server)
    assert pulled(server, tmp_path / "stable", "--at", "stable") == read_tree(old)
    run("verify", "--deep", server=server)
    assert status(server)["alarms"] == []
    server.stop()
    run("check", "--data-dir", server.data_dir)  # reads the snapshot too


@pytest.mark.quick
@pytest.mark.main_rows("missing-packs", "EIO-blobs")
@pytest.mark.parametrize(("fault", "pieces_in"), [("missing", "packs"), ("EIO", "packs"), ("EIO", "blobs")])
def test_a_push_that_has_to_read_an_absent_piece_is_refused(fault, pieces_in, copying_server, tmp_path):
    server = copying_server
    old, new = publish_stable(server, tmp_path)
    if fault == "missing":
        end_fault = take_packs(server, tmp_path)
        server.start()
    else:
        switch = break_calls(server, tmp_path, "read", ".blob" if pieces_in == "blobs" else ".pack")
        postpone_raise(tmp_path, server)  # `break_calls` has replaced the shim of the fixture
        end_fault = switch.unlink
        server.start()
        switch.touch()
    refusal = publish(new, server, codes=(3,)).stderr
    assert ("put it back" if fault == "missing" else "Input/output error") in refusal
    run("put", "key", "value", "--keyspace", "other", server=server)
    end_fault()
    publish(new, server)
    assert pulled(server, tmp_path / "stable", "--at", "stable") == read_tree(old)


def test_a_replay_waits_for_a_missing_pack_and_resumes(copying_server, tmp_path):
    server = copying_server
    old, new = publish_stable(server, tmp_path)
    server.start()
    publish(new, server)
    server.kill()
    put_back = take_packs(server, tmp_path)
    server.start()
    reason = wait_until(lambda: status(server)["read_only"], 60, "the halt")
    assert "put it back" in reason and "writes resume" in reason
    put_back()
    put = ("put", "key", "value", "--keyspace", "other")
    wait_until(lambda: run(*put, server=server, codes=None).returncode == 0, 60, "a write", pause=0.2)
    assert pulled(server, tmp_path / "stable", "--at", "stable") == read_tree(old)
    assert pulled(server, tmp_path / "head", "--at", "@newest") == read_tree(new)


def test_a_rotten_piece_that_nothing_names_blocks_nothing(server, tmp_path):
    source = release(tmp_path, "source", kept="a", model="b")
    run("push", source, *WHOLE_CHUNKS, server=server)
    rot(server, content("b"))
    run("verify", "--deep", server=server, codes=(3,))
    run("push", release(tmp_path, "without", kept="a"), "--delete-anyway", server=server)
    run("push", source, *WHOLE_CHUNKS, server=server)
    assert pulled(server, tmp_path / "copy", "--at", create(server)) == read_tree(source)
    run("verify", "--deep", server=server)
    assert status(server)["alarms"] == []


def test_the_first_member_add_keeps_the_alarm(server, tmp_path):
    publish(release(tmp_path, "old", model="b"), server)
    rot(server, content("b"))
    run("verify", "--deep", server=server, codes=(3,))
    with Server(tmp_path / "new", "--node-id", "2", "--join") as new:
        run("member", "add", f"2={new.address}", server=server)
        assert any('"model"' in alarm["problem"] for alarm in status(server)["alarms"])


def test_a_new_member_fills_after_a_repair_although_the_log_is_still_rotten(server, tmp_path):
    old = release(tmp_path, "old", kept="a", model="b")
    publish(old, server)
    rot(server, content("b"))
    assert heal(old, server)["healed"] == 1
    with Server(tmp_path / "new", "--node-id", "2", "--join") as new:
        run("member", "add", f"2={new.address}", "--promote", server=server)
        assert status(new)["counters"]["copies_taken"] == 1 and "does not match its checksum" in server.log_text()
        eventually("verify", "--group", server=server)
        run("verify", "--deep", server=new)
        assert status(server)["alarms"] == [] and status(server)["counters"]["copies_taken"] == 0
