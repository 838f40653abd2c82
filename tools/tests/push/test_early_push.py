"""A push to a missing or empty keyspace sends while it scans. Each test holds the scan at the source's last file."""

import contextlib
import errno
import fcntl
import json
import random
import signal
from pathlib import Path

import pytest

from background_command import BackgroundCommand, held_command
from broken_disk_shim import shim
from idle_processes import wait_until_idle
from local_files import write_tree
from proxy_faults import Hold
from streamdiff_tools import run, run_json, status
from tcp_proxy import Proxy
from unfinished_pushes import described, is_marked, write_release

LARGE_FILES = 6
LARGE_BYTES = 1_500_000
FILES = LARGE_FILES + 4
# What a push reads of each file of equal size, to find copies.
SAMPLE_BYTES = 512


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    return shim(tmp_path_factory.mktemp("shim"), Path(__file__).parents[1] / "shims/held_read.c")


@pytest.fixture
def source(tmp_path):
    """Just enough bytes for a push to begin early."""
    choice = random.Random(1)
    directory = tmp_path / "source"
    (directory / "a/empty").mkdir(parents=True)
    (directory / "a/link").symlink_to("nowhere")
    (directory / "a/nothing").touch()
    (directory / "a.log").write_text("sorts between a and a/")
    for number in range(LARGE_FILES):
        (directory / f"large-{number}").write_bytes(choice.randbytes(LARGE_BYTES))
    (directory / "z-held").write_text("the scan waits here")
    return directory


class HeldPush:
    def __init__(self, command, gate, server, reads):
        self.command = command
        self.gate = gate
        self.server = server
        self.reads = reads

    def bytes_read(self, name):
        lines = self.reads.read_text().split("\n")[:-1]
        return sum(int(count) for file, count in map(str.split, lines) if file == name)

    def has_scanned(self, name):
        """While one thread waits at the last file, others may still read. They check a file before they close it."""
        descriptors = Path(f"/proc/{self.command.process.pid}/fd")
        with contextlib.suppress(FileNotFoundError):
            return self.bytes_read(name) >= LARGE_BYTES and all(
                each.readlink().name != name for each in list(descriptors.iterdir())
            )
        return False

    def wait_for_entries(self):
        self.command.wait_until(lambda: described(self.server).get("entries"), "the first entries")

    def finish(self, failure=None):
        """Lets the scan continue, or fail with an errno. Returns the exit code."""
        if failure:
            self.gate.write(str(failure))
            self.gate.flush()
        fcntl.flock(self.gate, fcntl.LOCK_UN)
        return self.command.process.wait(90)

    @property
    def summary(self):
        return self.command.lines()[-1]

    @property
    def errors(self):
        return self.command.stderr.read_text()


@pytest.fixture
def held(tmp_path, library, server):
    @contextlib.contextmanager
    def start(source, *flags, through=server):
        reached, reads = tmp_path / "reached", tmp_path / "reads"
        reads.touch()
        with (tmp_path / "gate").open("w") as gate:
            fcntl.flock(gate, fcntl.LOCK_EX)
            prefix = ["env", f"LD_PRELOAD={library}", f"HELD_GATE={gate.name}", f"HELD_REACHED={reached}"]
            prefix.append(f"HELD_READS={reads}")
            with BackgroundCommand(tmp_path, "push", source, "--json", *flags, server=through, prefix=prefix) as push:
                push.wait_until(reached.exists, "the scan of the last file")
                yield HeldPush(push, gate, server, reads)

    return start


@pytest.fixture
def late(held, server):
    """A push whose session begins after the scan has stopped waiting for it, and so reads the files itself.

    It is yielded when the scan has finished with the file `scanned`.
    """

    @contextlib.contextmanager
    def start(source, scanned):
        hold = Hold(0)
        with Proxy(server.address, hold) as proxy, held(source, through=proxy) as push:
            push.command.wait_until(lambda: push.has_scanned(scanned), f"the scan of {scanned}")
            yield push, hold

    return start


def assert_complete(source, server, *flags):
    run("verify", source, *flags, server=server)
    assert not is_marked(server)


def push_elsewhere(source, server):
    """Takes longer than a held push would need to send something."""
    run("push", source, "--keyspace", "other", server=server)


