"""`push --atomic` against real servers."""

import contextlib
import json
import signal

import pytest

from atomic_pushes import (
    FILE_BYTES,
    abandon_push,
    entries,
    history,
    observed_roots,
    pulled,
    release,
    result_of,
    stalled_push,
    tree,
    watched_states,
)
from background_command import BackgroundCommand
from load import Load
from local_files import run_unprivileged
from proxy_faults import Hold
from snapshots import write_entries
from streamdiff_tools import freeze, keyspace, observe, run, run_json, status
from tcp_proxy import Proxy


def push(server, source, *flags):
    return run_json("push", source, *flags, server=server)


def refusal(server, *command):
    return run(*command, server=server, codes=(5,)).stderr


def publication(result):
    return result["version"], result["new_version"]


def test_the_keyspace_remembers_atomic_and_keeps_its_content_as_v1(server, tmp_path):
    source = write_entries(tmp_path / "lines", {"a": "1", "b": "1"})
    first = push(server, source)
    assert "version" not in first
    assert "--atomic" in refusal(server, "push", source, "--tag", "early")
    write_entries(source, {"a": "2", "b": "1"})
    second = push(server, source, "--atomic", "--if-root", first["root"], "--message", "Raise a")
    assert publication(second) == (2, True)
    write_entries(source, {"a": "3", "b": "1"})
    assert "published v3" in run("push", source, server=server).stdout
    assert publication(push(server, source, "--tag", "stable")) == (3, False)
    versions = history(server)
    assert [each["root"] for each in versions[:2]] == [first["root"], second["root"]]
    assert (len(versions), versions[1]["message"], versions[2]["tags"]) == (3, "Raise a", ["stable"])
    for command in (["put", "a", "4"], ["delete", "a"]):
        assert "versioned" in refusal(server, *command)
    assert [run("get", "a", "--at", at, server=server).stdout for at in ("v1", "v2", "stable")] == ["1", "2", "3"]


@pytest.mark.parametrize("form", ["archive", "file", "export", "empty"])
def test_each_kind_of_source_is_published(server, tmp_path, form):
    directory = tree(tmp_path / "source", {"a": b"1"})
    flags = {"archive": ["--archive"], "file": ["--file"]}.get(form, [])
    source = directory / "a" if form == "file" else directory
    if form == "export":
        push(server, directory, "--keyspace", "other")
        source, flags = tmp_path / "export", ["--from-keyspace", "other"]
        run("snapshot", "export", source, server=server)
    if form == "empty":
        (directory / "a").unlink()
    result = push(server, source, "--atomic", *flags)
    assert publication(result) == (1, True)
    assert [each["root"] for each in history(server)] == [result["root"]] == [keyspace(server)["root"]]
    assert pulled(server, tmp_path) == ({} if form == "empty" else {"a": b"1"})


def test_if_root_is_checked_before_anything_is_sent_and_with_equal_roots(server, tmp_path):
    source = tree(tmp_path / "source", release("a", 4))
    assert "has no version" in refusal(server, "push", source, "--atomic", "--if-root", "0" * 64)
    assert status(server)["keyspaces"] == []
    root = push(server, source, "--atomic", "--if-root", "none")["root"]
    for flags in (["none"], ["0" * 64], ["0" * 64, "--dry-run"]):
        assert root in refusal(server, "push", source, "--if-root", *flags)
    assert publication(push(server, source, "--if-root", root)) == (1, False)
    tree(source, release("b", 4))
    with Proxy(server.address) as proxy:
        assert root in refusal(proxy, "push", source, "--if-root", "none")
        assert proxy.carried < FILE_BYTES
    run("push", source, "--if-root", "abc", server=server, codes=(64,))
    assert pulled(server, tmp_path) == release("a", 4)


