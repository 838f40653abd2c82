"""Slow downloads delay neither a publisher nor a fast machine. `tools/bench slow_machines` has the full size."""

import random
import time

import pytest

from background_command import BackgroundCommand
from held_slot import HeldSlot
from local_files import write_tree
from raw_http2 import EMPTY_ROOT
from slow_fleet import SlowFleet, check_slow_fleet
from slow_pulls import SlowPulls
from streamdiff_tools import Server, observe, run, run_json, status, wait_until


def queued(server):
    return observe(server)["counters"]["transfers_queued"]


@pytest.mark.parametrize("has_base", [False, True], ids=["first copies", "the same patch"])
def test_releases_overtake_slow_machines_which_still_finish(tmp_path, has_base):
    check_slow_fleet(tmp_path, has_base)


def test_small_pulls_without_a_patch_overtake_long_ones(tmp_path):
    with Server(tmp_path / "data", "--max-transfers", "4") as server, SlowFleet(tmp_path, server) as fleet:
        fleet.begin()
        compare = ("pull", tmp_path / "copy", "--keyspace", "app", "--delta", "never")
        run(*compare, server=server)
        fleet.release(100)
        fleet.add_slow(light=4, real=0, has_base=False)
        assert run_json(*compare, server=server)["mode"] == "merkle"
        run("publish", write_tree(tmp_path / "small", {"a": b"a"}), "small", server=server)
        run("pull", tmp_path / "first", "--keyspace", "small", server=server)
        assert queued(server) == 2 and fleet.crowd.unfinished == 4


def test_a_pull_whose_chunks_take_long_is_not_idle(tmp_path):
    source = write_tree(tmp_path / "source", {"file": random.Random(1).randbytes(4_000_000)})
    with Server(tmp_path / "data", "--max-transfers", "2", "--chunk-min", "256KiB") as server:
        run("push", source, "--atomic", server=server)
        with SlowPulls(server, 2, "default", "v1", EMPTY_ROOT) as pulls:
            wait_until(lambda: queued(server), 60, "a pull to queue")
            time.sleep(9)  # A chunk takes 13 s, and an idle pull loses its slot after 5 s.
            pulls.speed_up()
            assert min(pulls.finish()) >= 4_000_000


@pytest.mark.main_rows("excluding")
@pytest.mark.parametrize("flags", [(), ("--exclude", "*.log")], ids=["whole", "excluding"])
def test_patches_and_kept_trees_need_no_slot(tmp_path, flags):
    source = write_tree(tmp_path / "source", {"same": random.Random(1).randbytes(100_000)})
    deploy = ("deploy", "default", tmp_path / "dest", *flags, "--at")
    with Server(tmp_path / "data", "--max-transfers", "1") as server:
        for version in (b"v1", b"v2"):
            run("push", write_tree(source, {"version": version, "a.log": version}), "--atomic", server=server)
        run(*deploy, "v1", server=server)
        before = queued(server)
        with HeldSlot(server):
            for version in ("v2", "v1", "v1"):
                run(*deploy, version, server=server)
                assert (tmp_path / "dest/current/version").read_text() == version
            assert status(server)["sessions"] and queued(server) == before


def test_a_pull_that_has_waited_gets_the_newest_content(tmp_path):
    source = write_tree(tmp_path / "source", {"a": b"old"})
    with Server(tmp_path / "data", "--max-transfers", "2") as server:
        run("push", source, server=server)
        with HeldSlot(server) as slot, BackgroundCommand(tmp_path, "pull", tmp_path / "dest", server=server) as pull:
            pull.wait_until(slot.waiting, "the pull to queue")
            with BackgroundCommand(tmp_path, "push", write_tree(source, {"a": b"newer"}), server=server) as push:
                pull.wait_until(lambda: slot.waiting() and push.process.poll() == 0, "the push")
            slot.close()
            assert pull.process.wait(60) == 0
    assert (tmp_path / "dest/a").read_bytes() == b"newer"
