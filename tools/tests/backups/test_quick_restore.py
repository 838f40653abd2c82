"""`restore` and `snapshot rollback` move only what differs, and bring back what users need first."""

import json
import random
import shlex

import pytest

from background_command import BackgroundCommand
from file_trees import read_tree
from initialized_server import InitializedServer, command
from local_files import write_tree
from proxy_faults import Hold
from rotten_bits import rot
from snapshots import create, write_entries
from streamdiff_tools import Server, run, run_json
from tcp_proxy import Proxy
from test_channel_restore import KINDS, after_a_rollback, back_up, channels, files, page, publish


@pytest.fixture
def no_temporary_space(tmp_path, monkeypatch):
    """Call it after the set-up."""
    return lambda: monkeypatch.setenv("TMPDIR", str(tmp_path / "missing"))


def large_site(seed=1):
    """4 MB that do not compress, in many leaves of the tree."""
    numbers = random.Random(seed)
    return {f"assets/{number}": numbers.randbytes(4000) for number in range(750)} | {
        "video": numbers.randbytes(1 << 20)
    }


def carried(server, *words):
    with Proxy(server.address) as proxy:
        run(*words, server=proxy)
        return proxy.carried


def content(server, work):
    run("pull", work / "copy", "--keyspace=app", server=server)
    return read_tree(work / "copy")


@pytest.mark.parametrize("words", ["restore @latest app", "snapshot rollback @latest --keyspace=app"])
def test_one_forgotten_file_returns_without_the_others(server, tmp_path, no_temporary_space, words):
    good = large_site() | {"page": b"good"}
    publish(server, tmp_path, good)
    publish(server, tmp_path, good | {"page": b"preview"}, "app:preview")
    create(server)
    for text in (b"bad", b"worse"):
        publish(server, tmp_path, good | {"page": text})
    run("version", "keep", 1, "--keyspace=app", server=server)
    run("get", "page", "--in=app", "--at=v1", server=server, codes=(1,))
    no_temporary_space()
    assert carried(server, *words.split()) < 100_000
    assert content(server, tmp_path) == good and page(server, "app:preview") == "preview"


@pytest.mark.parametrize("has_channel", [True, False])
def test_the_server_reverts_to_content_that_it_retains(server, tmp_path, no_temporary_space, has_channel):
    for seed in (1, 2):
        source = write_tree(tmp_path / "source", large_site(seed))
        words = ["publish", source, "app"] if has_channel else ["push", source, "--atomic", "--keyspace=app"]
        run(*words, server=server)
        if seed == 1:
            index = create(server)
    no_temporary_space()
    with Proxy(server.address) as proxy:
        result = run_json("snapshot", "rollback", index, "--keyspace=app", server=proxy)
        assert proxy.carried < 600_000
    assert (result["version"], result["entries_changed"]) == (3, 751)
    assert content(server, tmp_path) == large_site(1)


def test_a_few_keys_return_without_the_others(server, tmp_path, no_temporary_space):
    numbers = random.Random(1)
    entries = {f"user/{number:05}": numbers.randbytes(150).hex() for number in range(12_000)}
    run("push", write_entries(tmp_path / "users", entries), server=server)
    index = create(server)
    changed = entries | {key: "wrong" for key in numbers.sample(sorted(entries), 5)} | {"zebra": "new"}
    del changed["user/00000"]
    run("push", write_entries(tmp_path / "changed", changed), server=server)
    no_temporary_space()
    assert carried(server, "snapshot", "rollback", index) < 100_000
    lines = map(json.loads, run("scan", server=server).stdout.splitlines())
    assert {each["key"]: each["value"] for each in lines} == entries