@pytest.mark.main_rows("True")
@pytest.mark.parametrize("exists", [False, True])
def test_entries_arrive_during_the_scan_and_count_once(held, source, server, tmp_path, exists):
    if exists:
        (tmp_path / "nothing").mkdir()
        run("push", tmp_path / "nothing", server=server)
    (source / "large-0.tmp").write_text("excluded")
    with held(source, "--verbose", "--exclude", "*.tmp") as push:
        push.wait_for_entries()
        assert is_marked(server)
        assert push.finish() == 0, push.errors
    *changes, summary = push.command.lines()
    assert len({json.dumps(change) for change in changes}) == len(changes) == FILES
    assert (summary["mode"], summary["entries_changed"], summary["entries_total"]) == ("full", FILES, FILES)
    assert summary["root"] == described(server)["root"]
    assert summary["bytes_sent"] < 1.02 * summary["bytes_logical"]
    (source / "large-0.tmp").unlink()
    assert_complete(source, server)


@pytest.mark.parametrize("failure", [errno.EIO, errno.ENOMEM])
def test_the_next_push_continues_after_a_failed_read(held, source, server, failure):
    with held(source) as push:
        push.wait_for_entries()
        assert push.finish(failure) == 1
    assert "z-held" in push.errors
    # Without memory the push dies. After a bad sector it skips one file, and ends in order.
    assert is_marked(server) == (failure == errno.ENOMEM)
    if failure == errno.EIO:
        assert run_json("push", source, server=server)["entries_changed"] == 1
    else:
        assert run_json("push", source, server=server)["entries_changed"] < FILES
    assert_complete(source, server)


def test_a_killed_push_leaves_whole_files_and_the_mark(held, source, server, tmp_path):
    with held(source) as push:
        push.command.wait_until(lambda: described(server).get("bytes", 0) > 4_000_000, "two files")
        push.command.process.send_signal(signal.SIGKILL)
    assert run_json("pull", tmp_path / "copy", "--accept-loss", server=server)["unfinished_push"]
    pulled = list((tmp_path / "copy").glob("large-*"))
    assert pulled
    assert all(file.read_bytes() == (source / file.name).read_bytes() for file in pulled)


def test_a_file_that_changes_while_it_is_read_is_read_again(held, source, server):
    (source / "z-held").write_bytes(random.Random(2).randbytes(3_000_000))
    with held(source) as push:
        push.wait_for_entries()
        with (source / "z-held").open("r+b") as opened:
            opened.write(b"another start")
            opened.truncate(2_500_000)
        assert push.finish() == 0, push.errors
    assert push.summary["entries_changed"] == FILES
    assert_complete(source, server)


@pytest.mark.main_rows("large-2")
@pytest.mark.parametrize("name", ["large-0", "large-2"])
def test_a_file_that_changes_before_it_is_sent_is_read_again(late, source, server, name):
    with late(source, name) as (push, hold):
        scanned = push.bytes_read(name)
        (source / name).write_bytes(b"another content")
        hold.resume()
        # The change ends the session, possibly before the server has applied any entry.
        push.command.wait_until(lambda: push.bytes_read(name) > scanned, "the session to meet the changed file")
        assert push.finish() == 0, push.errors
    assert push.summary["entries_changed"] == FILES
    assert_complete(source, server)


@pytest.mark.parametrize("flags", [[], ["--atomic"]], ids=["plain", "atomic"])
def test_a_file_that_was_read_before_its_writer_had_written_is_read_again(held, source, server, flags):
    with (source / "a/nothing").open("wb") as writer, held(source, *flags) as push:
        push.command.wait_until(lambda: push.has_scanned("large-0"), "the file after the empty one")
        writer.write(b"the new content")
        writer.close()
        assert push.finish() == 0, push.errors
    assert (push.summary["entries_changed"], push.errors) == (FILES, "")
    assert push.summary.get("version") == (1 if flags else None)
    assert_complete(source, server)


def test_an_update_sends_the_rest_of_a_file_that_was_half_written(held, source, server):
    (source / "z-held").rename(source / "z")
    run("push", source, server=server)
    (source / "z").rename(source / "z-held")
    with (source / "large-0").open("wb", buffering=0) as writer:
        writer.write(random.Random(3).randbytes(LARGE_BYTES))
        with held(source) as push:
            push.command.wait_until(lambda: push.has_scanned("large-0"), "the scan of the first half")
            writer.write(b"the second half")
            writer.close()
            assert push.finish() == 0, push.errors
    assert push.errors == ""
    assert_complete(source, server)


