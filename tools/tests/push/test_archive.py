"""`push --archive` and `pull --archive`, with rsync as the judge.

To record the fixture: tools/python tools/tests/push/test_archive.py
"""

import importlib
import json
import lzma
import os
import random
import stat
import struct
import subprocess
from pathlib import Path

import grpc
import pytest

from altered_state import Alteration
from local_files import run_unprivileged, wait_until_cacheable, write_tree
from retries import eventually
from streamdiff_tools import ROOT, Server, keyspace, run, run_json, scratch
from sync_client import generate_stubs
from versions import repair

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can set owners and create devices")

ROUNDS = int(os.environ.get("STREAMDIFF_ARCHIVE_ROUNDS", 6))
FIXTURE = ROOT / "Tests/Fixtures/archive/backup.sdx.xz"
# Entries of (tag, permissions, id): owner, user 7, group, mask, others.
ACL_ENTRIES = [(1, 7, -1), (2, 5, 7), (4, 5, -1), (16, 5, -1), (32, 5, -1)]
ACL = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in ACL_ENTRIES)
CAP_NET_RAW = struct.pack("<5I", 0x02000001, 1 << 13, 0, 0, 0)


def system_tree(root):
    write_tree(root, {"bin/su": b"su", "bin/ping": b"ping", "bin/gzip": b"z" * 50_000, "home/notes": b"n"})
    (root / "dev").mkdir()
    (root / "dev/x").touch()
    os.mkfifo(root / "dev/pipe")
    os.mknod(root / "dev/socket", stat.S_IFSOCK)
    os.mknod(root / "dev/null", stat.S_IFCHR, os.makedev(1, 3))
    for path in (root, *root.rglob("*")):
        path.chmod(0o755)
    (root / "bin/sh").symlink_to("missing")
    for old, new in (("bin/gzip", "bin/zcat"), ("bin/gzip", "home/gunzip"), ("bin/sh", "sh")):
        os.link(root / old, root / new, follow_symlinks=False)
    for name in (".", "bin/su", "bin/sh", "bin/ping", "home", "home/notes"):
        os.lchown(root / name, 1234, 56)
    for name, mode in (("bin/su", 0o6755), ("home/notes", 0o444), ("bin", 0o555), (".", 0o555)):
        (root / name).chmod(mode)
    for name, key, value in [
        (".", "user.empty", b""),
        ("home/notes", "user.tag", b"\0\xff"),
        ("bin/ping", "security.capability", CAP_NET_RAW),
        ("bin/gzip", "system.posix_acl_access", ACL),
        ("home", "system.posix_acl_default", ACL),
    ]:
        os.setxattr(root / name, key, value)
    for number, path in enumerate(sorted([root, *root.rglob("*")])):
        os.utime(path, ns=(0, (number - 1) * 10**17 + 123), follow_symlinks=False)
    return root


def differences(source, dest, *flags):
    command = ["rsync", "-aHAXnic", "--modify-window=-1", "--delete", *flags, f"{source}/", dest]
    return subprocess.check_output(command, text=True).splitlines()


@pytest.fixture
def source(tmp_path, server):
    root = system_tree(tmp_path / "source")
    run("push", root, "--archive", server=server)
    return root


def test_a_system_tree_returns_as_it_was(source, server, tmp_path):
    dest = tmp_path / "dest"
    assert run_json("pull", dest, "--archive", server=server)["mode"] == "full"
    assert differences(source, dest) == []
    wait_until_cacheable()
    for _ in range(2):
        assert run_json("pull", dest, "--archive", server=server)["mode"] == "equal"
        assert run_json("push", source, server=server)["mode"] == "equal"
    assert run("scan", server=server).stdout.startswith("bin/\n")
    run("get", "/", server=server, codes=(1,))

    inode = (dest / "bin/ping").stat().st_ino
    os.chown(source / "bin/ping", 9, 9)
    os.setxattr(source / "home/notes", "user.tag", b"new")
    os.utime(source)
    listed = run("verify", source, server=server, codes=(3,)).stdout
    assert listed == "differs  ./\ndiffers  bin/ping\ndiffers  home/notes\n"
    assert run("push", source, server=server).stderr == ""
    assert run_json("pull", dest, "--archive", server=server)["entries_changed"] == 2
    assert differences(source, dest) == []
    assert (dest / "bin/ping").stat().st_ino == inode
    server.stop()
    run("check", "--data-dir", server.data_dir)


def test_the_keyspace_remembers_the_flag(server, tmp_path):
    source = write_tree(tmp_path / "source", {"file": b""})
    run("push", source, "--archive", server=server)
    os.utime(source / "file", (7, 7))
    run("push", source, server=server)
    run("pull", tmp_path / "dest", server=server)
    assert (tmp_path / "dest/file").stat().st_mtime == 7


def test_random_changes_on_both_sides_converge(source, server, tmp_path):
    rng, dest = random.Random(1), tmp_path / "dest"
    run("pull", dest, "--archive", server=server)
    for _ in range(ROUNDS):
        for root in rng.choices([source, dest], [3, 1], k=6):
            path, other = (root / name for name in rng.sample(["a", "bin/zcat", "home/b", "home/gunzip", "z"], 2))
            action = rng.choice(["link", "link", "write", "replace", "own", "remove"])
            if action in ("link", "replace", "remove"):
                path.unlink(missing_ok=True)
            if action == "link" and other.exists():
                os.link(other, path)
            elif action == "own" and path.exists():
                os.chown(path, rng.randrange(2), 0)
            elif action != "remove":
                path.write_bytes(rng.choice([b"same", b"z" * 50_000]))
                os.utime(path, (5, 5))
        for command, path in (("push", source), ("pull", dest)):
            run(command, path, "--archive", "--delta", "always", "--delete", "--delete-anyway", server=server)
        assert differences(source, dest) == differences(dest, source) == []


