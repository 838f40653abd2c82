"""Export files: the manual's procedure, damage, faults and the ways back."""

import errno
import lzma
import os
import random
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from broken_disk_shim import shim
from retries import eventually
from snapshots import create, roots, write_entries, write_tree, writing
from streamdiff_tools import BINARY, ROOT, Server, run, run_json, status, wait_until

USERS = {f"user/{number}": f"name {number} " * 20 for number in range(2000)}
BIT_FLIPS = int(os.environ.get("STREAMDIFF_EXPORT_FLIPS", 20))
EXTRA = {f"extra/{number}": "" for number in range(3000)}


def fill(server, work):
    run("push", write_entries(work / "users", USERS), "--keyspace", "users", server=server)
    run("push", write_tree(work / "site", 6, 100_000), "--keyspace", "site", server=server)


@pytest.fixture
def backup(server, tmp_path):
    """An export of `server`, alone in its directory."""
    fill(server, tmp_path)
    (tmp_path / "backups").mkdir()
    run("snapshot", "export", tmp_path / "backups/file", server=server)
    return tmp_path / "backups/file"


@pytest.fixture
def recorded(tmp_path):
    """An export in format 1."""
    path = tmp_path / "recorded"
    path.write_bytes(lzma.decompress((ROOT / "Tests/Fixtures/export-1/backup.sdx.xz").read_bytes()))
    return path


def test_the_backup_page(group, tmp_path, monkeypatch):
    page = (ROOT / "Sources/Documentation/Backups.md").read_text()

    def follow(heading):
        for line in re.search(rf"## {heading}\n.*?```sh\n(.*?)```", page, re.S)[1].splitlines():
            run(*shlex.split(line)[1:])

    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STREAMDIFF_SERVER", group.address)
    fill(group, tmp_path)
    before = {keyspace["name"]: keyspace["root"] for keyspace in group.agreed()}
    with writing(group):
        eventually("get", "load/1", server=group)
        follow("Export to one file")
    exported = roots(run_json("snapshot", "verify", "backup.sdx"))
    assert before.items() < exported.items()
    for member in group.replicas:
        member.kill()
        shutil.rmtree(member.data_dir)
    follow("Restore only the data")
    with (
        Server(tmp_path / "restored") as first,
        Server(tmp_path / "new-2", "--node-id", "2", "--join") as second,
        Server(tmp_path / "new-3", "--node-id", "3", "--join") as third,
    ):
        servers = [first, second, third]
        run("status", "--wait", server=first)
        run("member", "add", f"2={second.address}", f"3={third.address}", "--promote", server=first)
        run("verify", "--group", server=first)
        assert [roots(status(server)) for server in servers] == [exported] * 3
        servers[0].stop()
        run("check", "--data-dir", servers[0].data_dir)
        eventually("put", "k", "v", server=servers[1])
        monkeypatch.setenv("STREAMDIFF_SERVER", servers[1].address)
        run("delete", "user/7", "--keyspace", "users")
        run("push", "backup.sdx", "--keyspace", "users")
        run("verify", "users", "--keyspace", "users")


@pytest.mark.quick
def test_format_1_restores(recorded, tmp_path):
    restored = run_json("snapshot", "restore", recorded, "--data-dir", tmp_path / "data")
    run("check", "--data-dir", tmp_path / "data")
    assert "not empty" in run("snapshot", "restore", recorded, "--data-dir", tmp_path / "data", codes=(5,)).stderr
    with Server(tmp_path / "data") as server:
        assert roots(status(server)) == roots(restored)
        run("verify", write_entries(tmp_path / "users", USERS), "--keyspace", "users", server=server)
        run("verify", write_tree(tmp_path / "site", 2, 500), "--keyspace", "site", server=server)
        assert run_json("put", "k", "v", server=server)["index"] > restored["index"]
        server.kill()
        assert run("get", "k", server=server.start()).stdout == "v"


def test_an_export_keeps_a_file_that_records_no_history(recorded, tmp_path):
    before = recorded.read_bytes()
    run("snapshot", "restore", recorded, "--data-dir", tmp_path / "restored")
    with Server(tmp_path / "restored") as restored:
        kept = run_json("snapshot", "export", recorded, server=restored)["kept"]
    assert "does not record its history" in kept["reason"]
    assert Path(kept["path"]).read_bytes() == before


def test_an_empty_state_and_the_largest_entries_survive(server, tmp_path):
    source = random.Random(1)
    largest = {letter * 8192: source.randbytes(1 << 19).hex() for letter in "abc"} | {"empty": ""}
    for name in ("empty", "large"):
        run("snapshot", "export", tmp_path / "file", server=server)
        run("snapshot", "restore", tmp_path / "file", "--data-dir", tmp_path / name)
        with Server(tmp_path / name) as restored:
            assert roots(status(restored)) == roots(status(server))
        run("push", write_entries(tmp_path / "source", largest), server=server)


