"""A release's rollout in batches that is under way: one machine is in its trial, and the other waits for its turn."""

import contextlib

from deployed_machine import Machine, release
from file_trees import read_tree
from recordings import pack, without_reports
from single_batch import await_report, phases, start_rollout
from streamdiff_tools import Server, run, run_json, wait_until

ARCHIVE = "rollout.tar.xz"


def trial(machine):
    path = machine.dest / ".streamdiff-atomic/trial"
    return path.read_bytes() if path.exists() else b""


@contextlib.contextmanager
def fleet(work):
    """Yields a server and two machines that have not started yet."""
    with (
        Server(work / "data", environment={"STREAMDIFF_LOG_PREFILL": "off"}) as server,
        Machine(work / "web-1", server) as first,
        Machine(work / "web-2", server) as second,
    ):
        for machine in (first, second):
            machine.work.mkdir(exist_ok=True)
            machine.flags += ["--name", machine.work.name, "--health=true"]
        yield server, [first, second]


def record(folder, work):
    """All three processes are killed. Reports expire, so none is kept."""
    with fleet(work) as (server, machines):
        machines[0].publish(1)
        for machine in machines:
            machine.sync()
            await_report(machine, name=machine.work.name, state="current")
        start_rollout(machines[0], 2, "--bake=2s", "--message=recorded")
        # The flag "has started" precedes the checksum.
        wait_until(lambda: any(trial(each)[-5:-4] == b"\x01" for each in machines), 90, "the bake")
        for process in (*machines, server):
            process.kill()
        assert sorted(each.ran("exec") for each in machines) == [[1], [1, 2]]
    pack(folder / ARCHIVE, work, *without_reports(work, "data"), "web-1/dest", "web-2/dest")


def by_turn(machines):
    """The machine in its trial, and the waiting one."""
    waiting, tried = sorted(machines, key=lambda machine: bool(trial(machine)))
    assert read_tree(tried.current) == release(2) and trial(tried)
    assert read_tree(waiting.current) == release(1) and not trial(waiting)
    return tried, waiting


def rollout_finishes(work):
    with fleet(work) as (server, machines):
        tried, waiting = by_turn(machines)
        assert phases(tried) == ["advancing"]
        for machine in machines:
            machine.sync()
        tried.wait(lambda: phases(tried) == [] and not any(map(trial, machines)), "the end of the rollout")
        waiting.result(2)
        move = run_json("version", "moves", "stable", server=server)["moves"][0]
        assert (move["from"], move["to"], move["message"]) == (1, 2, "recorded")
        assert [read_tree(each.current) for each in machines] == [release(2)] * 2
        assert (tried.ran("exec"), waiting.ran("exec")) == ([], [2]), "the trial record says that v2 has started"


def rollback_ends_the_trial(work):
    with fleet(work) as (server, machines):
        tried, _ = by_turn(machines)
        run("rollback", "default", "--no-wait", server=server)
        tried.sync()
        tried.result(1)
        assert read_tree(tried.current) == release(1) and tried.ran("exec") == [1]


PARTS = [rollout_finishes, rollback_ends_the_trial]
