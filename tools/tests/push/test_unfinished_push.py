"""A directory keyspace without versions says when a push has left it half changed."""

import contextlib
import os
import signal
import subprocess

import grpc
import pytest

from background_command import BackgroundCommand
from file_trees import extract_tar, read_tree
from mirrors import FollowingMirror, mirror_command
from monitoring import HTTP_FLAGS, metrics, page_status
from proxy_faults import Hold
from stock_files import FilesClient, module
from streamdiff_tools import BINARY, ROOT, Server, freeze, run, run_json, status, wait_until
from tcp_proxy import Proxy
from test_disk_space import leave_free
from unfinished_pushes import MOST_OF_A_RELEASE, described, held_push, interrupt_push, is_marked, write_release

FIXTURE = ROOT / "Tests/Fixtures/unfinished-push/data.tar.xz"
WARNING = "unfinished push"
RESCUE = ("--accept-loss", "--wait=0s")


@pytest.fixture
def old(tmp_path):
    return write_release(tmp_path / "old", 1)


@pytest.fixture
def new(tmp_path):
    return write_release(tmp_path / "new", 2)


@pytest.fixture
def site(tmp_path, old):
    """A server whose default keyspace has the old release."""
    with Server(tmp_path / "site", *HTTP_FLAGS) as server:
        run("push", old, server=server)
        yield server


@contextlib.contextmanager
def running_push(source, server):
    """A running push. Calling the result lets it complete."""
    with held_push(source, server) as (push, hold):

        def complete():
            hold.resume()
            assert push.wait(60) == 0, push.stderr.read()

        yield complete


def reports(*command, server=None, codes=(0,)):
    """Whether the command reports the mark. Its warning and its JSON must agree."""
    done = run(*command, "--json", server=server, codes=codes)
    is_reported = '"unfinished_push":true' in done.stdout.replace(" ", "")
    assert (WARNING in done.stderr) == is_reported, done.stderr
    return is_reported


@pytest.mark.main_rows("9")
@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGKILL])
def test_readers_report_an_interrupted_push_until_one_completes(tmp_path, site, old, new, how):
    def readers(verify_code):
        return [
            reports("pull", tmp_path / "copy", *RESCUE, server=site),
            reports("pull", tmp_path / "copy", *RESCUE, "--dry-run", "--exclude", "file-00", server=site),
            reports("verify", new, server=site, codes=(verify_code,)),
            reports("snapshot", "export", tmp_path / "export", server=site),
            WARNING in run("status", server=site).stdout,
            is_marked(site),
            page_status(site)["keyspaces"][0]["unfinished_push"],
        ]

    assert not is_marked(site)
    interrupt_push(new, site, how)
    site.kill()
    site.start()
    assert all(readers(3))
    assert metrics(site)["unfinished_pushes"] == 1
    run("push", new, "--dry-run", server=site)
    assert is_marked(site)
    run("push", new, server=site)
    assert not any(readers(0))
    assert read_tree(tmp_path / "copy") == read_tree(new)


@pytest.mark.main_rows("flags0")
@pytest.mark.parametrize("flags", [(), ("--no-delete",), ("--exclude", "file-01")])
def test_any_completed_push_clears_the_mark(tmp_path, site, new, flags):
    interrupt_push(new, site)
    run("pull", tmp_path / "copy", *RESCUE, server=site)
    if flags:
        (tmp_path / "copy/file-01").unlink()
    run("push", tmp_path / "copy", *flags, server=site)
    assert not is_marked(site)
    assert reports("pull", tmp_path / "copy", server=site) is False
    assert (tmp_path / "copy/file-01").exists()


def test_pushes_that_change_nothing_or_leave_entries_alone_leave_no_mark(tmp_path, site, new):
    (tmp_path / "small").mkdir()
    (tmp_path / "small/extra").write_text("extra")
    root = described(site)["root"]
    run("push", tmp_path / "small", server=site, codes=(5,))
    assert (described(site)["root"], is_marked(site)) == (root, False)
    run("push", tmp_path / "small", "--no-delete", server=site)
    assert not is_marked(site)
    run("push", new, "--exclude", "extra", server=site)
    assert not is_marked(site)


def test_a_push_that_a_full_disk_refuses_leaves_no_mark(tmp_path, small_disk, old, new):
    with Server(small_disk(256) / "data") as server:
        run("push", old, server=server)
        root = described(server)["root"]
        leave_free(server, 24)
        assert "read-only" in run("push", new, server=server, codes=(5,)).stderr
        assert (described(server)["root"], is_marked(server)) == (root, False)


def push_with_unreadable_file(source, server):
    (source / "secret").touch(mode=0)
    unprivileged = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] if os.geteuid() == 0 else []
    command = [*unprivileged, BINARY, "push", source, "--server", server.address]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert done.returncode == 1 and "secret" in done.stderr, done.stderr


