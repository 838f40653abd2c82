"""Checks of `tools/bench mixed_versions`: rollouts in batches, and the verbs with --repo."""

import contextlib
import json
from pathlib import Path
from typing import Any

from background_command import BackgroundCommand
from channels import tags
from deployed_machine import Machine, release
from file_trees import read_tree
from local_files import write_tree
from retries import eventually
from single_batch import await_report, phases
from streamdiff_tools import Server, require, require_data, run, wait_until
from versions import mixed_group


class Fleet(contextlib.ExitStack):
    """One machine of each release, on release 1."""

    def __init__(self, work: Path, server: Any, *binaries: Path) -> None:
        super().__init__()
        self.work, self.server = work, server
        self.machines = [self.enter_context(Machine(work / f"web-{n}", server)) for n in (1, 2)]
        eventually(*self.publication(1), server=server)
        for machine, binary in zip(self.machines, binaries, strict=True):
            machine.work.mkdir()
            machine.flags += ["--name", machine.work.name, "--health=true"]
            self.start(machine, binary)
            await_report(machine, name=machine.work.name, state="current", takes_turns=True)

    def start(self, machine: Machine, binary: Path) -> None:
        command = BackgroundCommand(machine.work, *machine.arguments(), server=self.server, binary=binary)
        machine.pulls.append(machine.enter_context(command))

    def publication(self, number: int, *flags: str) -> tuple[object, ...]:
        return ("publish", write_tree(self.work / "source", release(number)), "default", "--timeout=90s", *flags)

    def starts_of(self, number: int) -> list[Machine]:
        """The machines whose --exec has begun for that release."""
        return [machine for machine in self.machines if number in machine.ran("exec")]

    def hold_first_turn(self, number: int, client: Path) -> list[Path]:
        """Starts a rollout, and returns the files that keep its first machine in --exec."""
        holds = [machine.mark(f"wait-exec-{number}") for machine in self.machines]
        run(*self.publication(number, "--batch=1", "--bake=1s", "--no-wait"), server=self.server, binary=client)
        wait_until(lambda: self.starts_of(number), 90, "the first turn")
        await_report(self.machines[0], turn="ready")
        require_data(len(self.starts_of(number)) == 1, "both machines have switched at once")
        return holds

    def require_release(self, number: int) -> None:
        """Waits until the channel and both machines have settled on a release."""

        def has_settled() -> bool:
            is_live = all((each.current / "number").read_text() == str(number) for each in self.machines)
            return is_live and not {"advancing", "returning"} & set(phases(self.machines[0]))

        wait_until(has_settled, 90, f"release {number}")
        require_data(tags(self.server)["stable"] == number, f"the channel does not name v{number}")
        for machine in self.machines:
            require_data(read_tree(machine.current) == release(number), f"{machine.current} is not release {number}")


def check_batches(work: Path, serving: Path, other: Path) -> None:
    """Each release's client finishes, fails or undoes what the other has begun."""
    with Server(work / "data", binary=serving) as server, Fleet(work, server, serving, other) as fleet:
        for hold in fleet.hold_first_turn(2, other):
            hold.unlink()
        run(*fleet.publication(2, "--batch=1", "--bake=1s"), server=server, binary=serving)
        fleet.require_release(2)

        for number, failing in enumerate(fleet.machines, 3):
            failing.mark(f"fail-exec-{number}")
            run(*fleet.publication(number, "--batch=1"), server=server, binary=other, codes=(1,))
            fleet.require_release(2)

        run(*fleet.publication(5, "--batch=1"), server=server, binary=serving)
        fleet.require_release(5)
        run("rollback", "default", "--batch=1", "--timeout=90s", server=server, binary=other)
        fleet.require_release(2)


def check_change_of_leader(work: Path, before: Path, after: Path) -> None:
    """A leader of one release continues the rollout of the other, and so does the machine in its trial."""
    with mixed_group(work, [before, after, after]) as group, Fleet(work, group, before, before) as fleet:
        eventually("transfer-leader", 1, server=group)
        holds = fleet.hold_first_turn(2, before)
        (tried,) = fleet.starts_of(2)
        group.replicas[0].kill()
        tried.kill()
        for hold in holds:
            hold.unlink()
        fleet.start(tried, after)
        group.leader()
        fleet.require_release(2)
        group.rejoin(group.replicas[0])
        eventually("verify", "--group", server=group)


def check_halted_return(work: Path, old: Path, new: Path) -> None:
    """Old members store the halt, and a machine of either release stays on the candidate until the fix."""
    with mixed_group(work, [new, old, old]) as group, Fleet(work, group, old, new) as fleet:
        eventually("transfer-leader", 1, server=group)
        run(*fleet.publication(2, "--bake=1h", "--no-wait"), server=group)
        for machine in fleet.machines:
            await_report(machine, name=machine.work.name, turn="baking")
            machine.mark("fail-exec-1")
        said = run("rollback", "default", "--batch=1", "--timeout=90s", server=group, codes=(1,)).stdout
        require("1 machine still runs the dropped v2" in said, f"the return has not halted: {said}")
        eventually("verify", "--group", server=group)
        live = sorted((each.current / "number").read_text() for each in fleet.machines)
        require_data(live == ["1", "2"], f"the machines run {live}")
        run(*fleet.publication(3, "--batch=1"), server=group)
        fleet.require_release(3)
        eventually("verify", "--group", server=group)


def check_repository(work: Path, first: Path, second: Path) -> None:
    """The releases take turns at each verb, and at one DEST. They share their cache and their record of heads."""
    key = work / "sign.key"
    run("repo", "keygen", key, binary=first)

    def write(binary: Path, *words: object, code: int = 0) -> Any:
        return run(*words, "--repo", work / "bucket", "--sign-key", key, binary=binary, codes=(code,))

    def publish(binary: Path, number: int, channel: str = "stable") -> None:
        write(binary, "publish", write_tree(work / "source", release(number)), f"app:{channel}")

    def require_release(binary: Path, number: int) -> None:
        run("deploy", "app", work / "dest", "--once", "--repo", work / "bucket", f"--trust={key}.pub", binary=binary)
        require_data(read_tree(work / "dest/current") == release(number), f"DEST is not release {number}")

    publish(first, 1)
    require_release(second, 1)
    publish(second, 2, "canary")
    write(first, "promote", "app")
    require_release(first, 2)
    write(second, "rollback", "app")
    require_release(second, 1)
    again = write(first, "rollback", "app", code=5).stderr
    require("already rolled back" in again, f"the other release's rollback is unknown: {again}")
    publish(first, 3)
    require_release(second, 3)
    for binary in (first, second):
        listed = json.loads(write(binary, "status", "app", "--json").stdout)["channels"]
        channels = {each["channel"]: each["version"] for each in listed}
        require_data(channels == {"stable": 3, "canary": 2}, f"the channels are {channels}")
        run("repo", "verify", work / "bucket/app", f"--trust={key}.pub", binary=binary)
