"""Rollouts in batches, with machines, clients and members of a release that has none."""

from pathlib import Path
from typing import Any

from atomic_pushes import data_format
from background_command import BackgroundCommand
from channels import tags
from deployed_machine import DeployingMachine, release
from file_trees import read_tree
from local_files import write_tree
from retries import eventually
from single_batch import await_report, phases, start_rollout
from streamdiff_tools import Server, require, require_data, run, run_json
from versions import mixed_group


def _publication(work: Path, number: int, *flags: str) -> tuple[object, ...]:
    return ("publish", write_tree(work / "source", release(number)), "default", "--timeout=90s", *flags)


def _follow(machine: DeployingMachine, binary: Path) -> None:
    command = BackgroundCommand(machine.work, *machine.arguments(), server=machine.server, binary=binary)
    machine.pulls.append(machine.enter_context(command))


def _bake(machine: DeployingMachine, number: int) -> None:
    """Leaves the machine on a candidate whose bake outlasts the check."""
    start_rollout(machine, number, "--bake=1h")
    await_report(machine, version=number, turn="baking")


def _require_release(machine: DeployingMachine, number: int) -> None:
    require_data(tags(machine.server)["stable"] == number, f"the channel does not name v{number}")
    require_data(read_tree(machine.current) == release(number), f"{machine.current} is not release {number}")


def _require_refusal(server: Any, cause: str, *words: object) -> None:
    before = run_json("version", "log", server=server)["versions"]
    said = run(*words, server=server, codes=(5,)).stderr
    require(cause in said, f"{words} was refused for another cause than {cause!r}: {said}")
    require_data(run_json("version", "log", server=server)["versions"] == before, f"the refused {words} had an effect")


def check_old_machines(work: Path, old: Path) -> None:
    """Alone, they make the command refuse. Beside a new machine, they switch at the end, after a warning."""
    with (
        Server(work / "data") as server,
        DeployingMachine(work / "new", server) as new,
        DeployingMachine(work / "old-1", server) as first,
        DeployingMachine(work / "old-2", server) as second,
    ):
        run(*_publication(work, 1), server=server)
        for machine in (first, second, new):
            machine.work.mkdir()
            machine.flags += ["--name", machine.work.name]
        for machine in (first, second):
            _follow(machine, old)
            await_report(machine, name=machine.work.name, state="current", takes_turns=False)
        words = _publication(work, 2, "--batch=1")
        _require_refusal(server, "none of its machines can wait for its turn", *words)
        require(data_format(server) == 10, "a refused command raised the feature level")

        new.sync()
        await_report(new, name="new", state="current")
        holds = [machine.mark("wait-exec-2") for machine in (new, first, second)]
        with BackgroundCommand(work, *words, server=server) as publisher:
            await_report(new, name="new", turn="switching")
            said = publisher.stderr.read_text()
            require(all(text in said for text in ("together at the end", "old-1", "old-2")), f"no warning: {said}")
            _require_release(first, 1)
            _require_release(second, 1)
            holds.pop(0).unlink()
            publisher.wait_until(lambda: first.ran("exec") == second.ran("exec") == [1, 2], "both old machines")
            for hold in holds:
                hold.unlink()
            require(publisher.process.wait(90) == 0, f"the release failed: {publisher.stderr.read_text()}")
        for machine in (first, second, new):
            _require_release(machine, 2)


def check_old_client(work: Path, old: Path) -> None:
    """Its rollback drops the candidate once. Its publication ends a rollout, even with the channel's own content."""
    with Server(work / "data") as server, DeployingMachine(work, server) as machine:
        machine.publish(1)
        machine.deploy(2)
        _bake(machine, 3)
        run("rollout", "status", server=server, binary=old)
        run("rollback", "default", "--timeout=90s", server=server, binary=old)
        _require_release(machine, 2)
        again = run("rollback", "default", server=server, binary=old, codes=(5,)).stderr
        require("already rolled back" in again, f"an unclear refusal: {again}")
        _require_release(machine, 2)

        _bake(machine, 4)
        run(*_publication(work, 5), server=server, binary=old)
        _require_release(machine, 5)
        require(phases(machine) == [], "the rollout has outlived a publication")

        _bake(machine, 6)
        run(*_publication(work, 5), server=server, binary=old)
        require_data(read_tree(machine.current) == release(5), "the machine still runs the candidate")
        require("advancing" not in phases(machine), "the rollout has outlived a publication of the channel's content")


