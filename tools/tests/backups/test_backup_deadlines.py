"""Exports and repositories keep the deadlines of keys.

The recorded backups are from 2020, so some of their keys are due. Running this file records them.
"""

import json
import lzma
import shutil
import struct
import tarfile
from pathlib import Path

import grpc
import pytest

from background_command import BackgroundCommand
from broken_disk_shim import shim
from certificates import Authority
from expiring_keys import HOUR_MS, deadlines, wait_for_deadlines
from file_trees import extract_tar
from snapshots import create, write_entries
from streamdiff_tools import ROOT, Server, run, run_json, scratch

EXPORT = ROOT / "Tests/Fixtures/export-2/backup.sdx.xz"
REPOSITORY = ROOT / "Tests/Fixtures/repository-deadlines/data.tar.xz"
RECORDED_MS = 1_577_836_800_000
CENTURY_MS = 36_500 * 24 * HOUR_MS
DUE = {f"due/{number:02}": RECORDED_MS + HOUR_MS for number in range(20)}
# The index by time holds a hash in place of a key of this length.
LIVE = {"kept": None, "late": RECORDED_MS + CENTURY_MS, "l" * 8192: RECORDED_MS + CENTURY_MS}


def format_of(export):
    return struct.unpack_from("<I", export.read_bytes(), 8)[0]


def keys(work, writes=False):
    signature = ("--sign-key", work / "sign.key") if writes else ("--trust", work / "sign.key.pub")
    return (*signature, "--encrypt-key", work / "encrypt.key")


@pytest.fixture
def work(tmp_path):
    """Has the recorded backups: the export `backup.sdx`, and the signed and encrypted repository `repo`."""
    (tmp_path / "backup.sdx").write_bytes(lzma.decompress(EXPORT.read_bytes()))
    extract_tar(REPOSITORY, tmp_path)
    return tmp_path


@pytest.mark.parametrize("kind", ["export", "repository"])
def test_a_restore_keeps_deadlines_and_reports_the_keys_that_are_due(work, kind):
    source = ("snapshot", work / "backup.sdx") if kind == "export" else ("repo", work / "repo", *keys(work))
    run(source[0], "verify", *source[1:])
    restore = (source[0], "restore", *source[1:], "--data-dir")
    assert "20 of 22 have passed: those keys expire as soon as" in run(*restore, work / "other").stdout
    restored = run_json(*restore, work / "data")
    assert restored["due_keys"] == len(DUE)
    assert {each["name"]: each.get("deadlines") for each in restored["keyspaces"]} == {"default": 22, "plain": None}
    run("check", "--data-dir", work / "data")
    with Server(work / "data") as server:
        wait_for_deadlines(server, LIVE)


def test_a_restored_server_grows_into_a_group_that_expires_keys(work):
    run("snapshot", "restore", work / "backup.sdx", "--data-dir", work / "first")
    joining = ("--node-id", "2", "--join")
    with Server(work / "first") as first, Server(work / "second", *joining) as second:
        run("member", "add", f"2={second.address}", "--promote", server=first)
        run("expire", "late", "1ms", server=first)
        wait_for_deadlines(second, {key: deadline for key, deadline in LIVE.items() if key != "late"})
        run("verify", "--group", server=first)


def test_an_export_has_format_2_only_while_a_key_has_a_deadline(server, tmp_path):
    file = tmp_path / "backup.sdx"
    deadline = run_json("put", "k", "v", "--ttl", "1h", server=server)["deadline_ms"]
    snapshot = create(server)
    run("expire", "k", "never", server=server)
    assert "deadlines" not in run_json("snapshot", "export", file, server=server)["keyspaces"][0]
    assert format_of(file) == 1
    assert "due_keys" not in run_json("snapshot", "restore", file, "--data-dir", tmp_path / "plain")

    file.write_bytes(run("snapshot", "export", "-", "--at", snapshot, server=server, text=False).stdout)
    assert format_of(file) == 2
    assert run_json("snapshot", "restore", file, "--data-dir", tmp_path / "expiring")["due_keys"] == 0
    with Server(tmp_path / "expiring") as restored:
        assert deadlines(restored) == {"k": deadline}


def test_a_client_that_ignores_deadlines_gets_no_rollback_while_only_the_live_keyspace_has_them(server):
    run("put", "k", "v", server=server)
    metadata = [("streamdiff-snapshot", str(create(server)))]
    # ExportRequest with `rollback`, and with `reads_deadlines`.
    request, reads_deadlines = b"\x12\x07default", b"\x18\x01"
    with grpc.insecure_channel(server.address) as channel:
        export = channel.unary_stream("/streamdiff.v1.Snapshots/Export")
        assert list(export(request, metadata=metadata, timeout=60))
        run("expire", "k", "1h", server=server)
        with pytest.raises(grpc.RpcError, match="must set `reads_deadlines`"):
            list(export(request, metadata=metadata, timeout=60))
        assert list(export(request + reads_deadlines, metadata=metadata, timeout=60))