@pytest.mark.quick
def test_a_plain_pull_grants_nothing(source, server, tmp_path):
    dest = tmp_path / "dest"
    assert [each["path"] for each in run_json("pull", dest, server=server, codes=(2,))["skipped"]] == ["dev/null"]
    for path in (dest, *dest.rglob("*")):
        status = path.lstat()
        assert (status.st_uid, status.st_mode & 0o6000) == (0, 0)
        assert status.st_mtime_ns == (source / path.relative_to(dest)).lstat().st_mtime_ns
        assert all(name.startswith("user.") for name in os.listxattr(path, follow_symlinks=False))
    assert (dest / "bin/zcat").stat().st_nlink == 3
    for flags in (["--dry-run"], []):
        assert run_json("pull", dest, "--exclude", "null", *flags, server=server)["entries_changed"] == 0
    run("pull", dest, "--archive", server=server)
    assert differences(source, dest) == []


def test_a_pull_lists_what_it_may_not_restore(source, server, tmp_path):
    dest = tmp_path / "dest"
    for _ in range(2):
        done = run_unprivileged("pull", dest, "--archive", "--json", server=server, code=2)
        reasons = {each["path"]: each["reason"] for each in json.loads(done.stdout)["skipped"]}
        assert set(reasons) == {"./", "bin/su", "bin/sh", "sh", "bin/ping", "dev/null", "home/", "home/notes"}
        assert "owner 1234:56" in reasons["bin/su"] and "security.capability" in reasons["bin/ping"]
        assert (dest / "bin/su").stat().st_mode & 0o7777 == 0o755
        assert os.getxattr(dest / "home/notes", "user.tag") == b"\0\xff"
        assert dest.stat().st_mode & 0o777 == 0o555


def test_hard_links_stay_inside_the_pulled_paths(source, server, tmp_path):
    outside = write_tree(tmp_path, {"outside": b"su"}) / "outside"
    dest = tmp_path / "dest"
    (dest / "bin").mkdir(parents=True)
    os.link(outside, dest / "bin/su")
    os.link(outside, dest / "bin/gzip")
    run("pull", dest, "--archive", "--delete", "--exclude", "gzip", server=server)
    assert differences(source, dest, "--exclude=gzip") == []
    assert (outside.stat().st_uid, outside.stat().st_nlink, outside.read_bytes()) == (0, 2, b"su")
    assert run_json("pull", dest, "--archive", "--exclude", "gzip", server=server)["entries_changed"] == 0


def test_keyspaces_keep_their_kind_and_refuse_clients_without_the_metadata(source, server, tmp_path):
    run("push", source, "--keyspace", "ordinary", server=server)
    roots = [keyspace(server, name)["root"] for name in ("default", "ordinary")]
    for command in (["push"], ["push", "--dry-run"], ["pull"]):
        done = run(*command, source, "--archive", "--keyspace", "ordinary", server=server, codes=(5,))
        assert "--archive" in done.stderr
    done = run("push", source / "bin/ping", "--file", "--delete-anyway", server=server, codes=(5,))
    assert "is an archive" in done.stderr

    generate_stubs(str(tmp_path))
    sync = importlib.import_module("streamdiff.v1.streamdiff_pb2")
    with grpc.insecure_channel(server.address) as channel:
        stub = importlib.import_module("streamdiff.v1.streamdiff_pb2_grpc").StreamDiffStub(channel)
        for role in (sync.SENDER, sync.RECEIVER):
            hello = sync.Hello(role=role, version=1, session=b"s" * 16, root=bytes(32))
            with pytest.raises(grpc.RpcError, match="is an archive, and the call lacks the metadata"):
                next(stub.Sync(iter([sync.StreamDiffRequest(hello=hello)]), timeout=60))
    assert [keyspace(server, name)["root"] for name in ("default", "ordinary")] == roots
    os.utime(source)
    run("push", source, "--wait", "10s", server=server)


def test_the_recorded_export_restores_an_archive(source, server, tmp_path):
    export = tmp_path / "backup.sdx"
    export.write_bytes(lzma.decompress(FIXTURE.read_bytes()))
    copy = run_json("push", export, "--from-keyspace", "default", "--keyspace", "copy", server=server)
    assert copy["root"] == keyspace(server)["root"]
    run("snapshot", "restore", export, "--data-dir", tmp_path / "restored")
    with Server(tmp_path / "restored") as restored:
        index = run_json("snapshot", "create", server=restored)["index"]
        run("drop", "default", "--yes", server=restored)
        run("pull", tmp_path / "dest", "--archive", "--at", index, server=restored)
    assert differences(source, tmp_path / "dest") == []


@pytest.mark.exhaustive
def test_an_archive_survives_a_repair(group, tmp_path):
    source = system_tree(tmp_path / "source")
    flags = ["--keyspace", "system"]
    run("put", "key", "value", server=group)

    def damage_and_push(member):
        Alteration(tmp_path).alter_value(member, b"key")
        eventually("push", source, "--archive", *flags, server=group)

    repair(group, group.replicas[2], damage_and_push)
    run("pull", tmp_path / "dest", "--archive", *flags, server=group.replicas[2])
    assert differences(source, tmp_path / "dest") == []


if __name__ == "__main__":
    with scratch() as work, Server(Path(work, "data")) as recording:
        run("push", system_tree(Path(work, "source")), "--archive", server=recording)
        run("snapshot", "export", Path(work, "backup.sdx"), server=recording)
        FIXTURE.parent.mkdir(exist_ok=True)
        FIXTURE.write_bytes(lzma.compress(Path(work, "backup.sdx").read_bytes()))
