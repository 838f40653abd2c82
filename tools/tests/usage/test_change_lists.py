"""What `--dry-run` and `--verbose` list, and how the commands count files."""

import json
import random

import pytest

from local_files import write_tree
from mirrors import mirror_command
from monitoring import page_status
from stores import Redis
from streamdiff_tools import Server, keyspace, run, run_json, status

STAYING = {f"stays/{number}": b"%d" % number for number in range(8)}
CHANGES = ["delete  gone/file", "write  large", "write  mode", "delete  name", "write  new\\x0aline", "write  renamed"]


def listed(done, prefix=""):
    lines = [line.removeprefix(prefix) for line in done.stdout.splitlines() if line.startswith(prefix)]
    changes = [line for line in lines if line.startswith(("write  ", "delete  "))]
    return sorted(changes, key=lambda line: line.split()[1])


@pytest.fixture
def source(tmp_path):
    large = random.Random(1).randbytes(300_000)
    return write_tree(tmp_path / "source", STAYING | {"gone/file": b"gone", "large": large, "mode": b"", "name": b"n"})


def edit(source):
    (source / "gone/file").unlink()
    (source / "gone").rmdir()
    (source / "name").rename(source / "renamed")
    (source / "mode").chmod(0o600)
    write_tree(source, {"large": b"start" + (source / "large").read_bytes(), "new\nline": b"new"})


def test_dry_runs_and_transfers_list_the_same_files(tmp_path, server, source):
    assert len(listed(run("push", source, "--verbose", server=server))) == 12
    patched, compared = tmp_path / "patched", tmp_path / "compared"
    assert len(listed(run("pull", patched, "--verbose", server=server))) == 12
    assert listed(run("pull", compared, server=server)) == []
    edit(source)
    planned = run("push", source, "--dry-run", server=server)
    assert planned.stdout.splitlines()[:6] == [f"would {change}" for change in CHANGES]
    assert "6 changed, 12 files" in planned.stdout
    keys = run_json("push", source, "--dry-run", server=server)["keys"]
    assert listed(run("push", source, "--dry-run", "--no-delete", server=server), "would ") == [
        change for change in CHANGES if change.startswith("write")
    ]
    assert listed(run("push", source, "--verbose", server=server)) == CHANGES
    assert keys == run_json("pull", compared, "--dry-run", server=server)["keys"]
    assert listed(run("pull", patched, "--verbose", server=server)) == CHANGES
    done = run("pull", compared, "--verbose", "--json", "--delta", "never", server=server)
    *changes, summary = map(json.loads, done.stdout.splitlines())
    assert sorted(changes, key=lambda change: change["key"]) == keys and summary["entries_changed"] == 6
    assert listed(run("push", source, "--verbose", server=server)) == []


def test_a_refused_transfer_lists_nothing_and_its_dry_run_everything(tmp_path, server, source):
    run("push", source, server=server)
    other = write_tree(tmp_path / "other", {"a": b"a", "b": b"b"})
    assert len(listed(run("push", other, "--dry-run", server=server, codes=(5,)), "would ")) == 14
    assert listed(run("push", other, "--verbose", server=server, codes=(5,))) == []
    assert listed(run("pull", other, "--delete", "--verbose", server=server, codes=(5,))) == []


def test_lines_are_listed_by_their_keys(tmp_path, server):
    def push(entries, *flags):
        lines = "".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in entries.items())
        return run("push", "-", "--delete", *flags, stdin=lines, server=server)

    push({"a": "1", "b": "2", "c/": "3", "d": "4"})
    run("pull", tmp_path / "lines", server=server)
    changed = {"a": "1", "c/": "new", "d": "4"}
    assert listed(push(changed, "--dry-run"), "would ") == ["delete  b", "write  c/"]
    assert listed(push(changed, "--verbose")) == ["delete  b", "write  c/"]
    assert listed(run("pull", tmp_path / "lines", "--verbose", "--no-delete", server=server)) == ["write  c/"]
    assert listed(run("pull", tmp_path / "lines", "--verbose", server=server)) == ["delete  b"]
    assert "plain, 3 entries" in run("status", server=server).stdout and keyspace(server, read=status)["files"] is None


def test_a_pull_into_a_store_lists_its_writes(tmp_path, server):
    run("push", "-", stdin='{"key":"same","value":"1"}\n{"key":"new","value":"2"}\n', server=server)
    (tmp_path / "redis").mkdir()
    with Redis(tmp_path / "redis") as redis:
        redis.load({b"same": b"1", b"old": b""})
        assert listed(run("pull", redis.url, "--verbose", server=server)) == ["write  new", "delete  old"]
        redis.put(b"ignored.tmp", b"")
        run("verify", redis.url, "--exclude", "*.tmp", server=server)


def test_every_command_counts_files(tmp_path, source):
    with Server(tmp_path / "data", "--http", "127.0.0.1:0") as server, Server(tmp_path / "target") as target:
        assert "12 files of" in run("push", source, "--atomic", server=server).stdout
        assert "directory, 12 files" in run("snapshot", "create", server=server).stdout
        assert "12 changed, 12 files" in run(*mirror_command(server, target)).stdout
        edit(source)
        (source / "link").symlink_to("large")
        run("push", source, server=server)
        run("push", write_tree(source, {"more/file": b""}), server=server)
        mirrored = run_json(*mirror_command(server, target))
        assert (mirrored["files_changed"], mirrored["files_total"]) == (8, 14)
        # The counts are not stored.
        server.stop()
        server.start()
        assert [each["files"] for each in run_json("version", "log", server=server)["versions"]] == [14, 13, 12]
        assert run("version", "log", server=server).stdout.split()[3] == "FILES"
        totals = run("version", "diff", "v1", server=server).stderr
        assert totals == "v1 to v3: 4 added, 2 changed, 2 deleted; also 2 directories\n"
        server.stop()
        server.start()
        assert "12 files" in run("snapshot", "list", server=server).stdout
        assert page_status(server)["keyspaces"][0]["files"] == 14
        assert "directory, 14 files" in run("status", server=server).stdout
        assert keyspace(server, read=status)["files"] == 14 and keyspace(server)["entries"] > 30
        assert "equal: 14 files" in run("verify", source, server=server).stdout
        assert "(14 files, " in run("drop", "default", "--yes", server=server).stdout


@pytest.mark.parametrize("was_ordinary, code", [(True, 0), (False, 5)])
def test_a_dry_run_judges_an_empty_first_version_as_the_push_does(tmp_path, server, source, was_ordinary, code):
    empty = tmp_path / "empty"
    empty.mkdir()
    if was_ordinary:
        run("push", empty, server=server)
    run("push", empty, "--atomic", server=server)
    assert [each["entries"] for each in run_json("version", "log", server=server)["versions"]] == [0]
    run("push", source, "--if-root", "none", "--dry-run", server=server, codes=(code,))
    run("push", source, "--if-root", "none", server=server, codes=(code,))