def test_damaged_deadlines_fail_verification_and_change_nothing(work, server):
    file = work / "backup.sdx"
    content = bytearray(file.read_bytes())
    # Each part of this small file takes one page: the header, the entries, then their deadlines.
    content[2 * 4096 + 20] ^= 1
    file.write_bytes(content)
    assert "at offset 8192" in run("snapshot", "verify", file, codes=(3,)).stderr
    run("snapshot", "restore", file, "--data-dir", work / "restored", codes=(3,))
    run("push", file, server=server, codes=(3,))
    assert not (work / "restored").exists() and run_json("status", server=server)["keyspaces"] == []


def test_a_pushed_export_brings_its_deadlines_and_leaves_out_due_keys(work, server):
    file = work / "backup.sdx"
    run("push", file, server=server)
    assert deadlines(server) == LIVE
    run("verify", file, server=server)
    run("expire", "late", "never", server=server)
    run("expire", "kept", "1h", server=server)
    run("verify", file, server=server, codes=(3,))
    run("push", file, server=server)
    assert deadlines(server) == LIVE
    run("push", file, "--keyspace", "part", "--from-keyspace", "default", "--exclude", "late", server=server)
    assert deadlines(server, "--keyspace", "part") == {key: deadline for key, deadline in LIVE.items() if key != "late"}


def test_an_export_of_keys_that_have_all_expired_is_replaced(server, tmp_path):
    file = tmp_path / "backup.sdx"
    run("put", "k", "v", "--ttl", "1h", server=server)
    run("snapshot", "export", file, server=server)
    run("delete", "k", server=server)
    assert "now empty" in run_json("snapshot", "export", file, server=server)["kept"]["reason"]

    # The key may expire before the export starts. It then gets more time.
    for milliseconds in (200 << doubling for doubling in range(8)):
        run("put", "k", "v", "--ttl", f"{milliseconds}ms", server=server)
        if run_json("snapshot", "export", file, server=server)["keyspaces"][0]["entries"]:
            break
    assert format_of(file) == 2
    wait_for_deadlines(server, {})
    assert "kept" not in run_json("snapshot", "export", file, server=server)


def test_a_deadline_alone_makes_a_version_that_survives_prune_and_rebuild(server, tmp_path):
    repo = tmp_path / "repo"
    run("repo", "init", repo)
    run("put", "k", "v", "--ttl", "1h", server=server)
    follow = ("repo", "backup", repo, "--all", "--follow", "--interval", "50ms", "--json")
    with BackgroundCommand(tmp_path, *follow, server=server) as follower:

        def backed_up(change):
            follower.wait_until(lambda: any(line["index"] >= change["index"] for line in follower.lines()), "a backup")
            (keyspace,) = [line for line in follower.lines() if line["new_version"]][-1]["keyspaces"]
            assert keyspace["changed"]
            return keyspace

        follower.wait_until(follower.lines, "the first backup")
        assert "deadlines" not in backed_up(run_json("expire", "k", "never", server=server))
        last = run_json("expire", "k", "2h", server=server)
        assert backed_up(last)["deadlines"] == 1
        assert "keyspace" not in follower.stderr.read_text()
    assert run_json("repo", "backup", repo, "--all", server=server)["new_version"] is False
    assert "@" not in run("repo", "log", repo).stdout

    run("repo", "prune", repo, "--keep-last", 1, "--grace", "0s")
    (repo / "head").unlink()
    run("repo", "rebuild", repo)
    run("repo", "verify", repo)
    run("repo", "restore", repo, "--data-dir", tmp_path / "restored")
    with Server(tmp_path / "restored") as restored:
        assert deadlines(restored) == {"k": last["deadline_ms"]}


def test_lost_deadlines_are_found_and_uploaded_again(server, tmp_path):
    repo = tmp_path / "repo"
    run("repo", "init", repo)
    run("put", "k", "v", server=server)
    run("repo", "backup", repo, "--all", server=server)
    before = set((repo / "objects").iterdir())
    run("expire", "k", "1h", server=server)
    run("repo", "backup", repo, "--all", server=server)
    lost = [path for path in set((repo / "objects").iterdir()) - before if not path.read_bytes().startswith(b"SDRM")]
    for path in lost:
        path.unlink()
    assert lost and "v2" in run("repo", "verify", repo, codes=(3,)).stdout
    run("repo", "restore", repo, "--data-dir", tmp_path / "restored", codes=(3,))
    assert "uploads the affected keyspaces again" in run("repo", "backup", repo, "--all", server=server).stderr
    assert run_json("repo", "restore", repo, "--data-dir", tmp_path / "restored")["keyspaces"][0]["deadlines"] == 1