@pytest.mark.main_rows("True")
@pytest.mark.parametrize("is_new", [True, False])
def test_one_of_eight_racing_pushes_wins(server, tmp_path, is_new):
    sources = [write_entries(tmp_path / f"lines-{number}", entries(str(number), 4)) for number in range(9)]
    root = "none" if is_new else push(server, sources[8], "--atomic")["root"]
    with contextlib.ExitStack() as stack:
        flags = ["--atomic", "--if-root", root, "--json"]
        pushes = [
            stack.enter_context(BackgroundCommand(tmp_path, "push", source, *flags, server=server))
            for source in sources[:8]
        ]
        codes = [each.process.wait(120) for each in pushes]
    assert sorted(codes) == [0] + [5] * 7
    assert len(history(server)) == (1 if is_new else 2)
    run("verify", sources[codes.index(0)], server=server)


def test_a_rerun_sends_the_rest_and_counts_deletions_against_the_head(server, tmp_path):
    old = release("old", 60)
    source = tree(tmp_path / "source", old)
    push(server, source, "--atomic")
    # Against a draft that has the new names already, the renames would look like the deletion of most files.
    new = {f"a-{name}": old[name] for name in sorted(old)[:40]}
    tree(source, new)
    with stalled_push(server, source, limit=1_900_000):
        assert pulled(server, tmp_path) == old
        assert push(server, source, "--dry-run")["entries_changed"] == 100
    result = push(server, source, "--delta", "never")
    assert publication(result) == (2, True)
    assert result["bytes_sent"] < 20 * FILE_BYTES
    assert pulled(server, tmp_path) == new


@pytest.mark.main_rows("flags0")
@pytest.mark.parametrize("flags", [["--no-delete"], ["--exclude", "draft-*"]])
def test_an_abandoned_draft_of_another_source_is_discarded(server, tmp_path, flags):
    old = release("old", 4)
    push(server, tree(tmp_path / "source", old), "--atomic")
    abandon_push(server, tree(tmp_path / "source", old | release("draft", prefix="draft")))
    result = push(server, tree(tmp_path / "source", old | {"new": b"1"}), *flags)
    assert publication(result) == (2, True)
    assert pulled(server, tmp_path) == old | {"new": b"1"}


def test_a_draft_does_not_get_a_push_past_the_deletion_guard(server, tmp_path):
    old = release("old", 4)
    push(server, tree(tmp_path / "source", old), "--atomic")
    source = tree(tmp_path / "source", release("draft", prefix="draft"))
    abandon_push(server, source, "--delete-anyway")
    for _ in range(2):
        assert "4 of the 4 files" in refusal(server, "push", source)
    assert (len(history(server)), pulled(server, tmp_path)) == (1, old)


def test_a_reconnect_after_another_version_does_not_get_a_push_past_the_guard(server, tmp_path):
    push(server, write_entries(tmp_path / "first", {"mine": "old"}), "--atomic")
    source = write_entries(tmp_path / "mine", entries("mine"))
    theirs = write_entries(tmp_path / "theirs", {f"their-{number:05}": "1" for number in range(1000)})
    with stalled_push(server, source, "--inflight-max", "262144") as (running, hold):
        freeze(running.process.pid)
        hold.cut()
        root = push(server, theirs, "--delete-anyway")["root"]
        before = observe(server)["counters"]["operations_applied"]
        running.process.send_signal(signal.SIGCONT)
        assert running.process.wait(120) == 5
    assert "1000 of the 1000" in refusal(server, "push", source)
    assert (keyspace(server)["root"], status(server)["counters"]["operations_applied"]) == (root, before)


def test_a_refused_push_leaves_an_ordinary_keyspace_writable(server, tmp_path):
    push(server, write_entries(tmp_path / "lines", {"a": "1", "b": "1"}))
    write_entries(tmp_path / "lines", {"c": "1"})
    assert "--delete-anyway" in refusal(server, "push", tmp_path / "lines", "--atomic")
    run("put", "a", "2", server=server)


def test_entries_that_a_push_leaves_alone_stay_in_the_version(server, tmp_path):
    push(server, tree(tmp_path / "source", {"a": b"1", "kept": b"1"}), "--atomic")
    source = tree(tmp_path / "source", {"a": b"2"})
    result = push(server, source, "--no-delete")
    assert (publication(result), result["root"]) == ((2, True), keyspace(server)["root"])
    assert publication(push(server, source, "--exclude", "kept", "--tag", "same")) == (2, False)
    assert pulled(server, tmp_path, "--at", "same") == {"a": b"2", "kept": b"1"}


