"""Patches outlive their versions, until something withdraws a version."""

import pytest

from file_trees import read_tree
from local_files import write_tree
from mirrors import mirror_command
from mishaps import weights
from streamdiff_tools import Server, run, run_json, status, wait_until

SIZE = 600_000


def release(number):
    return {"model": weights(1, SIZE, number), "config": b"constant"}


def saved(server):
    return sorted((server.data_dir / "patches").glob("*.sdrp"), key=lambda path: int(path.stem.split("-")[1]))


def wait_for_steps(server, count):
    wait_until(lambda: len(saved(server)) == count, 60, f"{count} saved patches")


class Model:
    def __init__(self, server, work, keep=2):
        self.server = server
        self.work = work
        self.number = 0
        self.publish(1, "--atomic")
        run("version", "keep", keep, server=server)

    def publish(self, count, *flags):
        for _ in range(count):
            self.number += 1
            run("push", write_tree(self.work / "source", release(self.number)), *flags, server=self.server)

    def pull(self, start, *flags, server=None):
        """Returns the number of patches for a machine that has the release `start`."""
        dest = write_tree(self.work / "dest", release(start))
        pulled = run_json("pull", dest, "--delete", *flags, server=server or self.server)
        run("verify", dest, *flags, server=self.server)
        assert pulled.get("patch_failure") is None
        assert (pulled["bytes_received"] < SIZE // 4) == (pulled["patches"] > 0)
        return pulled["patches"]


@pytest.mark.main_rows("10-3")
@pytest.mark.parametrize(("keep", "patches"), [(1, 11), (10, 3)])
def test_a_machine_that_has_missed_eleven_releases_gets_a_chain(server, tmp_path, keep, patches):
    model = Model(server, tmp_path, keep)
    model.publish(11)
    assert model.pull(1) == patches


def test_the_last_16_steps_survive_a_restart_and_a_kill(server, tmp_path):
    model = Model(server, tmp_path)
    model.publish(1, "--keep-base")
    wait_for_steps(server, 1)
    [first] = saved(server)
    model.publish(16, "--keep-base")
    wait_until(lambda: not first.exists(), 60, "the removal of the oldest step")
    for end in (server.stop, server.kill):
        end()
        server.start()
        assert (model.pull(2), model.pull(1)) == (16, 0)
    assert status(server)["counters"]["patches_encoded"] == 0


WITHDRAWALS = {
    "revert": ["version", "revert", "v3"],
    "rollback": ["rollback", "default"],
    "untag": ["version", "untag", "stable", "--yes"],
    "keep": ["version", "keep", 2],
    "drop": ["drop", "default", "--yes"],
}


@pytest.mark.main_rows("rollback", "drop", "snapshot rollback", "repair")
@pytest.mark.parametrize("way", [*WITHDRAWALS, "snapshot rollback", "repair"])
def test_a_withdrawal_clears_the_steps_for_good(server, tmp_path, way):
    model = Model(server, tmp_path)
    model.publish(1)
    snapshot = run_json("snapshot", "create", server=server)["index"]
    # With this file, the rollback leads to a root that no version has had.
    write_tree(tmp_path / "source", {"added": b"later"})
    for _ in range(2):
        model.publish(1)
        # A keyspace with the channel stable refuses a revert.
        if way != "revert":
            run("version", "tag", f"v{model.number}", "stable", "--move", server=server)
    wait_for_steps(server, 3)
    assert model.pull(1) == 3
    others = {
        "snapshot rollback": ["snapshot", "rollback", snapshot, "--no-delete"],
        "repair": ["push", tmp_path / "source", "--repair"],
    }
    run(*(WITHDRAWALS | others)[way], server=server)
    wait_for_steps(server, 0)
    server.kill()
    server.start()
    model.publish(1, "--atomic")
    (tmp_path / "dest/added").unlink()
    assert model.pull(1, "--at=@newest") == 0


def test_a_damaged_or_missing_step_costs_a_comparison(server, tmp_path):
    model = Model(server, tmp_path)
    model.publish(4)
    wait_for_steps(server, 4)
    server.stop()
    first, second, *_ = saved(server)
    first.unlink()
    second.write_bytes(second.read_bytes()[::-1])
    server.start()
    assert [model.pull(start) for start in (1, 2, 3)] == [0, 0, 2]


def test_steps_stay_within_the_disk_budget(tmp_path):
    with Server(tmp_path / "data", "--patch-disk=10kB") as server:
        model = Model(server, tmp_path, keep=1)
        model.publish(6)
        assert (model.pull(5), model.pull(1)) == (2, 0)
        assert sum(each.stat().st_size for each in saved(server)) <= 10_240
    with Server(tmp_path / "data", "--patch-disk=0") as server:
        assert not saved(server)


def test_mirrors_and_selective_pulls_use_them_but_a_snapshot_does_not(server, tmp_path):
    model = Model(server, tmp_path)
    selective = ("pull", tmp_path / "part", "--exclude=config")
    run(*selective, server=server)
    with Server(tmp_path / "target") as target:
        run(*mirror_command(server, target))
        model.publish(3)
        run(*mirror_command(server, target))
        assert status(target)["counters"]["mirror_patches_decoded"] == 1
    assert run_json(*selective, server=server)["patches"] == 3
    assert read_tree(tmp_path / "part") == {"model": release(4)["model"]}
    # A member serves a snapshot without confirming that it is current.
    assert model.pull(1, "--at", run_json("snapshot", "create", server=server)["index"]) == 0


def test_a_member_that_has_missed_a_withdrawal_serves_no_step(group, tmp_path):
    model = Model(group.leader(), tmp_path)
    model.publish(3)
    member = group.followers()[0]
    wait_for_steps(member, 3)
    assert model.pull(1, server=member) == 3
    member.kill()
    run("version", "revert", "v3", server=group)
    member.start()
    assert model.pull(1, server=member) == 0
    wait_for_steps(member, 0)