def test_a_push_that_skips_a_file_is_finished(tmp_path, site, new):
    interrupt_push(new, site)
    for _ in range(2):
        push_with_unreadable_file(new, site)
        assert not is_marked(site)
    (new / "secret").unlink()
    assert not reports("pull", tmp_path / "copy", server=site)
    assert read_tree(tmp_path / "copy") == read_tree(new)


def test_an_adopted_version_stays_unfinished(tmp_path, site, new):
    interrupt_push(new, site)
    run("snapshot", "export", tmp_path / "export", server=site)
    run("push", new, "--atomic", server=site)
    assert not reports("pull", tmp_path / "copy", server=site)
    assert WARNING in run("pull", tmp_path / "copy", "--at", "v1", server=site, codes=(5,)).stderr
    assert reports("pull", tmp_path / "copy", "--at", "v1", *RESCUE, server=site)
    assert WARNING in run("push", tmp_path / "export", server=site, codes=(5,)).stderr
    assert not is_marked(site)


def test_a_drop_removes_the_mark(tmp_path, site, new):
    interrupt_push(new, site)
    run("drop", "default", "--yes", server=site)
    (tmp_path / "empty").mkdir()
    run("push", tmp_path / "empty", server=site)
    assert not is_marked(site)


def test_snapshots_exports_and_restores_keep_the_mark(tmp_path, site, new):
    clean = run_json("snapshot", "create", server=site)["index"]
    interrupt_push(new, site)
    mixed = run_json("snapshot", "create", server=site)
    run("push", new, server=site)
    site.stop()
    site.start()
    listed = run_json("snapshot", "list", server=site)["snapshots"]
    assert [each["unfinished_push"] for each in listed] == [False, True]
    assert reports("snapshot", "list", server=site)
    assert WARNING in run("pull", tmp_path / "copy", "--at", mixed["index"], server=site, codes=(5,)).stderr
    assert reports("pull", tmp_path / "copy", "--at", mixed["index"], *RESCUE, server=site)
    assert not reports("pull", tmp_path / "copy", "--at", clean, server=site)
    assert reports("snapshot", "export", tmp_path / "export", "--at", mixed["index"], server=site)

    assert WARNING in run("snapshot", "rollback", mixed["index"], server=site).stderr
    assert (described(site)["root"], is_marked(site)) == (mixed["keyspaces"][0]["root"], True)
    run("snapshot", "rollback", clean, server=site)
    assert not is_marked(site)
    run("push", tmp_path / "export", "--keyspace", "other", "--from-keyspace", "default", server=site)
    assert is_marked(site, "other")

    assert reports("snapshot", "restore", tmp_path / "export", "--data-dir", tmp_path / "restored")
    with Server(tmp_path / "restored") as restored:
        assert is_marked(restored)
        run("push", new, server=restored)
        assert not is_marked(restored)


def test_recorded_marks_are_still_read(tmp_path):
    """The fixture's keyspace has exactly the file `a`, and the mark."""
    extract_tar(FIXTURE, tmp_path)
    assert reports("snapshot", "verify", tmp_path / "export")
    with Server(tmp_path / "data") as server:
        assert reports("snapshot", "list", server=server)
        assert reports("pull", tmp_path / "copy", *RESCUE, server=server)
        assert read_tree(tmp_path / "copy") == {"a": b"a\n"}
        # Equal roots complete a push, and a marked source marks an equal keyspace.
        assert run_json("push", tmp_path / "copy", server=server)["mode"] == "equal"
        assert not is_marked(server)
        assert run_json("push", tmp_path / "export", server=server)["mode"] == "equal"
        assert is_marked(server)


def test_a_mirror_target_has_the_mark_while_its_content_is_unfinished(tmp_path, site, server, new):
    run(*mirror_command(site, server))
    assert not is_marked(server)
    with FollowingMirror(tmp_path, site, server):
        interrupt_push(new, site)
        wait_until(lambda: described(server)["root"] == described(site)["root"], 60, "a round")
        assert is_marked(server)
        run("push", new, server=site)
        wait_until(lambda: not is_marked(server), 60, "the end of the mark")
        assert described(server)["root"] == described(site)["root"]


def test_a_half_applied_mirror_round_marks_the_target(tmp_path, site, server):
    hold = Hold(MOST_OF_A_RELEASE)
    with Proxy(server.address, hold) as proxy, BackgroundCommand(tmp_path, *mirror_command(site, proxy)) as mirror:
        hold.wait()
        mirror.wait_until(lambda: described(server).get("entries"), "a part of the round")
        assert is_marked(server)
        hold.resume()
        assert mirror.process.wait(60) == 0
    assert not is_marked(server)