def test_bit_flips_and_truncations_are_detected(recorded):
    good, source = recorded.read_bytes(), random.Random(1)
    variants = [good[:length] for length in (0, 5, 4096, len(good) // 2, len(good) - 4096, len(good) - 1)]
    variants += [good + b"\n", good + good]
    for bit in source.sample(range(len(good) * 8), BIT_FLIPS):
        variants.append(bytearray(good))
        variants[-1][bit // 8] ^= 1 << bit % 8
    for variant in variants:
        recorded.write_bytes(variant)
        run("snapshot", "verify", recorded, codes=(3,))


def test_a_damaged_file_changes_nothing(server, backup, tmp_path):
    content = bytearray(backup.read_bytes())
    content[400_000] ^= 1
    backup.write_bytes(content)
    run("push", backup, "--keyspace", "copy", "--from-keyspace", "site", server=server, codes=(3,))
    assert "copy" not in roots(status(server))
    run("snapshot", "restore", backup, "--data-dir", tmp_path / "restored", codes=(3,))
    assert not (tmp_path / "restored").exists()


def test_faults_and_kills_leave_the_last_export_and_no_partial_file(server, backup, tmp_path):
    good, log, target = backup.read_bytes(), tmp_path / "calls", backup.with_name("restored")
    run("put", "k", "v", server=server)
    export = [BINARY, "snapshot", "export", backup, "--server", server.address]
    restore = [BINARY, "snapshot", "restore", backup, "--data-dir", target]
    base = {**os.environ, "LD_PRELOAD": str(shim(tmp_path)), "BREAK_TIMES": "0"}
    for command, call, path, code in [
        (export, "write", "/backups/", errno.ENOSPC),
        (export, "fsync", "/backups/", errno.EIO),
        (export, "rename", "/backups/", errno.EIO),
        (restore, "write", "/restored/", errno.ENOSPC),
        (restore, "write", ".sst", errno.ENOSPC),
        (restore, "fdatasync", "/wal/", errno.EIO),
        (restore, "rename", "/format", errno.EIO),
    ]:
        fault = {"BREAK_CALL": call, "BREAK_PATH": path, "BREAK_ERRNO": str(code)}
        done = subprocess.run(command, env=base | fault, capture_output=True, text=True)
        assert (done.returncode, os.strerror(code) in done.stderr) == (1, True), (fault, done.stderr)
        assert list(backup.parent.iterdir()) == [backup], fault

    (tmp_path / "hold").touch()
    base |= {"BREAK_HOLD": "1", "BREAK_WHILE": str(tmp_path / "hold"), "BREAK_LOG": str(log)}
    for command, call, path in [(export, "fsync", "/backups/"), (restore, "rename", "/format")]:
        log.write_text("")
        with subprocess.Popen(command, env=base | {"BREAK_CALL": call, "BREAK_PATH": path}) as process:
            try:
                wait_until(lambda: "held" in log.read_text(), 60, "the command to hang")
            finally:
                process.kill()
    assert sorted(backup.parent.iterdir()) == [backup, target]
    assert backup.read_bytes() == good
    assert "has not finished" in run("serve", "--data-dir", target, "--listen", "127.0.0.1:0", codes=(5,)).stderr
    run(*restore[1:])
    run("check", "--data-dir", target)


@pytest.mark.parametrize("way", ["push", "rollback"])
def test_one_keyspace_returns_by_difference_under_the_deletion_guard(way, server, backup, tmp_path):
    before = roots(status(server))
    back = ("push", backup) if way == "push" else ("snapshot", "rollback", create(server))
    (tmp_path / "site/folder/1").write_text("changed")
    (tmp_path / "site/folder/2").rename(tmp_path / "site/moved")
    run("push", tmp_path / "site", "--keyspace", "site", server=server)
    result = run_json(*back, "--keyspace", "site", server=server)
    assert (result["root"], result["entries_changed"]) == (before["site"], 3)
    assert result["bytes_sent"] < 250_000

    grown = run_json("push", write_entries(tmp_path / "users", USERS | EXTRA), "--keyspace", "users", server=server)
    assert "--delete-anyway" in run(*back, "--keyspace", "users", server=server, codes=(5,)).stderr
    run(*back, "--keyspace", "users", "--delete-anyway", "--dry-run", server=server)
    assert roots(status(server))["users"] == grown["root"]
    run(*back, "--keyspace", "users", "--delete-anyway", server=server)
    run("drop", "site", "--yes", server=server)
    run(*back, "--keyspace", "site", server=server)
    assert "no keyspace other" in run(*back, "--keyspace", "other", server=server, codes=(1,)).stderr
    assert roots(status(server)) == before


def test_push_renames_and_excludes(server, backup, tmp_path):
    run("push", backup, "--keyspace", "copy", "--from-keyspace", "site", "--exclude", "3", server=server)
    (tmp_path / "site/folder/3").unlink()
    run("verify", tmp_path / "site", "--keyspace", "copy", server=server)
    run("verify", backup, "--keyspace", "site", server=server)


def test_an_export_replaces_only_an_export(server, backup, tmp_path):
    notes = tmp_path / "notes"
    notes.write_text("keep this")
    assert "is not an export" in run("snapshot", "export", notes, server=server, codes=(5,)).stderr
    assert notes.read_text() == "keep this"
    run("snapshot", "export", backup, server=server)


def test_the_stub_of_an_export_is_not_pushed_as_ndjson(server, recorded, tmp_path):
    for size in (0, 5):
        (tmp_path / "cut.sdx").write_bytes(recorded.read_bytes()[:size])
        run("push", tmp_path / "cut.sdx", "--keyspace", "new", server=server, codes=(3,))
