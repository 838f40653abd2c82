"""A directory transfer grants no right that the source or the replaced file withheld, and reports what it drops."""

import os
import struct
import subprocess

import pytest

from local_files import run_unprivileged, wait_until_cacheable, write_tree
from shared_server import own_keyspace
from streamdiff_tools import run, run_json

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can set owners")

ACCESS, DEFAULT = "system.posix_acl_access", "system.posix_acl_default"

server = own_keyspace


def acl(owner, user_7, group, mask, others):
    entries = [(1, owner, -1), (2, user_7, 7), (4, group, -1), (16, mask, -1), (32, others, -1)]
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)


def mode(path):
    return path.stat().st_mode & 0o7777


def permissions(path):
    attributes = {name: os.getxattr(path, name) for name in os.listxattr(path)}
    return mode(path), path.stat().st_uid, path.stat().st_gid, attributes


@pytest.mark.main_rows("flags0")
@pytest.mark.parametrize("flags", [[], ["--archive"]])
def test_a_dropped_acl_grants_nothing(server, tmp_path, flags, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(tmp_path / "cache"))
    source = write_tree(tmp_path / "source", {"shared": b"1", "denied": b"2", "folder/file": b"3"})
    lists = {"shared": acl(6, 6, 0, 6, 0), "denied": acl(6, 0, 4, 4, 4), "folder": acl(7, 7, 5, 7, 0)}
    for name, entries in lists.items():
        os.setxattr(source / name, ACCESS, entries)
    wait_until_cacheable()
    # The second push takes the files from the scan cache.
    for name in (f"read-{len(flags)}", f"cached-{len(flags)}"):
        pushed = run("push", source, "--keyspace", name, *flags, server=server)
        pulled = run("pull", tmp_path / name, "--keyspace", name, server=server)
        assert "--archive" in pushed.stderr + pulled.stderr
        assert [mode(tmp_path / name / entry) for entry in lists] == [0o600, 0o600, 0o750]
        for path in [tmp_path / name] + ([source] if flags else []):
            assert run_json("pull", path, "--keyspace", name, server=server)["entries_changed"] == 0
        run("verify", source, "--keyspace", name, server=server)
        assert {entry: os.getxattr(source / entry, ACCESS) for entry in lists} == lists


def test_an_acl_that_the_file_system_refuses_grants_nothing(server, tmp_path):
    source = write_tree(tmp_path / "source", {"shared": b"1"})
    os.setxattr(source / "shared", ACCESS, acl(6, 6, 0, 6, 0))
    run("push", source, "--archive", server=server)
    disk = tmp_path / "ramfs"
    disk.mkdir()
    if subprocess.run(["mount", "-t", "ramfs", "streamdiff-test", disk]).returncode:
        pytest.skip("needs the right to mount a ramfs")
    try:
        assert ACCESS in run("pull", disk, "--archive", server=server, codes=(2,)).stderr
        assert mode(disk / "shared") == 0o600
    finally:
        subprocess.run(["umount", "--lazy", disk], check=True)


@pytest.mark.parametrize("flags", [[], ["--archive"]])
def test_a_replaced_file_keeps_its_owner_and_acl(server, tmp_path, flags):
    names = ["owned", "listed", "setuid", "rotated"]
    source = write_tree(tmp_path / "source", {name: b"new" for name in [*names, "added"]} | {"rotated": b"moved"})
    dest = write_tree(tmp_path / "dest", {name: b"old" for name in names} | {"moved": b"moved"})
    for path in (*source.iterdir(), *dest.iterdir()):
        path.chmod(0o640)
    for name in names:
        os.chown(dest / name, 1234, 56)
    os.setxattr(dest / "listed", ACCESS, acl(6, 6, 0, 4, 0))
    before = [permissions(dest / name) for name in names]
    (dest / "setuid").chmod(0o4640)
    os.setxattr(dest, DEFAULT, acl(7, 7, 0, 7, 0))
    run("push", source, *flags, server=server)
    assert "setuid: " in run("pull", dest, "--delete", server=server).stderr
    assert all((dest / name).read_bytes() == (source / name).read_bytes() for name in names)
    assert [permissions(dest / name) for name in names] == before
    # A new file inherits the default ACL, with the keyspace's mode as its limit.
    assert os.getxattr(dest / "added", ACCESS) == acl(6, 7, 0, 4, 0)
    assert run_json("pull", dest, server=server)["entries_changed"] == 0
    if not flags:
        run("verify", dest, server=server)


def test_an_owner_that_cannot_be_kept_is_reported(server, tmp_path):
    dest = write_tree(tmp_path / "dest", {"file": b"old"})
    os.chown(dest / "file", 1234, 56)
    run("push", write_tree(tmp_path / "source", {"file": b"new"}), server=server)
    assert "owner 1234" in run_unprivileged("pull", dest, "--delete", server=server).stderr
    assert (dest / "file").read_bytes() == b"new"


@pytest.mark.parametrize("flags", [[], ["--archive"]])
def test_a_narrower_mode_limits_an_inherited_acl(server, tmp_path, flags):
    source, dest = write_tree(tmp_path / "source", {"folder/file": b"old"}), tmp_path / "dest"
    dest.mkdir()
    os.setxattr(dest, DEFAULT, acl(7, 5, 0, 5, 0))
    for modes in ([0o750, 0o640], [0o700, 0o600]):
        for name, bits in zip(["folder", "folder/file"], modes, strict=True):
            (source / name).chmod(bits)
        run("push", source, *flags, server=server)
        run("pull", dest, server=server)
        assert [mode(dest / "folder"), mode(dest / "folder/file")] == modes


def test_a_moved_file_brings_no_owner_or_acl_into_another_directory(server, tmp_path):
    dest = write_tree(tmp_path / "dest", {"alice/conf": b"template", "public/report": b"report"})
    os.chown(dest / "alice/conf", 1234, 56)
    os.setxattr(dest / "public/report", ACCESS, acl(6, 4, 4, 4, 4))
    source = write_tree(tmp_path / "source", {"bob/conf": b"template", "private/report": b"report"})
    run("push", source, server=server)
    run("pull", dest, "--delete", server=server)
    for name in ("bob/conf", "private/report"):
        assert permissions(dest / name) == permissions(source / name)
