"""Every reader of a versioned keyspace sees a published version."""

import json
import secrets
import struct

import grpc
import pytest

import snapshots
from altered_state import ENTRIES, Alteration, record
from background_command import BackgroundCommand
from file_trees import read_tree
from held_drafts import edition, held_draft, scanned
from mirrors import FollowingMirror
from snapshots import write_entries
from streamdiff_tools import Server, keyspace, observe, run, run_json, status, wait_until
from sync_client import generate_stubs
from unfinished_pushes import write_release
from versions import repair

# The longest key does not fit behind the prefix of an undo record.
LONG_KEY = "b" * 8192


def content(number):
    return edition(number) | {LONG_KEY: str(number)}


@pytest.fixture
def source(tmp_path):
    return lambda number: write_entries(tmp_path / f"edition-{number}.ndjson", content(number))


def publish(server, path, *flags):
    return run_json("push", path, "--atomic", *flags, server=server)["root"]


def entries_of(path):
    return {line["key"]: line["value"] for line in map(json.loads, path.read_text().splitlines())}


def assert_member_shows(server, number, root, *flags):
    assert scanned(server, *flags) == content(number)
    assert run("get", "key-000", *flags, server=server).stdout == content(number)["key-000"]
    assert run("get", "key-001", "--root", root, *flags, server=server).stdout == content(number)["key-001"]
    run("get", f"a-{number + 1}", *flags, server=server, codes=(1,))
    assert snapshots.roots(status(server)) == {"default": root}


def assert_readers_show(server, work, source, number, root):
    assert_member_shows(server, number, root)
    assert keyspace(server)["entries"] == len(content(number))
    copy, export = work / "copy.ndjson", work / "export"
    assert run_json("pull", copy, server=server)["root"] == root and entries_of(copy) == content(number)
    run("verify", source(number), server=server)
    run("pull", work / "part.ndjson", "--exclude", "constant", server=server)
    assert entries_of(work / "part.ndjson") == {
        key: value for key, value in content(number).items() if key != "constant"
    }
    run("verify", source(number + 1), server=server, codes=(3,))
    exported = run_json("snapshot", "export", export, server=server)
    assert (snapshots.roots(exported), exported["versions"]) == ({"default": root}, {"default": number})
    run("snapshot", "verify", export)
    snapshot = run_json("snapshot", "create", server=server)
    assert snapshots.roots(snapshot) == {"default": root}
    assert (
        run_json("pull", work / f"{snapshot['index']}.ndjson", "--at", snapshot["index"], server=server)["root"] == root
    )
    assert f"{len(content(number))} entries" in run("drop", "default", server=server, codes=(5,), stdin="").stderr
    run("verify", "--deep", server=server)


def test_readers_see_the_previous_version_until_the_publish(server, tmp_path, source):
    root = publish(server, source(1))
    with held_draft(server, source(2)):
        assert_readers_show(server, tmp_path, source, 1, root)
        server.kill()
    # The replay rebuilds the draft, and a clean stop puts it into the state's files.
    server.start()
    server.stop()
    checked = run_json("check", "--data-dir", server.data_dir)
    assert checked["sound"] and snapshots.roots(checked["state"]) == {"default": root}
    server.start()
    assert_readers_show(server, tmp_path, source, 1, root)
    assert_member_shows(server, 2, publish(server, source(2)))


def test_a_keyspace_is_missing_until_its_first_version(server, tmp_path, source):
    with held_draft(server, source(1)) as complete:
        assert status(server)["keyspaces"] == [] and scanned(server) == {}
        run("get", "a-1", server=server, codes=(1,))
        assert run_json("snapshot", "export", tmp_path / "export", server=server)["keyspaces"] == []
        assert run_json("snapshot", "create", server=server)["keyspaces"] == []
        complete()
    assert scanned(server) == content(1)
    server.stop()
    run("check", "--data-dir", server.data_dir)


def test_an_empty_keyspace_stays_visible_until_a_push_is_published(server, tmp_path, source):
    empty = run_json("push", write_entries(tmp_path / "empty", {}), server=server)["root"]
    with Server(tmp_path / "target") as target, FollowingMirror(tmp_path, server, target) as mirror:
        with held_draft(server, source(1), "--if-root", "none"):
            assert (keyspace(server)["root"], scanned(server)) == (empty, {})
        published = run_json("push", source(2), "--atomic", "--if-root", "none", server=server)
        mirror.reach(published["index"])
        assert keyspace(target)["root"] == published["root"]
    run("push", source(1), "--if-root", "none", server=server, codes=(5,))


def test_a_restore_without_versions_takes_puts_and_a_rollback_is_a_version(server, tmp_path, source):
    first = publish(server, source(1), "--tag", "first")
    with held_draft(server, source(2)) as complete:
        snapshot = snapshots.create(server)
        run("snapshot", "export", tmp_path / "export", server=server)
        complete()
    restore = ("snapshot", "restore", tmp_path / "export", "--data-dir", tmp_path / "restored", "--no-versions")
    assert "not versioned" in run(*restore).stdout
    with Server(tmp_path / "restored") as restored:
        assert snapshots.roots(status(restored)) == {"default": first}
        run("put", "key", "value", server=restored)
    run("snapshot", "rollback", snapshot, server=server)
    assert [scanned(server, "--at", name) for name in ("first", "v2", "v3")] == [content(1), content(2), content(1)]


