"""Starts one idle machine of each kind for each of several builds, and measures them all at once."""

import contextlib
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

from background_command import BackgroundCommand
from idle_costs import IdleCost, IdleMeter
from initialized_server import InitializedServer
from local_files import write_tree
from replica_group import Group
from streamdiff_tools import require, run

# Covers the first walk of the tree, and the return of freed memory.
SETTLING_SECONDS = 25


class IdleMachines(contextlib.ExitStack):
    """Each machine has a directory with its DEST, its caches and its log."""

    def __init__(self, work: Path, builds: Mapping[str, Path]) -> None:
        super().__init__()
        self.work = work
        self.builds = builds
        self.running: dict[tuple[str, str], tuple[BackgroundCommand, Path]] = {}

    def start(self, kind: str, verb: list[str], *flags: object) -> list[BackgroundCommand]:
        """Returns when the machines have finished their first round."""
        for build, binary in self.builds.items():
            home = self.work / f"machine-{len(self.running)}"
            home.mkdir()
            prefix = ["env", f"XDG_STATE_HOME={home}/state", f"XDG_CACHE_HOME={home}/cache"]
            machine = BackgroundCommand(home, *verb, home / "dest", "--json", *flags, prefix=prefix, binary=binary)
            self.running[kind, build] = (self.enter_context(machine), home)
            machine.wait_until(machine.lines, "the first round")
        return [self.running[kind, build][0] for build in self.builds]

    def measure(self, seconds: int) -> dict[tuple[str, str], IdleCost]:
        """Returns the costs by kind and build."""
        time.sleep(SETTLING_SECONDS)
        meters = {key: IdleMeter(machine.process.pid, home) for key, (machine, home) in self.running.items()}
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            time.sleep(1)
            for meter in meters.values():
                meter.sample()
        costs = {key: meter.cost() for key, meter in meters.items()}
        for machine, _ in self.running.values():
            require(machine.process.poll() is None, f"a machine has ended: {machine.stderr.read_text()}")
        return costs


def wait_for_rollback(machine: BackgroundCommand) -> None:
    machine.wait_until(lambda: any(line.get("rolled_back") for line in machine.lines()), "the rollback")


@contextlib.contextmanager
def idle_machines(work: Path, builds: Mapping[str, Path], group: Group, files: int) -> Iterator[IdleMachines]:
    """`group` has TLS, and `files` is the size of the large tree."""
    small = write_tree(work / "small", {f"page-{number}": b"%d" % number for number in range(10)})
    large = write_tree(work / "large", {f"{number // 50}/{number}": b"%d" % number for number in range(files)})
    with InitializedServer(work) as server, IdleMachines(work, builds) as machines:

        def deploy(kind: str, source: Path, name: str, *flags: str) -> list[BackgroundCommand]:
            server.operate("publish", source, name)
            token = work / f"{name}.token"
            token.write_text(server.invite(name)["token"])
            return machines.start(kind, ["deploy", name], "--token-file", token, *flags)

        deploy("token, 10 files", small, "small")
        deploy(f"token, {files:,} files", large, "large")
        failing = deploy("token, after a failed version", small, "failing", "--exec=test $STREAMDIFF_VERSION = 1")
        server.operate("publish", write_tree(small, {"page-0": b"bad"}), "failing", "--no-wait")
        for machine in failing:
            wait_for_rollback(machine)

        run("publish", small, "small", server=group)
        machines.start("TLS files, group of three", ["deploy", "small"], "--server", group.address, *group.client_flags)

        repository, key = work / "repository", work / "sign.key"
        run("repo", "keygen", key)
        run("publish", small, "small", "--repo", repository, "--sign-key", key)
        machines.start("repository in a directory", ["deploy", "small"], "--repo", repository, "--trust", f"{key}.pub")
        yield machines