def test_an_unreadable_file_publishes_nothing(server, tmp_path):
    old = {"a": b"1", "secret": b"1"}
    push(server, tree(tmp_path / "source", old), "--atomic")
    source = tree(tmp_path / "source", {"a": b"2", "secret": b"2"})
    (source / "secret").chmod(0)
    for flags in ([], ["--atomic"]):
        errors = run_unprivileged("push", source, *flags, server=server, code=1).stderr
        assert "nothing was published" in errors and "secret" in errors
    assert (len(history(server)), pulled(server, tmp_path)) == (1, old)


def test_a_source_that_changes_during_the_push_is_published_as_read_last(server, tmp_path):
    push(server, tree(tmp_path / "source", release("old", 4)), "--atomic")
    files = release("new", 120)
    source = tree(tmp_path / "source", files)
    with stalled_push(server, source, "--inflight-max", "262144", limit=500_000) as (running, hold):
        files["file-119"] = b"changed"
        (source / "file-119").write_bytes(files["file-119"])
        hold.resume()
        result = result_of(running)
    assert publication(result) == (2, True)
    assert pulled(server, tmp_path) == files


@pytest.mark.main_rows("True")
@pytest.mark.parametrize("kills_leader", [False, True])
def test_a_lost_reply_neither_fails_nor_publishes_twice(group, tmp_path, kills_leader):
    sources = [write_entries(tmp_path / f"lines-{number}", {"a": str(number)}) for number in range(3)]
    first = push(group, sources[0], "--atomic")["root"]
    root = push(group, sources[1], "--keyspace", "other")["root"]
    leader = group.leader()
    others = [each.address for each in group.replicas if each is not leader]
    hold = Hold(at=bytes.fromhex(root), replies=True)
    with Proxy(leader.address, hold) as proxy, hold.failover(proxy, others) as servers:
        flags = ["--if-root", first, "--tag", "once", "--json", "--server", servers]
        with BackgroundCommand(tmp_path, "push", sources[1], *flags) as running:
            hold.wait()
            third = push(group, sources[2])["root"]
            if kills_leader:
                leader.kill()
            hold.cut()
            result = result_of(running)
    assert (publication(result), result["root"]) == ((2, True), root)
    assert [each["root"] for each in history(group)] == [first, root, third]


def test_readers_see_only_published_roots_while_clients_and_leaders_are_killed(group, tmp_path):
    contents = [entries(name, 12) for name in "abcd"]
    sources = [write_entries(tmp_path / f"lines-{number}", each) for number, each in enumerate(contents)]
    seen = set()

    def pull():
        done = run("pull", tmp_path / "copy.ndjson", "--json", server=group, codes=(0, 4))
        if done.returncode == 0:
            seen.add(json.loads(done.stdout)["root"])

    with BackgroundCommand(tmp_path, "watch", "--progress", server=group) as watch:
        watch.wait_until(watch.lines, "the start of the watch")
        published = [push(group, sources[0], "--atomic")["root"]]
        with Load(pull, pause=0.5) as load:
            abandon_push(group.leader(), sources[1], limit=400_000)
            assert observed_roots(group, tmp_path) == {published[-1]}
            for source in sources[2:]:
                leader = group.leader()
                others = [each.address for each in group.replicas if each is not leader]
                with stalled_push(leader, source, limit=400_000, others=others) as (running, hold):
                    # A client that waits for long gives the proxy up and finishes through another member.
                    leader.kill()
                    assert running.process.poll() is None
                    hold.cut()
                    published.append(result_of(running)["root"])
                group.rejoin(leader)
                load.advance(1)
        assert observed_roots(group, tmp_path) == {published[-1]}
        watch.wait_until(lambda: contents[3] in watched_states(watch), "the watch to reach the last version")
        assert all(state in [{}, contents[0], *contents[2:]] for state in watched_states(watch))
    assert [each["root"] for each in history(group)] == published
    assert seen and seen <= set(published)
    group.agreed()
    run("verify", "--group", server=group)