def test_a_rollback_that_needs_a_damaged_value_changes_nothing(server, tmp_path):
    old = {"a": b"old", "m": random.Random(1).randbytes(12 << 20), "z": random.Random(2).randbytes(200_000)}
    run("push", write_tree(tmp_path / "source", old), "--keyspace=app", server=server)
    rot(server, old["z"])
    index = run_json("snapshot", "create", server=server, codes=(0, 3))["index"]
    new = dict.fromkeys(old, b"new")
    run("push", write_tree(tmp_path / "source", new), "--keyspace=app", "--delete-anyway", server=server)
    run("snapshot", "rollback", index, "--keyspace=app", server=server, codes=(3,))
    assert content(server, tmp_path) == new


def test_a_restored_canary_that_was_older_than_stable_is_promoted_only_by_its_number(server, tmp_path):
    for name, target in (("older", "app:canary"), ("good", "app")):
        publish(server, tmp_path, files(name), target)
    index = create(server)
    run("drop", "app", "--yes", server=server)
    run("restore", index, "app", "--no-wait", server=server)
    assert channels(server) == {"stable": 1, "canary": 2}
    said = run("promote", "app", "--no-wait", server=server, codes=(5,)).stderr
    assert "its restored content is older" in said and "--if-version v2" in said and page(server) == "good"
    with BackgroundCommand(tmp_path, "deploy", "app:canary", tmp_path / "canary", server=server) as canary:
        promote = ("promote", "app", "--no-wait", "--if-version", "v2")
        canary.wait_until(lambda: run(*promote, server=server, codes=(0, 1)).returncode == 0, "the promotion")
    assert page(server) == "older"


def test_another_member_supplies_the_rest_of_a_snapshot(group, tmp_path):
    leader = group.leader()
    publish(group, tmp_path, large_site())
    index = create(group)
    run("drop", "app", "--yes", server=group)
    group.agreed()
    first = group.followers()[0]
    hold = Hold(500_000, replies=True)
    with Proxy(first.address, hold) as proxy:
        words = ("restore", index, "app", "--no-wait", "--server", f"{proxy.address},{leader.address}")
        with BackgroundCommand(tmp_path, *words) as restore:
            hold.wait()
            first.kill()
            proxy.close()
            assert restore.process.wait(90) == 0, restore.stderr.read_text()
    assert content(leader, tmp_path) == large_site()


def test_stable_comes_first_and_removed_channels_only_on_request(server, tmp_path):
    for name, target in (("one", "app:pr-1"), ("two", "app:pr-2"), ("good", "app")):
        publish(server, tmp_path, files(name), target)
    index = create(server)
    run("version", "untag", "app", "pr-1", server=server)
    for target in ("app:pr-2", "app"):
        publish(server, tmp_path, files("bad"), target)

    done = run("restore", index, "app", "--json", server=server)
    assert [json.loads(line)["channel"] for line in done.stdout.splitlines()] == ["stable", "pr-2"]
    assert "pr-1" not in channels(server) and "pr-1" in done.stderr and "--all-channels" in done.stderr
    assert (page(server), page(server, "app:pr-2")) == ("good", "two")
    advice = run("snapshot", "rollback", index, "--keyspace=app", server=server).stderr.split("`")[1]
    run(*shlex.split(advice)[1:])
    assert page(server, "app:pr-1") == "one"


def test_a_limit_refuses_the_whole_restore_and_names_the_way_to_stable(server, tmp_path):
    publish(server, tmp_path, files("good"))
    # These would share one new version, which takes 16 tags.
    for number in range(15):
        run("version", "tag", "v1", f"pr-{number}", "--keyspace=app", server=server)
    publish(server, tmp_path, files("other"), "app:other")
    publish(server, tmp_path, files("good"), "app:last")
    index = create(server)
    run("drop", "app", "--yes", server=server)
    refusal = run("restore", index, "app", server=server, codes=(5,)).stderr
    assert "more than 16 tags" in refusal and "app:stable" in refusal
    run("version", "log", "app", server=server, codes=(1,))
    run("restore", index, "app:stable", server=server)
    assert page(server) == "good"