def _require_no_batches(machine: DeployingMachine, server: Any) -> None:
    await_report(machine, state="current", version=2)
    run("publish", write_tree(machine.work / "source", release(3)), "default:canary", "--no-wait", server=server)
    for words in (
        _publication(machine.work, 4, "--batch=1"),
        ("promote", "default:canary", "stable", "--batch=1"),
        ("rollback", "default", "--batch=1"),
    ):
        _require_refusal(server, "upgrade", *words)
    _require_release(machine, 2)


def check_old_server(work: Path, old: Path) -> None:
    """Each verb refuses --batch. The server still learns of a failing health check."""
    with Server(work / "data", binary=old) as server, DeployingMachine(work, server) as machine:
        machine.flags += [f"--health=test ! -e {work}/sick"]
        machine.publish(1)
        machine.deploy(2)
        _require_no_batches(machine, server)
        machine.mark("sick")
        await_report(machine, state="failed", version=2)


def check_old_member(work: Path, old: Path, new: Path) -> None:
    """Either leader refuses --batch, whichever member is asked, until the old member is upgraded."""
    with mixed_group(work, [old, new, new]) as group, DeployingMachine(work, group) as machine:
        outdated, upgraded, _ = group.replicas
        machine.route = upgraded
        eventually(*_publication(work, 1), server=group)
        machine.deploy(2)
        for leader in (outdated, upgraded):
            eventually("transfer-leader", leader.number, server=group)
            for member in (outdated, upgraded):
                _require_no_batches(machine, member)
        require({data_format(each) for each in group.replicas} == {10}, "a refused command raised the feature level")
        outdated.stop()
        outdated.binary = new
        group.rejoin(outdated)
        eventually("verify", "--group", server=group)
        run(*_publication(work, 4, "--batch=1"), server=group)
        _require_release(machine, 4)
        group.agreed()
        require({data_format(each) for each in group.replicas} == {11}, "the release did not use batches")


def check_downgrade(work: Path, old: Path) -> None:
    """It opens the directory and its saved reports after releases with --health, and refuses it after --batch."""
    data = work / "data"
    with Server(data) as server, DeployingMachine(work, server) as machine:
        machine.flags += ["--name=web", f"--health=test ! -e {work}/sick"]
        machine.deploy(1)
        await_report(machine, healthy=True)
        run(*_publication(work, 2), server=server)
        run("promote", "default:stable", "wide", server=server)
        run("rollback", "default", server=server)
        sickness = machine.mark("sick")
        await_report(machine, healthy=False)
        run("rollout", "status", server=server, binary=old)
        machine.kill()
        server.stop()
        require(data_format(server) == 10, "the feature level has risen without --batch")
        run("check", "--data-dir", data, binary=old)
        with Server(data, binary=old) as downgraded:
            names = [each["name"] for each in run_json("rollout", "status", "--all", server=downgraded)["machines"]]
            require(names == ["web"], f"the saved reports are those of {names}")
            run("push", write_tree(work / "source", release(3)), "--tag=stable", "--move", server=downgraded)
            downgraded.stop()
        sickness.unlink()
        server.start()
        machine.sync()
        _bake(machine, 4)
        server.stop()
    for command in (["serve", "--listen", "127.0.0.1:0"], ["check"]):
        said = run(*command, "--data-dir", data, binary=old, codes=(5,), timeout=60).stderr
        require("data format 11 is newer" in said, f"an unclear refusal: {said}")
    run("check", "--data-dir", data)


def check_trial(work: Path, old: Path) -> None:
    """It returns DEST from the candidate to the channel's version. The trial record that it leaves does no harm."""
    with Server(work / "data") as server, DeployingMachine(work, server) as machine:
        machine.deploy(1)
        _bake(machine, 2)
        machine.kill()
        require((machine.dest / ".streamdiff-atomic/trial").stat().st_size, "DEST is not in its trial")
        _follow(machine, old)
        machine.result(1)
        _require_release(machine, 1)
        machine.deploy(3)
        machine.restart()
        machine.result(3)
        machine.mark("fail-exec-4")
        require(machine.deploy(4)["rolled_back"], "the machine has no good tree")
        require_data(read_tree(machine.current) == release(3), "the machine went back to another tree")
        require_data(machine.ran("exec") == [1, 2, 1, 3, 4, 3], f"--exec ran for {machine.ran('exec')}")