@pytest.mark.quick
def test_a_follower_writes_only_completed_pushes(tmp_path, site, old, new):
    with BackgroundCommand(tmp_path, "pull", tmp_path / "copy", "--follow", "--json", server=site) as follower:
        follower.wait_until(follower.lines, "the first round")
        roots = {described(site)["root"]}
        with running_push(new, site) as complete:
            follower.wait_until(lambda: "waiting" in follower.stderr.read_text(), "the wait")
            assert read_tree(tmp_path / "copy") == read_tree(old)
            complete()
        roots.add(described(site)["root"])
        follower.wait_until(lambda: {line["root"] for line in follower.lines()} >= roots, "the second round")
        assert {(line["root"], line["unfinished_push"]) for line in follower.lines()} == {(r, False) for r in roots}
        assert read_tree(tmp_path / "copy") == read_tree(new)


def test_a_follower_stops_waiting_and_notices_a_completion_without_changes(tmp_path, site, new):
    command = ("pull", tmp_path / "copy", "--follow", "--wait", "200ms", "--json")
    with running_push(new, site), BackgroundCommand(tmp_path, *command, server=site) as follower:
        follower.wait_until(follower.lines, "a round during the push")
        assert follower.lines()[0]["unfinished_push"]
        site.kill()
        site.start()
        (tmp_path / "empty").mkdir()
        assert run_json("push", tmp_path / "empty", "--no-delete", server=site)["entries_changed"] == 0
        follower.wait_until(lambda: not follower.lines()[-1]["unfinished_push"], "a round after the push")


def test_a_single_pull_waits_for_a_running_push(tmp_path, site, old, new):
    copy = tmp_path / "copy"
    run("pull", copy, server=site)
    with running_push(new, site) as complete:
        assert "--wait" in run("pull", copy, "--wait=100ms", server=site, codes=(5,)).stderr
        with BackgroundCommand(tmp_path, "pull", copy, server=site) as pull:
            pull.wait_until(lambda: "waiting" in pull.stderr.read_text(), "the wait")
            assert read_tree(copy) == read_tree(old)
            complete()
            assert pull.process.wait(60) == 0
    assert read_tree(copy) == read_tree(new)


def test_no_pull_copies_the_remains_of_a_dead_push(tmp_path, site, old, new):
    copy = tmp_path / "copy"
    run("pull", copy, server=site)
    interrupt_push(new, site)
    for flags in ((), ("--dry-run", "--wait=0s")):
        assert "--accept-loss" in run("pull", copy, *flags, server=site, codes=(5,)).stderr
    with BackgroundCommand(tmp_path, "pull", copy, "--follow", "--json", "--wait=100ms", server=site) as follower:
        follower.wait_until(lambda: "stays as it is" in follower.stderr.read_text(), "the refusal")
        assert read_tree(copy) == read_tree(old)
        run("push", new, server=site)
        follower.wait_until(lambda: any("root" in line for line in follower.lines()), "a round after the push")
    assert read_tree(copy) == read_tree(new)


def test_automatic_snapshots_wait_for_a_running_push(site, new):
    with running_push(new, site) as complete:
        run("tune", "snapshot-entries=1", "snapshot-interval=1s", server=site)
        wait_until(lambda: "running push" in status(site)["snapshots"]["waiting"], 60, "the delay", pause=0.1)
        complete()
    wait_until(lambda: status(site)["snapshots"]["count"], 90, "a snapshot", pause=0.1)
    assert not reports("snapshot", "list", server=site)


def test_a_killed_push_does_not_hold_up_the_next_one_under_a_new_leader(group, old, new):
    run("push", old, server=group)
    leader = group.leader()
    with held_push(new, leader, "--chunk-max", "8KiB") as (push, _):
        assert "is being written" in run("push", old, "--wait", "0s", server=group, codes=(1,)).stderr
        push.kill()
        leader.kill()
    assert is_marked(group.leader())
    # Shorter than the timeout of a silent writer.
    run("push", new, "--wait", "20s", server=group)
    assert not is_marked(group.leader())


@pytest.mark.usefixtures("all_stubs")
def test_a_push_that_comes_back_late_still_resumes(site, new):
    def has_lost_its_writer():
        with grpc.insecure_channel(site.address) as channel:
            return FilesClient(channel).stat(b"").view.push_state == module("streamdiff_pb2").PUSH_STATE_UNFINISHED

    with held_push(new, site) as (push, hold):
        freeze(push.pid)
        site.kill()
        site.start()
        wait_until(has_lost_its_writer, 60, "the release of the writer", pause=0.1)
        assert is_marked(site)
        hold.resume()
        push.send_signal(signal.SIGCONT)
        assert push.wait(60) == 0, push.stderr.read()
    assert not reports("verify", new, server=site)