def refuses_withdrawn_content(server, work):
    source = write_tree(work / "again", files("bad"))
    return "withdrawn" in run("publish", source, "app", "--no-wait", server=server, codes=(5,)).stderr


@pytest.mark.main_rows("snapshot", "export")
@pytest.mark.parametrize("kind", KINDS)
def test_withdrawals_return_after_a_drop(server, tmp_path, kind):
    backup = after_a_rollback(server, tmp_path, kind)
    run("drop", "app", "--yes", server=server)
    run("restore", backup, "app", server=server)
    assert refuses_withdrawn_content(server, tmp_path)


def test_a_new_data_directory_has_the_channels_and_withdrawals(server, tmp_path):
    backup = after_a_rollback(server, tmp_path, "export")
    assert run("snapshot", "restore", backup, "--data-dir", tmp_path / "restored").stderr == ""
    with Server(tmp_path / "restored") as restored:
        assert (page(restored), page(restored, "app:canary")) == ("good", "next")
        assert refuses_withdrawn_content(restored, tmp_path)


def test_a_backup_without_stable_gives_no_other_version_in_its_place(server, tmp_path):
    publish(server, tmp_path, files("good"))
    publish(server, tmp_path, files("next"), "app:canary")
    run("version", "untag", "app", "stable", "--yes", server=server)
    backup = back_up(server, tmp_path, "export")
    read = ("get", "page", "--keyspace=app", "--backup", backup)
    assert "was removed" in run(*read, codes=(5,)).stderr
    assert run(*read, "--at=@newest").stdout == "next"
    advice = run("push", backup, "--keyspace=app", server=server, codes=(5,)).stderr.split("`")[1]
    run(*shlex.split(advice.replace("DEST", str(tmp_path / "newest")))[1:])
    assert read_tree(tmp_path / "newest") == files("next")
    run("drop", "app", "--yes", server=server)
    run("restore", backup, "app", server=server)
    assert "was removed" in run("get", "page", "--keyspace=app", server=server, codes=(5,)).stderr


@pytest.mark.parametrize(
    "kind, words", [("export", "restore {} app"), ("snapshot", "snapshot rollback {} --keyspace=app")]
)
def test_a_keyspace_that_never_had_stable_ends_with_its_newest_version(server, tmp_path, kind, words):
    for name, flags in (("tagged", ["--tag=first"]), ("newest", [])):
        source = write_tree(tmp_path / name, files(name))
        run("push", source, "--atomic", "--keyspace=app", *flags, server=server)
    backup = back_up(server, tmp_path, kind)
    run("drop", "app", "--yes", server=server)
    for _ in range(2):
        run(*words.format(backup).split(), server=server)
        assert (page(server), page(server, "app:first")) == ("newest", "tagged")
    assert len(run_json("version", "log", "app", server=server)["versions"]) == 2


def test_a_refusal_names_the_token_that_works(tmp_path):
    with InitializedServer(tmp_path) as server:
        server.operate("publish", write_tree(tmp_path / "source", {"page": b"good"}), "app")
        server.operate("snapshot", "create")
        server.operate("publish", write_tree(tmp_path / "source", {"page": b"bad"}), "app")
        reader = server.invite("app")["token"]
        for words in ("restore @latest app", "snapshot rollback @latest --keyspace=app"):
            assert "invite app --publish" in command(*words.split(), code=5, STREAMDIFF_TOKEN=reader).stderr
        other = server.invite("copy", "--publish")["token"]
        copying = ("restore", "@latest", "copy", "--from-keyspace=app")
        assert "invite --operator" in command(*copying, code=5, STREAMDIFF_TOKEN=other).stderr
        assert len(json.loads(server.operate("version", "log", "app", "--json").stdout)["versions"]) == 2
        command("restore", "@latest", "app", STREAMDIFF_TOKEN=server.invite("app", "--publish")["token"])
        assert server.operate("get", "page", "--in=app").stdout == "good"