@pytest.mark.parametrize("is_first", [True, False], ids=["first", "update"])
def test_files_that_go_or_move_during_the_scan_fail_nothing(held, source, server, is_first):
    for number in range(600):
        write_tree(source, {f"zz/{number}": b"%d" % number})
    if not is_first:
        (source / "z-held").rename(source / "z")
        run("push", source, server=server)
        (source / "z").rename(source / "z-held")
    with held(source, "--checksum") as push:
        (source / "zz/599").unlink()
        (source / "zz").rename(source / "a/moved")
        assert push.finish() == 0, push.errors
    assert push.errors == "" and not is_marked(server)
    # A push that had read everything before the move has the former names.
    names = run("ls", "-R", server=server).stdout
    assert all(f"zz/{number}\n" in names or f"moved/{number}\n" in names for number in range(599))


def test_a_file_that_stays_open_is_not_sent_beside_the_scan(source, server):
    with (source / "large-3").open("ab"):
        assert "large-3: is open for writing" in run("push", source, server=server, codes=(2,)).stderr
    assert "large-3" not in run("ls", server=server).stdout and not is_marked(server)
    assert run("verify", source, "--exclude=large-3", server=server).stderr == ""
    assert run("push", source, server=server).stderr == ""
    assert_complete(source, server)


def test_a_writer_that_begins_during_the_upload_replaces_nothing(tmp_path, server):
    source = tmp_path / "update"
    source.mkdir()
    (source / "z").write_text("whole")
    run("push", source, server=server)
    (source / "large").write_bytes(random.Random(4).randbytes(24 << 20))
    (source / "z").write_bytes(random.Random(5).randbytes(100_000))
    with held_command(tmp_path, "push", source, server=server, after=100_000) as (push, hold):
        with (source / "z").open("wb"):
            hold.resume()
            assert push.process.wait(90) == 2, push.stderr.read_text()
        assert "z: is open for writing" in push.stderr.read_text()
    assert run("get", "z", server=server).stdout == "whole"
    run("verify", source, "--exclude=z", server=server)


def test_a_cut_connection_is_continued_by_comparison(held, source, server):
    hold = Hold(4_000_000)
    with Proxy(server.address, hold) as proxy, held(source, through=proxy) as push:
        hold.wait()
        push.wait_for_entries()
        hold.cut()
        assert push.finish() == 0, push.errors
    assert (push.summary["mode"], push.summary["entries_changed"]) == ("full", FILES)
    assert_complete(source, server)


def test_another_writer_waits(held, source, server):
    with held(source) as push:
        push.wait_for_entries()
        refused = run("push", source / "a", "--wait", "0s", "--delete-anyway", server=server, codes=(1,))
        assert "writ" in refused.stderr
        assert push.finish() == 0, push.errors
    assert_complete(source, server)


def test_the_guard_protects_what_another_push_writes_after_a_cut(held, source, server, tmp_path):
    hold = Hold(4_000_000)
    with Proxy(server.address, hold) as proxy, held(source, through=proxy) as push:
        hold.wait()
        hold.cut()
        root = run_json("push", write_release(tmp_path / "other", 1), "--delete-anyway", server=server)["root"]
        assert push.finish() == 5, push.errors
    assert described(server)["root"] == root


def test_a_keyspace_with_entries_is_not_changed_before_the_guard(held, source, server, tmp_path):
    root = run_json("push", write_release(tmp_path / "other", 1), server=server)["root"]
    with held(source) as push:
        push_elsewhere(source, server)
        assert push.finish() == 5, push.errors
    assert described(server)["root"] == root
    assert not is_marked(server)


@pytest.mark.main_rows("--dry-run", "--no-delete")
@pytest.mark.parametrize(
    "flags", [["--dry-run"], ["--atomic", "--no-delete"], ["--archive"], ["--no-delete"]], ids=" ".join
)
def test_these_pushes_write_nothing_before_the_scan_ends(held, source, server, flags):
    with held(source, *flags) as push:
        push_elsewhere(source, server)
        assert described(server) == {}
        assert push.finish() == 0, push.errors
    assert push.summary["entries_changed"] == FILES


def drafted_bytes(server):
    return sum(pack.stat().st_size for pack in Path(server.data_dir).rglob("*.pack"))


def test_a_first_atomic_push_reads_once_and_shows_nothing_before_its_root(held, source, server, tmp_path):
    with held(source, "--atomic", "--tag", "stable", "--message", "first") as push:
        push.command.wait_until(lambda: drafted_bytes(server) > 4_000_000, "two files in the draft")
        assert not described(server).get("entries")
        assert push.finish() == 0, push.errors
    # The files have equal sizes, so a sample of each has shown that they are no copies.
    assert {push.bytes_read(f"large-{number}") for number in range(LARGE_FILES)} == {LARGE_BYTES + SAMPLE_BYTES}
    assert (push.summary["mode"], push.summary["entries_changed"], push.summary["version"]) == ("full", FILES, 1)
    run("verify", source, "--at", "stable", server=server)


