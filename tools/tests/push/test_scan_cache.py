"""The scan cache saves reads and never changes a result."""

import mmap
import os
import random
import re
import shutil
import subprocess
import time

import pytest

from local_files import wait_until_cacheable, write_tree
from shared_server import own_keyspace
from streamdiff_tools import BINARY, run, run_json, wait_until

server = own_keyspace


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch):
    monkeypatch.delenv("STREAMDIFF_CACHE_DIR")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return tmp_path / "cache/streamdiff/scans"


@pytest.fixture
def source(tmp_path, server):
    """A tree that has been pushed and cached."""
    rng = random.Random(1)
    files = {f"d{n % 7}/{n}.dat": rng.randbytes(rng.choice([0, 10, 10, 20_000])) for n in range(200)}
    root = write_tree(tmp_path / "source", files | {"one.dat": b"before", "d1-x": b"", "d10": b""})
    wait_until_cacheable()
    run("push", root, server=server)
    return root


def opened(*arguments, server):
    log = server.data_dir.parent / "opens"
    command = ["strace", "-f", "--seccomp-bpf", "-e", "trace=openat", "-o", log, BINARY, *arguments]
    subprocess.run([*command, "--server", server.address], check=True, capture_output=True)
    return set(re.findall(r'"(\w+\.dat)"', log.read_text()))


def test_only_changed_files_are_read(source, server):
    assert opened("push", source, server=server) == set()
    assert opened("pull", source, server=server) == set()
    for command in (["push", "--checksum"], ["pull", "--checksum"], ["verify"]):
        assert len(opened(*command, source, server=server)) == 201

    before = (source / "one.dat").stat()
    (source / "one.dat").write_bytes(b"after!")
    os.utime(source / "one.dat", ns=(before.st_atime_ns, before.st_mtime_ns))
    wait_until_cacheable()
    assert opened("push", source, server=server) == {"one.dat"}
    assert run("get", "one.dat", server=server).stdout == "after!"
    assert opened("push", source, server=server) == set()


def test_a_second_write_to_a_mapped_page_is_pushed(source, server):
    if not subprocess.check_output(["stat", "-f", "-c", "%T", source], text=True).startswith(("ext", "xfs", "btrfs")):
        pytest.skip("needs a file system that writes pages back")
    with open(source / "one.dat", "r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[:] = b"first!"
        wait_until_cacheable()
        run("push", source, "--allow=open-files", server=server)
        mapped[:] = b"second"
        run("push", source, "--allow=open-files", server=server)
    assert run("get", "one.dat", server=server).stdout == "second"


def test_a_file_that_had_just_changed_is_read_again(source, server):
    def pushes_a_recent_change():
        start = time.monotonic()
        (source / "one.dat").write_bytes(b"recent")
        run("push", source, server=server)
        return time.monotonic() - start < 1.9

    wait_until(pushes_a_recent_change, 60, "a push within two seconds of a write")
    assert opened("push", source, server=server) == {"one.dat"}


def test_changes_of_links_and_directories_alone_are_found(source, server):
    for target in ("a", "b"):
        (source / "link").unlink(missing_ok=True)
        (source / "link").symlink_to(target)
        assert run_json("push", source, server=server)["entries_changed"] == 1
    (source / "d1").chmod(0o710)
    run("push", source, server=server)
    run("verify", source, server=server)


def test_the_updated_tree_equals_that_of_a_full_scan(source, server):
    rng = random.Random(2)
    changes = [
        lambda path: path.unlink(),
        lambda path: path.chmod(0o600),
        lambda path: path.write_bytes(rng.randbytes(50_000)),
        lambda path: path.with_name(f"link{rng.random()}").symlink_to(path.name),
        lambda path: path.parent.rename(source / f"moved{rng.random()}"),
    ]
    for _ in range(8):
        for change in rng.choices(changes, k=3):
            change(rng.choice(sorted(source.glob("*/*.dat"))))
        run("push", source, "--dry-run", "--no-delete", "--exclude", f"{rng.randrange(10)}*", server=server)
        run("push", source, "--delete-anyway", server=server)
        run("verify", source, server=server)


def test_a_broken_cache_only_costs_time(source, server, cache, monkeypatch):
    def push_is_equal():
        done = run("push", source, "--json", server=server)
        return '"equal"' in done.stdout and not done.stderr

    [file] = cache.iterdir()
    good = file.read_bytes()
    assert file.stat().st_mode & 0o077 == 0
    idle, foreign = cache / f"{'0' * 64}.scan", cache / "notes.scan"
    for path in (idle, foreign):
        path.touch()
        os.utime(path, (0, 0))
    for damaged in (b"", good[:-9], good[:900] + bytes([good[900] ^ 1]) + good[901:]):
        file.write_bytes(damaged)
        assert push_is_equal()
        assert file.read_bytes() == good
    assert set(cache.iterdir()) == {file, foreign}

    shutil.rmtree(cache)
    cache.write_text("not a directory")
    assert push_is_equal()

    monkeypatch.setenv("XDG_CACHE_HOME", str(source / ".cache"))
    assert push_is_equal()
    assert not (source / ".cache").exists()
    assert run_json("push", source, "--exclude", "/.cache/", server=server)["mode"] == "equal"
    assert list(source.glob(".cache/streamdiff/scans/*.scan"))
