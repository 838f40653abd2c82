"""After a full disk, a wrong scan cache or a skipped file, the next pull needs no help."""

import mmap
import os
import random
import shutil

import pytest

from background_command import BackgroundCommand, held_command
from local_files import wait_until_cacheable, write_tree
from shared_server import own_keyspace
from streamdiff_tools import run, run_json

server = own_keyspace


def test_a_failed_pull_does_not_leave_the_disk_full(server, tmp_path, small_disk):
    disk = small_disk(2)
    source = write_tree(tmp_path / "source", {"a": b"small", "core": random.Random(1).randbytes(3 << 20)})
    run("push", source, server=server)
    assert "No space" in run("pull", disk / "dest", server=server, codes=(1,)).stderr
    assert os.listdir(disk / "dest") == ["a"]


@pytest.mark.main_rows("zcore")
@pytest.mark.parametrize("name", ["core", "zcore"])
def test_the_partial_file_of_a_killed_pull_yields_its_space(server, tmp_path, small_disk, name):
    disk = small_disk(2)
    dest = disk / "dest"
    source = write_tree(tmp_path / "source", {name: random.Random(1).randbytes(3 << 20)})
    run("push", source, server=server)
    with held_command(tmp_path, "pull", dest, server=server, after=500_000, replies=True) as (pull, _):
        pull.wait_until(lambda: shutil.disk_usage(disk).used > 200_000, "a partial file")
    with pytest.raises(OSError, match="No space"):
        (disk / "filler").write_bytes(b"x" * (2 << 20))
    (source / name).unlink()
    run("push", write_tree(source, {"small": b"s" * 10_000}), "--delete-anyway", server=server)
    run("pull", dest, server=server)
    assert os.listdir(dest) == ["small"]
    run("verify", dest, server=server)


@pytest.fixture
def rotting(tmp_path, small_disk, monkeypatch):
    """A cacheable directory with `file`, and a memory mapping through which it changes without a new stamp."""
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(tmp_path / "cache"))
    root = write_tree(small_disk(4) / "tree", {"file": random.Random(2).randbytes(100_000), "other": b"other"})
    with open(root / "file", "r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[:1] = b"1"
        wait_until_cacheable()
        yield root, mapped


def rot(root, mapped):
    before = (root / "file").stat()
    mapped[:1] = b"2"
    if (root / "file").stat().st_ctime_ns != before.st_ctime_ns:
        pytest.skip("this kernel notes every write to a mapped page")


@pytest.mark.parametrize("name", ["file", "renamed"])
def test_a_pull_repairs_a_file_that_the_cache_is_wrong_about(server, tmp_path, rotting, name):
    dest, mapped = rotting
    run("push", dest, "--allow=open-files", server=server)
    # A push caches no open file.
    run("pull", dest, server=server)
    content = bytes(mapped) + (b"more" if name == "file" else b"")
    run("push", write_tree(tmp_path / "source", {name: content, "other": b"other"}), server=server)
    rot(dest, mapped)
    run("pull", dest, "--delete", server=server)
    assert (dest / name).read_bytes() == content
    run("verify", dest, server=server)


def test_a_push_forgets_a_wrong_cache_entry(server, rotting):
    source, mapped = rotting
    first = ("--keyspace", "first")
    run("push", source, *first, "--allow=open-files", server=server)
    run("pull", source, *first, server=server)
    rot(source, mapped)
    run("push", source, "--allow=open-files", server=server)
    run("verify", source, server=server)
    assert run_json("push", source, "--dry-run", "--allow=open-files", server=server)["mode"] == "equal"


def test_follow_retries_a_skipped_file(server, tmp_path):
    run("push", write_tree(tmp_path / "source", {"file": b"content", "same": b"same"}), server=server)
    dest = write_tree(tmp_path / "dest", {"same": b"same"})
    (dest / "file").mkdir()
    os.mkfifo(dest / "file/pipe")
    with BackgroundCommand(tmp_path, "pull", dest, "--delete", "--follow", "--json", server=server) as follower:
        follower.wait_until(follower.lines, "the first round")
        assert follower.lines()[0]["entries_skipped"] > 0
        (dest / "file/pipe").unlink()
        follower.wait_until(lambda: follower.lines()[-1]["entries_skipped"] == 0, "a round without skipped files")
    assert (dest / "file").read_bytes() == b"content"


def test_follow_outlasts_a_full_disk(server, tmp_path, small_disk):
    disk = small_disk(2)
    source = write_tree(tmp_path / "source", {"a": b"small"})
    run("push", source, server=server)
    (disk / "filler").write_bytes(b"x" * 1_500_000)
    content = random.Random(1).randbytes(1_000_000)
    with BackgroundCommand(tmp_path, "pull", disk / "dest", "--follow", "--json", server=server) as follower:
        follower.wait_until(follower.lines, "the first round")
        run("push", write_tree(source, {"large": content}), server=server)
        follower.wait_until(lambda: "No space" in follower.stderr.read_text(), "a full disk")
        (disk / "filler").unlink()
        follower.wait_until((disk / "dest/large").exists, "the file")
    assert (disk / "dest/large").read_bytes() == content
