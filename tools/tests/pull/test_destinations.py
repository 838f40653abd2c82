"""Pulls into destinations that are in use, damaged or unusual."""

import os
import subprocess
import sys

import pytest

from file_trees import read_tree
from local_files import run_unprivileged, write_tree
from shared_server import own_keyspace
from streamdiff_tools import run, run_json, wait_until

FILES = {"app": b"version 1", "a/b/deep": b"deep", "other": b"x" * 5000}

server = own_keyspace


@pytest.fixture
def trees(server, tmp_path):
    source, dest = write_tree(tmp_path / "source", FILES), tmp_path / "dest"
    run("push", source, server=server)
    run("pull", dest, server=server)
    return source, dest


def test_a_growing_log_stays_and_the_rest_arrives(trees, server):
    source, dest = trees
    run("push", write_tree(source, {"app": b"version 2"}), server=server)
    log = dest / "log"
    log.touch()
    os.truncate(log, 8 << 30)  # sparse, and too long to be read between two writes
    script = "import os, time\nwhile True: os.write(1, b'line'); time.sleep(0.002)"
    with log.open("ab") as output, subprocess.Popen([sys.executable, "-c", script], stdout=output) as writer:
        try:
            wait_until(lambda: log.stat().st_size > 8 << 30, 60, "the first line")
            kept = run_json("pull", dest, server=server)
            result = run_json("pull", dest, "--delete", server=server, codes=(2,))
        finally:
            writer.kill()
    assert (kept["entries_changed"], kept["entries_kept"]) == (1, 1)
    assert [each["path"] for each in result["skipped"]] == ["log"]
    assert (dest / "app").read_bytes() == b"version 2"
    log.unlink()


def test_directories_that_their_owner_cannot_list(trees, server):
    source, dest = trees
    run("push", write_tree(source, {"a/b/deep": b"new"}), server=server)
    write_tree(dest, {f"a/b/extra{n}": b"" for n in range(9)})
    for path in (dest / "a/b", dest / "a", dest):
        path.chmod(0o100)
    run_unprivileged("pull", dest, "--delete", server=server, code=5)
    assert [path.stat().st_mode & 0o777 for path in (dest / "a/b", dest / "a", dest)] == [0o100] * 3
    run_unprivileged("pull", dest, "--delete", "--delete-anyway", server=server)
    assert dest.stat().st_mode & 0o777 == 0o100
    dest.chmod(0o700)
    run("verify", dest, server=server)


def test_a_mode_change_keeps_the_inode_unless_a_backup_shares_it(trees, server, tmp_path):
    source, dest = trees
    os.link(dest / "other", tmp_path / "backup")
    before = (dest / "app").stat()
    for name in ("app", "other"):
        (source / name).chmod(0o710)
    run("push", source, server=server)
    assert run_json("pull", dest, server=server)["entries_changed"] == 2
    assert (dest / "app").stat().st_ino == before.st_ino
    assert (tmp_path / "backup").stat().st_mode == before.st_mode
    run("verify", dest, server=server)


def test_a_cut_last_line_is_repaired(server, tmp_path):
    lines = '{"key":"a","value":"1"}\n{"key":"b","value":"é\\n"}\n'.encode()
    run("push", "-", stdin=lines, text=False, server=server)
    dest = tmp_path / "dest"
    for content in [*(lines[:end] for end in (1, 27, -6, -4, -2)), lines + b'{"ke', lines[:30] + bytes(99)]:
        dest.write_bytes(content)
        assert "incomplete" in run("pull", dest, server=server).stderr
        assert dest.read_bytes() == lines
    for content in (b"notes", b'{"setting":1}', b'{"key\n' + lines):
        dest.write_bytes(content)
        run("pull", dest, server=server, codes=(1,))
        assert dest.read_bytes() == content


def test_paths_need_not_be_utf8(server, tmp_path):
    base = tmp_path / os.fsdecode(b"caf\xe9")
    odd, reserved = os.fsdecode(b"\xff"), "\U0010feff"
    entry = b'{"key":"k","value":"v"}\n'
    source = write_tree(base / "source", {odd: entry, "\\xff": b"", "\\x5cxff": b"", "a\\b": b""})
    for name, path, flags in (("tree", source, []), ("lines", source / odd, []), ("file", source / odd, ["--file"])):
        dest = base / f"{name}{odd}{reserved}"
        assert "caf\\xe9" in run("push", path, *flags, "--keyspace", name, server=server).stdout
        run("pull", dest, *flags, "--keyspace", name, server=server)
        run("verify", dest, *flags, "--keyspace", name, server=server)
        assert (dest / odd if name == "tree" else dest).read_bytes() == entry
    listed = run("scan", "--keyspace", "tree", server=server).stdout.split()
    assert listed == ["\\x5cx5cxff", "\\x5cxff", "a\\b", "\\xff"]


@pytest.mark.main_rows("flags0")
@pytest.mark.parametrize("flags", [[], ["--no-delete"], ["--exclude", "new"]])
def test_a_dry_run_reports_the_size_of_the_pull(trees, server, tmp_path, flags):
    source, dest = trees
    (source / "other").unlink()
    new = {"app": bytes(300_000), **{f"new/{n}": b"x" * n for n in range(70)}}
    run("push", write_tree(source, new), server=server)
    for path in (dest, tmp_path / "missing"):
        planned = run_json("pull", path, "--dry-run", *flags, server=server)
        run("pull", path, *flags, server=server)
        assert planned["bytes_logical"] == sum(map(len, read_tree(path).values()))
