"""No pull or backup omits an entry whose digest record another program has removed."""

import json
import random

import pytest

from altered_state import DIGESTS, ENTRIES, Alteration, record
from file_trees import read_tree
from rotten_bits import flip_in
from streamdiff_tools import keyspace, run, run_json, wait_until
from test_repository_backup import pulled


def lose_digest(server, work, key):
    server.stop()
    alteration = Alteration(work)
    assert alteration.read(server, record(DIGESTS, key))
    alteration.write(server, {record(DIGESTS, key): b""})
    server.start()


def wait_for_report(server):
    wait_until(lambda: "restored missing digest records" in server.log_text(), 30, "the report of the repair")


@pytest.mark.parametrize("writes", [True, False], ids=["dirty leaf", "clean leaf"])
def test_a_backup_fails_or_has_the_entry(server, tmp_path, writes):
    repo = tmp_path / "repo"
    run("repo", "init", repo)
    content = {"a": "small", "b": "large" * 1000, "c": "large" * 1000}
    for key, value in content.items():
        run("put", key, value, server=server)
    run("status", server=server)
    lose_digest(server, tmp_path, b"b")
    if writes:
        run("put", "a", "changed", server=server)
        content["a"] = "changed"

    run_at_most_twice("repo", "backup", repo, "--all", server=server)
    assert pulled(repo) == content
    wait_for_report(server)
    run("verify", "--deep", server=server)


@pytest.fixture
def source(tmp_path):
    source = tmp_path / "source"
    source.mkdir()
    for name in "abc":
        (source / name).write_text(name)
    return source


def run_at_most_twice(*arguments, server):
    """The first read of the range fails. It belongs to this command, unless the server has needed a root before."""
    if run(*arguments, server=server, codes=(0, 3)).returncode:
        run(*arguments, server=server)


@pytest.mark.parametrize("flags", [(), ("--atomic",)], ids=["unversioned", "versioned"])
def test_a_push_keeps_an_excluded_file(server, source, tmp_path, flags):
    run("push", source, *flags, server=server)
    lose_digest(server, tmp_path, b"b\0")
    (source / "a").write_text("changed")
    run_at_most_twice("push", source, "--exclude", "b", *flags, server=server)
    run("pull", tmp_path / "copy", server=server)
    assert read_tree(tmp_path / "copy") == read_tree(source)
    wait_for_report(server)
    run("verify", "--deep", server=server)


def test_a_deleted_file_does_not_return_to_a_version(server, source, tmp_path):
    alteration, key = Alteration(tmp_path), record(ENTRIES, b"b\0")
    run("push", source, "--atomic", server=server)
    server.stop()
    entry = alteration.read(server, key)
    server.start()
    (source / "b").unlink()
    run("push", source, "--atomic", server=server)
    server.stop()
    alteration.write(server, {key: entry})
    server.start()

    (source / "a").write_text("changed")
    run_at_most_twice("push", source, "--atomic", server=server)
    assert "digest record is missing" in run("verify", "--deep", server=server, codes=(3,)).stdout
    run("pull", tmp_path / "copy", server=server)
    assert read_tree(tmp_path / "copy") == read_tree(source)


@pytest.mark.parametrize("content", ["b", "changed"])
def test_a_publish_keeps_the_file_in_older_versions(server, source, tmp_path, content):
    run("publish", source, "site", server=server)
    first = read_tree(source)
    lose_digest(server, tmp_path, b"b\0")
    (source / "a").write_text("changed")
    (source / "b").write_text(content)
    run_at_most_twice("publish", source, "site:canary", server=server)
    for version, expected in (("v1", first), ("canary", read_tree(source))):
        run("pull", tmp_path / version, "--keyspace", "site", "--at", version, server=server)
        assert read_tree(tmp_path / version) == expected


def test_conditions_and_deletions_see_the_entry(server, tmp_path):
    lines = [f'{{"key": "{key}", "value": "old"}}\n' for key in "abc"]
    entries = tmp_path / "entries.ndjson"
    entries.write_text("".join(lines))
    run("push", entries, server=server)
    lose_digest(server, tmp_path, b"c")
    run("put", "c", "new", "--if-absent", server=server, codes=(5,))
    assert run("get", "c", server=server).stdout == "old"

    entries.write_text("".join(lines[:2]))
    run_at_most_twice("push", entries, server=server)
    assert run("get", "c", server=server, codes=None).stdout == ""
    run("verify", entries, server=server)