def test_followers_and_a_repaired_member_have_every_version_and_the_draft(group, tmp_path, source):
    def damage(member):
        """Ruins an entry of the draft, and in the history the record of v1 and an undo record of each layer."""
        history = bytes([ENTRIES]) + struct.pack(">I", 2)
        keys = [record(ENTRIES, b"a-3"), history + struct.pack(">BQ", 1, 1)]
        keys += [history + struct.pack(">BQ", 2, layer) + b"key-000" for layer in (1, 2)]
        alteration = Alteration(tmp_path)
        alteration.write(member, {key: alteration.read(member, key) + b"!" for key in keys})

    roots = [publish(group, source(number)) for number in (1, 2)]
    leader = group.leader()
    follower = next(replica for replica in group.replicas if replica is not leader)
    with held_draft(leader, source(3)):
        group.agreed()
        for consistency in ("local", "linearizable"):
            assert_member_shows(follower, 2, roots[1], "--consistency", consistency)
    repair(group, follower, damage)
    group.agreed()
    assert_member_shows(follower, 2, roots[1], "--consistency", "local")
    publish(group, source(3))
    group.agreed()
    run("verify", "--group", server=group)
    for number in (1, 2, 3):
        assert scanned(follower, "--consistency", "local", "--at", f"v{number}") == content(number)


def changes(old, new):
    return {key: new.get(key) for key in old | new if old.get(key) != new.get(key)}


def updates(watch):
    """The events by index."""
    found = {}
    for line in watch.lines():
        if "key" in line:
            assert line["collapsed"] and line["key"] not in found.setdefault(line["index"], {})
            found[line["index"]][line["key"]] = line.get("value")
    return list(found.values())


def catch_up(watch, server):
    index = observe(server)["applied"]
    watch.wait_until(lambda: any(line.get("progress") and line["index"] >= index for line in watch.lines()), "progress")


def test_a_watch_gets_one_update_for_each_version(server, tmp_path, source):
    run("put", "constant", "old", server=server)
    before = observe(server)["applied"]
    run("put", "constant", "value", server=server)
    expected = [
        changes({"constant": "value"}, content(1)),
        changes(content(1), content(2)),
        changes(content(2), content(1)),
    ]
    with BackgroundCommand(tmp_path, "watch", "--progress", server=server) as watch:
        catch_up(watch, server)
        publish(server, source(1))
        with held_draft(server, source(2)) as complete:
            catch_up(watch, server)
            during = observe(server)["applied"]
            assert updates(watch) == expected[:1]
            complete()
        run("version", "revert", "v2", server=server)
        catch_up(watch, server)
        assert updates(watch) == expected

        for after, missed in ((before, [{"constant": "value"}, *expected]), (during, expected[1:])):
            with BackgroundCommand(tmp_path, "watch", "--progress", "--after", after, server=server) as resumed:
                catch_up(resumed, server)
                assert updates(resumed) == missed

        # A running watch does not depend on the retained versions.
        run("version", "keep", 1, server=server)
        publish(server, source(3))
        catch_up(watch, server)
        assert updates(watch)[3:] == [changes(content(1), content(3))]
    assert "no longer keeps" in run("watch", "--after", during, server=server, codes=(1,)).stderr


def test_a_watch_reports_the_first_version_of_a_new_keyspace(server, tmp_path, source):
    with BackgroundCommand(tmp_path, "watch", "--progress", "key-00", server=server) as watch:
        catch_up(watch, server)
        with held_draft(server, source(1)) as complete:
            catch_up(watch, server)
            during = observe(server)["applied"]
            assert updates(watch) == []
            complete()
        catch_up(watch, server)
        assert updates(watch) == [{key: value for key, value in content(1).items() if key.startswith("key-00")}]
    with BackgroundCommand(tmp_path, "watch", "--progress", "--after", during, server=server) as resumed:
        catch_up(resumed, server)
        assert updates(resumed) == [content(1)]


def test_following_pulls_and_mirrors_move_only_at_a_publish(server, tmp_path):
    old, new = write_release(tmp_path / "old", 1), write_release(tmp_path / "new", 2)
    roots = [publish(server, old)]
    with (
        Server(tmp_path / "target") as target,
        BackgroundCommand(tmp_path, "pull", tmp_path / "copy", "--follow", "--json", server=server) as pull,
    ):
        pull.wait_until(pull.lines, "the first round")
        with held_draft(server, new, budget=1_000_000) as complete, FollowingMirror(tmp_path, server, target) as mirror:
            assert keyspace(target)["root"] == roots[0] and read_tree(tmp_path / "copy") == read_tree(old)
            run("pull", tmp_path / "during", server=server)
            assert read_tree(tmp_path / "during") == read_tree(old)
            complete()
            roots.append(keyspace(server)["root"])
            # An idle round advances the mirror's index during the draft, so only the root shows the publish.
            wait_until(lambda: mirror.rounds[-1]["root"] != roots[0], 90, "the mirror to move")
            assert keyspace(target)["root"] == roots[1]
        pull.wait_until(lambda: pull.lines()[-1]["root"] == roots[1], "the second round")
        assert [line["root"] for line in pull.lines()] == roots and read_tree(tmp_path / "copy") == read_tree(new)


@pytest.mark.parametrize("role, mark", [("RECEIVER", 0), ("SENDER", 0), ("SENDER", 1)])
def test_a_client_cannot_name_a_history(server, tmp_path, source, role, mark):
    generate_stubs(str(tmp_path))
    from streamdiff.v1 import streamdiff_pb2 as sync
    from streamdiff.v1 import streamdiff_pb2_grpc

    publish(server, source(1))
    hello = sync.Hello(role=role, version=1, keyspace="default@versions", mark=mark, session=secrets.token_bytes(16))
    with grpc.insecure_channel(server.address) as channel, pytest.raises(grpc.RpcError) as caught:
        next(streamdiff_pb2_grpc.StreamDiffStub(channel).Sync(iter([sync.StreamDiffRequest(hello=hello)]), timeout=60))
    assert caught.value.code() == grpc.StatusCode.INVALID_ARGUMENT and "default@versions" in caught.value.details()
