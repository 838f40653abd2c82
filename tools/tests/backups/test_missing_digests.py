"""No pull or backup omits an entry whose digest record another program has removed."""

import json
import random

import pytest

from altered_state import DIGESTS, ENTRIES, Alteration, record
from file_trees import read_tree
from streamdiff_tools import run, wait_until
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