def test_all_records_return_among_large_values_in_several_tables(server, tmp_path):
    chance, content, entries = random.Random(1), {}, tmp_path / "entries.ndjson"
    for _ in range(3):
        content |= {f"{key:04}": "x" * chance.choice([900, 3000]) for key in chance.sample(range(2000), 500)}
        entries.write_text("".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in content.items()))
        run("push", entries, server=server)
        server.stop()
        server.start()
    server.stop()
    Alteration(tmp_path).write(server, {record(DIGESTS, key.encode()): b"" for key in chance.sample([*content], 300)})
    server.start()
    run("verify", "--deep", server=server, codes=(3,))
    run("verify", "--deep", server=server)
    run("verify", entries, server=server)
    assert "in keyspace default: 300;" in server.log_text()


def write_entries(path, content):
    path.write_text("".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in content.items()))
    return path


@pytest.fixture
def noise():
    """Small values that RocksDB stores as they are, in many blocks."""
    chance, letters = random.Random(1), [chr(code) for code in range(35, 127)]
    return {f"{key:03}": "".join(chance.choices(letters, k=500)) for key in range(200)}


def test_a_read_error_hides_no_lost_record(server, noise, tmp_path):
    """The copy lacks the key, so its root is the one that the digest records give."""
    copy = write_entries(tmp_path / "copy.ndjson", noise)
    run("push", copy, server=server)
    run("put", "100+", "only on the server", server=server)
    run("compact", server=server)
    server.stop()
    Alteration(tmp_path).write(server, {record(DIGESTS, b"100+"): b""})
    intact = {path: path.read_bytes() for path in server.data_dir.glob("state*/*.sst")}
    table = flip_in(server.data_dir, noise["100"].encode())
    server.start()
    run("put", "100", noise["100"], server=server)

    assert keyspace(server)["entries"] == 200, "the root is gone, or the search has found the entry"
    for command in ("verify", "push"):
        assert table.name in run(command, copy, server=server, codes=(3,)).stderr
    run("snapshot", "export", tmp_path / "backup.sdx", server=server, codes=(3,))
    assert not (tmp_path / "backup.sdx").exists()
    run("put", "101", "overwritten", server=server)
    assert run("get", "101", server=server).stdout == "overwritten"
    write_entries(copy, noise | {"101": "overwritten"})
    server.stop()
    server.start()
    assert table.name in run("pull", copy, server=server, codes=(3,)).stderr

    server.stop()
    table.write_bytes(intact[table])
    server.start()
    run_at_most_twice("pull", copy, server=server)
    assert "only on the server" in copy.read_text()


def test_an_unreadable_value_without_a_record_fails_a_snapshot_and_can_be_replaced(server, tmp_path):
    value = random.Random(1).randbytes(5000)
    run("put", "large", "-", stdin=value, text=False, server=server)
    lose_digest(server, tmp_path, b"large")
    server.stop()
    flip_in(server.data_dir, value)
    server.start()
    run("put", "other", "value", server=server)
    created = run("snapshot", "create", "--json", server=server, codes=(3,))
    snapshot = json.loads(created.stdout)["index"]
    assert f"snapshot {snapshot} is damaged" in created.stderr
    assert "may hide a key" in json.loads(created.stdout)["damage"]
    run("pull", tmp_path / "copy.ndjson", "--at", snapshot, server=server, codes=(3,))
    run("snapshot", "export", tmp_path / "backup.sdx", server=server, codes=(3,))
    assert not (tmp_path / "backup.sdx").exists()

    run("put", "large", "new", "--if-absent", server=server, codes=(5,))
    run("put", "large", "new", server=server)
    run("verify", write_entries(tmp_path / "expected.ndjson", {"large": "new", "other": "value"}), server=server)


def test_a_push_overwrites_an_unreadable_value(server, noise, tmp_path):
    entries = write_entries(tmp_path / "entries.ndjson", noise)
    run("push", entries, server=server)
    run("compact", server=server)
    server.stop()
    flip_in(server.data_dir, noise["100"].encode())
    server.start()
    run("get", "100", server=server, codes=(3,))
    run("push", write_entries(entries, noise | {"100": "new"}), server=server)
    assert run("get", "100", server=server).stdout == "new"
    run("verify", entries, server=server)


def test_a_rollback_to_a_snapshot_that_hides_a_key_changes_nothing(server, tmp_path):
    value = random.Random(1).randbytes(5000)
    run("put", "large", "-", stdin=value, text=False, server=server)
    lose_digest(server, tmp_path, b"large")
    server.stop()
    flip_in(server.data_dir, value)
    server.start()
    run("put", "other", "value", server=server)
    snapshot = run_json("snapshot", "create", server=server, codes=(3,))["index"]
    run("put", "large", "new", server=server)

    run("snapshot", "rollback", snapshot, server=server, codes=(3,))
    assert run("get", "large", server=server).stdout == "new"
