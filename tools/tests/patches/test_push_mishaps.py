"""A push patches the files in which its base agrees with the keyspace, also after an interruption."""

import random
import shutil

import pytest

from background_command import BackgroundCommand
from file_trees import read_tree
from local_files import write_tree
from mishaps import Link, weights
from proxy_faults import Hold
from streamdiff_tools import Server, keyspace, observe, run, run_json
from tcp_proxy import Proxy

MB = 1_000_000
MODEL = 2 * MB
SMALL = MODEL // 10


def checkpoint(step, folder="model", size=MODEL):
    return {f"{folder}/weights": weights(1, size, step), f"{folder}/config": b"step %d" % step, "tokens": b"the same"}


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """Its TMPDIR is not writable."""
    with Server(tmp_path_factory.mktemp("server") / "data", environment={"TMPDIR": "/proc"}) as running:
        yield running


@pytest.mark.main_rows("1")
@pytest.mark.parametrize("seed", range(6))
def test_a_disturbed_base_costs_the_files_that_differ(shared, tmp_path, seed):
    chance = random.Random(seed)
    flags = ("--keyspace", f"disturbed-{seed}", *["--atomic"] * (seed % 2))
    base = write_tree(tmp_path / "base", checkpoint(0))
    run("push", write_tree(tmp_path / "pushed", {**checkpoint(0), "new/x/taken": b"only there"}), *flags, server=shared)
    write_tree(base, chance.choice([{"notes": b"extra"}, {"model/config": b"edited"}, {"tokens": b"edited"}]))
    source = write_tree(tmp_path / "source", {**checkpoint(1, "renamed" if seed >= 3 else "model"), "new/x": b"file"})
    # A model that is moved and changes in every piece counts as deleted, on every route.
    command = ("push", source, "--base", base, *["--delete-anyway"] * (seed >= 3), "--verbose", *flags)
    with BackgroundCommand(tmp_path, *command, "--json", server=shared) as push:
        assert push.process.wait(90) == 0
    *changes, summary = push.lines()
    assert (summary["patched"], summary.get("patch_fallback"), push.stderr.read_text()) == (True, None, "")
    assert summary["bytes_sent"] + summary["bytes_received"] < SMALL
    assert (summary["entries_changed"], summary["entries_deleted"]) == ((6, 3) if seed >= 3 else (4, 1))
    assert len(changes) == summary["entries_changed"]
    run("verify", source, *flags[:2], server=shared)


@pytest.mark.parametrize("atomic", [(), ("--atomic",)])
def test_the_guard_counts_what_the_base_lacks_before_any_write(shared, tmp_path, atomic):
    flags = ("--keyspace", f"guarded{len(atomic)}")
    others = {f"other/{number}": b"%d" % number for number in range(9)}
    pushed = write_tree(tmp_path / "pushed", {**checkpoint(0), **others})
    run("push", pushed, *flags, *atomic, server=shared)
    command = ("push", write_tree(tmp_path / "source", checkpoint(1)), *flags)
    command += ("--base", write_tree(tmp_path / "base", checkpoint(0)))
    for _ in range(2):
        assert "more than half" in run(*command, server=shared, codes=(5,)).stderr
        run("verify", pushed, *flags, server=shared)
    if not atomic:
        assert run_json(*command, "--no-delete", server=shared)["patched"]
        run("verify", write_tree(pushed, checkpoint(1)), *flags, server=shared)


def test_a_kept_base_does_not_make_a_push_delete_what_it_now_excludes(shared, tmp_path):
    source = write_tree(tmp_path / "source", {**checkpoint(0), "uploads/photo": b"only in the keyspace soon"})
    run("push", source, "--keep-base", "--keyspace=excluding", server=shared)
    other = write_tree(shutil.copytree(source, tmp_path / "other"), {"tokens": b"from another machine"})
    Link(tmp_path, shared.address, {"STREAMDIFF_CACHE_DIR": ""}).run("push", other, "--keyspace=excluding")
    write_tree(source, checkpoint(1))
    summary = run_json("push", source, "--keep-base", "--exclude=uploads/", "--keyspace=excluding", server=shared)
    assert (summary["patched"], summary["entries_deleted"]) == (True, 0)
    run("verify", source, "--keyspace=excluding", server=shared)


def test_a_large_rest_says_why(shared, tmp_path):
    old, new = ({"first": weights(1, MODEL, step), "second": weights(2, MODEL, step)} for step in (0, 1))
    run("push", write_tree(tmp_path / "pushed", old), "--keyspace=rest", server=shared)
    base = write_tree(tmp_path / "base", {**old, "second": weights(3, MODEL)})
    summary = run_json("push", write_tree(tmp_path / "source", new), "--base", base, "--keyspace=rest", server=shared)
    assert summary["patched"] and "different old versions" in summary["patch_fallback"]
    assert summary["bytes_sent"] < MODEL + SMALL


@pytest.mark.main_rows("atomic1")
@pytest.mark.parametrize("atomic", [(), ("--atomic",)])
def test_a_push_that_was_killed_halfway_continues_with_a_patch(shared, tmp_path, atomic):
    flags = ("--keyspace", f"killed{len(atomic)}", *atomic)
    base, source = (write_tree(tmp_path / f"v{step}", checkpoint(step, size=6 * MB)) for step in (0, 1))
    run("push", base, *flags, server=shared)
    applied = observe(shared)["applied"]
    link = Link(tmp_path, shared.address)
    command = ("push", source, *flags, "--delta=never", "--chunk-max=64KiB")
    link.kill(3 * MB, *command, once=lambda: observe(shared)["applied"] > applied + 3)
    pushed = link.run("push", source, "--base", base, *flags)
    assert pushed.summary["patched"] and pushed.carried < SMALL
    run("verify", source, *flags[:2], server=shared)
    assert not keyspace(shared, flags[1]).get("unfinished_push")


@pytest.mark.exhaustive
def test_a_patch_is_sent_again_after_an_election(group, tmp_path):
    base, source = (write_tree(tmp_path / f"v{step}", checkpoint(step)) for step in (0, 1))
    leader, followers = group.leader(), group.followers()
    run("push", base, "--atomic", server=leader)
    shutil.copy(base / "tokens", base / "extra")
    hold = Hold(5000)
    with (
        Proxy(leader.address, hold) as proxy,
        hold.failover(proxy, [each.address for each in followers]) as addresses,
        BackgroundCommand(tmp_path, "push", source, "--base", base, "--json", "--server", addresses) as push,
    ):
        push.wait_until(lambda: hold.is_holding, "the patch")
        leader.kill()
        hold.cut()
        assert push.process.wait(90) == 0, push.stderr.read_text()
    assert push.lines()[-1]["patched"] and push.lines()[-1]["bytes_sent"] < SMALL
    run("pull", tmp_path / "copy", server=followers[0])
    is_equal = read_tree(tmp_path / "copy") == checkpoint(1)
    assert is_equal