@pytest.mark.main_rows("kill", "other source")
@pytest.mark.parametrize("mishap", ["kill", "unreadable", "other source"])
def test_the_next_push_continues_the_draft_of_a_first_atomic_push(held, source, server, mishap):
    with held(source, "--atomic") as push:
        push.command.wait_until(lambda: drafted_bytes(server) > 6_000_000, "four files in the draft")
        if mishap == "unreadable":
            assert push.finish(errno.EIO) == 1
            assert "nothing was published" in push.errors
        else:
            push.command.process.kill()
    assert not described(server).get("entries")
    if mishap == "other source":
        for number in range(1, LARGE_FILES):
            (source / f"large-{number}").unlink()
        (source / "new").write_bytes(random.Random(2).randbytes(9_000_000))
    summary = run_json("push", source, "--atomic", server=server)
    assert summary["version"] == 1
    assert summary["bytes_sent"] < summary["bytes_logical"] - 1_000_000
    run("verify", source, server=server)


def test_a_first_atomic_push_survives_a_cut(held, source, server):
    hold = Hold(4_000_000)
    with Proxy(server.address, hold) as proxy, held(source, "--atomic", through=proxy) as push:
        hold.wait()
        hold.cut()
        assert push.finish() == 0, push.errors
    assert (push.summary["entries_changed"], push.summary["version"]) == (FILES, 1)
    run("verify", source, server=server)


def test_an_atomic_push_leaves_a_version_to_the_guard(held, source, server, tmp_path):
    root = run_json("push", write_release(tmp_path / "other", 1), "--atomic", server=server)["root"]
    with held(source, "--atomic") as push:
        assert push.finish() == 5, push.errors
    assert described(server)["root"] == root


def test_an_empty_versioned_keyspace_gets_one_version(held, source, server, tmp_path):
    (tmp_path / "nothing").mkdir()
    version = run_json("push", tmp_path / "nothing", "--atomic", server=server)["version"]
    with held(source) as push:
        push_elsewhere(source, server)
        assert described(server)["entries"] == 0
        assert push.finish() == 0, push.errors
    assert push.summary["version"] == version + 1


def test_a_release_that_is_switched_during_the_scan_is_replaced(held, source, server, tmp_path):
    """The newer release lacks most files, but the guard does not protect what the push itself has sent."""
    newer = write_release(tmp_path / "newer", 1)
    (newer / "large-0").write_text("new")
    current = tmp_path / "current"
    current.symlink_to(source)
    with held(current) as push:
        push.command.wait_until(lambda: described(server).get("bytes", 0) > 6_000_000, "four files")
        current.unlink()
        current.symlink_to(newer)
        assert push.finish() == 0, push.errors
    assert_complete(newer, server)


def test_a_push_does_not_continue_across_a_drop(held, source, server):
    with held(source) as push:
        push.wait_for_entries()
        run("drop", "default", "--yes", server=server)
        assert push.finish() != 0
    assert "drop" in push.errors
    assert not described(server).get("entries")


def test_a_piece_that_changes_behind_its_checksum_is_refused(late, source, server):
    """Adding the polynomial of CRC32C to a piece changes it behind the check of the sender."""
    with late(source, "large-0") as (push, hold):
        file = source / "large-0"
        start = file.read_bytes()[:5]
        with file.open("r+b") as opened:
            opened.write(bytes(a ^ b for a, b in zip(start, bytes.fromhex("f176ec0501"), strict=True)))
        scanned = push.bytes_read("large-0")
        hold.resume()
        push.command.wait_until(lambda: push.bytes_read("large-0") > scanned + SAMPLE_BYTES, "the session's own read")
        # Before the refusal has arrived, the end of the scan would find the change, and read the file again.
        push.command.wait_until(lambda: not status(server)["sessions"], "the refusal")
        wait_until_idle(server.pid)
        wait_until_idle(push.command.process.pid)
        assert push.finish() == 1
    assert "does not have the digest in its key" in push.errors
    # Earlier entries may have arrived on their own.
    assert not described(server).get("entries") or is_marked(server)


@pytest.mark.exhaustive
def test_a_push_through_a_follower_begins_early_and_survives_its_leader(held, source, group):
    leader = group.leader()
    follower = next(replica for replica in group.replicas if replica is not leader)
    with held(source, through=follower) as push:
        push.command.wait_until(lambda: described(leader).get("entries"), "the first entries")
        leader.kill()
        assert push.finish() == 0, push.errors
    assert (push.summary["mode"], push.summary["entries_changed"]) == ("full", FILES)
    assert_complete(source, follower)