def test_a_backup_warns_only_of_keys_that_vanish_before_their_deadlines(work):
    shutil.copytree(work / "repo", work / "copy")
    run("repo", "restore", work / "repo", *keys(work), "--data-dir", work / "data")
    flags = ("--all", "--after-restore", *keys(work, writes=True))
    with Server(work / "data") as server:
        wait_for_deadlines(server, LIVE)
        assert "entries" not in run("repo", "backup", work / "repo", *flags, server=server).stderr
        for key in LIVE:
            run("delete", key, server=server)
        assert "restore its 3 unexpired entries" in run("repo", "backup", work / "copy", *flags, server=server).stderr


def test_a_pull_into_ndjson_says_that_it_lacks_deadlines(work):
    source = ("--repo", work / "repo", *keys(work))
    done = run("pull", "-", *source)
    assert [json.loads(line)["key"] for line in done.stdout.splitlines()] == sorted(DUE | LIVE)
    assert "does not carry deadlines" in done.stderr
    # The second pull finds an equal root, and fetches nothing.
    for _ in range(2):
        assert run_json("pull", work / "copy.ndjson", *source)["deadlines_not_carried"] == 22
    assert "deadlines" not in run("pull", "-", *source, "--keyspace", "plain").stderr
    run("pull", "-", *source, "--keyspace", "default@deadlines", codes=(64,))


def test_a_push_to_a_repository_says_that_it_lacks_deadlines(work):
    run("repo", "init", work / "pushed")
    done = run("push", work / "backup.sdx", "--repo", work / "pushed", "--json")
    assert "does not carry deadlines" in done.stderr and json.loads(done.stdout)["deadlines_not_carried"] == 22
    assert "deadlines" not in run_json("repo", "log", work / "pushed")["versions"][0]["keyspaces"][0]
    over_backup = run("push", work / "backup.sdx", "--repo", work / "repo", *keys(work, writes=True), codes=(5,))
    assert "holds backups" in over_backup.stderr


def test_a_reader_of_one_keyspace_backs_up_its_deadlines(tmp_path):
    authority = Authority(tmp_path / "certs")
    node, writer, scoped = authority.node(), authority.client("w", "writer"), authority.client("scoped", "reader")
    authority.roles.write_text("reader docs = scoped\n")
    run("repo", "init", tmp_path / "repo")
    with Server(tmp_path / "data", *node.flags) as server:
        server.client_flags = writer.flags
        for name in ("docs", "secret"):
            run("put", "k", "v", "--ttl", "1h", "--keyspace", name, server=server)
        server.client_flags = scoped.flags
        (keyspace,) = run_json("repo", "backup", tmp_path / "repo", "--keyspace", "docs", server=server)["keyspaces"]
    assert (keyspace["name"], keyspace["deadlines"]) == ("docs", 1)


def record(work):
    """The repository has two versions, which differ in one deadline."""
    run("repo", "keygen", work / "sign.key")
    run("repo", "keygen", "--encryption", work / "encrypt.key")
    run("repo", "init", work / "repo", *keys(work, writes=True))
    clock = {"LD_PRELOAD": shim(work, ROOT / "tools/tests/shims/stopped_clock.c"), "STOPPED_CLOCK": RECORDED_MS // 1000}
    with Server(work / "data", environment=clock) as server:
        run("push", write_entries(work / "entries", dict.fromkeys(DUE | LIVE, "v")), server=server)
        run("put", "k", "v", "--keyspace", "plain", server=server)
        for key in [*DUE, "l" * 8192]:
            run("expire", key, "1h" if key in DUE else "36500d", server=server)
        run("repo", "backup", work / "repo", "--all", *keys(work, writes=True), server=server)
        run("expire", "late", "36500d", server=server)
        run("repo", "backup", work / "repo", "--all", *keys(work, writes=True), server=server)
        run("snapshot", "export", work / "backup.sdx", server=server)
        assert deadlines(server) == DUE | LIVE
    for fixture in (EXPORT, REPOSITORY):
        fixture.parent.mkdir(exist_ok=True)
    EXPORT.write_bytes(lzma.compress((work / "backup.sdx").read_bytes()))
    with tarfile.open(REPOSITORY, "w:xz") as archive:
        for name in ("repo", "sign.key", "sign.key.pub", "encrypt.key"):
            archive.add(work / name, name)


if __name__ == "__main__":
    with scratch() as directory:
        record(Path(directory))
