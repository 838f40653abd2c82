"""A release's rollout in batches whose automatic return has halted, because version 1 no longer starts.

One machine has refused the candidate v2, one has failed to return to v1, and the halt holds the third on v2.
"""

import contextlib
import shutil

from channels import tags
from deployed_machine import Machine, release
from file_trees import read_tree
from local_files import write_tree
from recorded_failures import failures
from recordings import pack, without_reports
from single_batch import await_report, rollout_status, start_rollout
from streamdiff_tools import Server, run, run_json, wait_until

ARCHIVE = "halt.tar.xz"
NAMES = ["web-1", "web-2", "web-3"]


@contextlib.contextmanager
def fleet(work):
    """Yields a server and three machines that have not started yet."""
    with contextlib.ExitStack() as running:
        server = running.enter_context(Server(work / "data", environment={"STREAMDIFF_LOG_PREFILL": "off"}))
        machines = [running.enter_context(Machine(work / name, server)) for name in NAMES]
        for machine in machines:
            machine.work.mkdir(exist_ok=True)
            machine.flags += ["--name", machine.work.name, "--health=true"]
        yield server, machines


def rollouts(machine):
    return [(each["phase"], each["halted"]) for each in rollout_status(machine)["batches"]]


def record(folder, work):
    """All four processes are killed. The server chooses the order of the machines, and the last one refuses v2."""
    with fleet(work) as (server, machines):
        machines[0].publish(1)
        for machine in machines:
            machine.sync()
            await_report(machine, name=machine.work.name, state="current")
        holds = {machine: machine.mark("wait-exec-2") for machine in machines}
        start_rollout(machines[0], 2)
        while holds:
            (machine,) = wait_until(lambda: [each for each in holds if 2 in each.ran("exec")], 90, "the next turn")
            hold = holds.pop(machine)
            machine.mark("fail-exec-1" if holds else "fail-exec-2")
            hold.unlink()
        wait_until(lambda: rollouts(machine) == [("returning", True)], 90, "the halt")
        held = on_candidate(machines)
        held.wait(lambda: failures(held), "the saved halt")
        for process in (*machines, server):
            process.kill()
        assert sorted(each.ran("exec")[:3] for each in machines) == [[1, 2], [1, 2, 1], [1, 2, 1]]
    pack(folder / ARCHIVE, work, *without_reports(work, "data"), *(f"{name}/dest" for name in NAMES))


def on_candidate(machines):
    (held,) = (each for each in machines if read_tree(each.current) == release(2))
    return held


def resume(machines):
    """Starts the machines, and returns the one that the halt keeps on the candidate.

    Version 1 still fails on the others, because a successful start would resume the return.
    """
    held = on_candidate(machines)
    assert rollouts(held) == [("returning", True)] and tags(held.server) == {"stable": 1}
    for machine in machines:
        if machine is not held:
            machine.mark("fail-exec-1")
        machine.sync()
    for machine in machines:
        await_report(machine, name=machine.work.name, version=2 if machine is held else 1)
    assert "still runs the dropped v2" in run("rollback", "default", server=held.server, codes=(5,)).stderr
    assert rollouts(held) == [("returning", True)]
    return held


def fix_ends_the_halt(work):
    with fleet(work) as (server, machines):
        held = resume(machines)
        fixed = run("publish", write_tree(work / "fix", release(3)), "default", "--batch=1", server=server)
        assert "the channel moves first" in fixed.stderr and "3 of 3 machines run v3" in fixed.stdout
        assert [read_tree(each.current) for each in machines] == [release(3)] * 3
        assert held.ran("exec") == [3], "the machine has restarted or left the candidate during the halt"
        move = run_json("version", "moves", "stable", server=server)["moves"][0]
        assert (move["from"], move["to"], move["rollback"]) == (1, 3, False)


def rollback_ends_the_halt(work):
    with fleet(work) as (server, machines):
        held = resume(machines)
        run("rollback", "default", "--to=v1", "--no-wait", server=server)
        await_report(held, name=held.work.name, version=1, state="current")
        for machine in machines:
            (machine.work / "fail-exec-1").unlink(missing_ok=True)
            await_report(machine, name=machine.work.name, version=1, state="current")
        assert "3 of 3 machines run v1" in run("rollback", "default", "--to=v1", server=server).stdout
        assert [read_tree(each.current) for each in machines] == [release(1)] * 3
        assert held.ran("exec") == [1]


def saved_halt(work):
    """Without a server, an unhealthy machine stays on its candidate. A copy that lacks `failures` goes back."""
    with fleet(work) as (server, machines), Machine(work / "copy", server) as copy:
        held = on_candidate(machines)
        shutil.copytree(held.dest, copy.dest, symlinks=True)
        (copy.dest / ".streamdiff-atomic/failures").unlink()
        server.kill()
        for machine in (held, copy):
            check = f'cd {machine.work}; n=$(cat "$STREAMDIFF_TREE/number"); echo $n >> health.log; test $n != 2'
            machine.flags = [f"--health={check}", "--exec-timeout=1s"]
            machine.sync()
        copy.wait(lambda: copy.ran("exec") == [1], "the copy's way back")
        checks = copy.ran("health").count(2)
        held.wait(lambda: len(held.ran("health")) > checks + 1, "more failed checks than the copy has needed")
        assert held.ran("exec") == [] and read_tree(held.current) == release(2)


PARTS = [fix_ends_the_halt, rollback_ends_the_halt, saved_halt]
