"""Runs builds of different versions side by side, and makes a group member need a repair."""

import functools
import re
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple, Self

from replica_group import Group
from retries import eventually
from streamdiff_tools import ROOT, Server, cache_directory, run, scratch, wait_until


class Release(NamedTuple):
    """A release's number. Later releases compare as greater."""

    major: int
    minor: int
    patch: int

    @classmethod
    def parse(cls, text: str) -> Self:
        return cls(*map(int, text.split(".")))

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}.{self.patch}"


V0_1 = Release(0, 1, 0)
V0_2 = Release(0, 2, 0)  # adds snapshots, watches, mirrors, migrations and the upgrade in place
V0_3 = Release(0, 3, 0)  # adds versions, patches, deadlines and repositories
V0_4 = Release(0, 4, 0)  # adds packs, tags that move, reports of pulls and `push --base`
V0_5 = Release(0, 5, 0)  # adds data format 10, unattended followers, relays and partial patches
V0_6 = Release(0, 6, 0)  # adds the verbs, tokens, deflate frames, saved steps and shared reports
V0_7 = Release(0, 7, 0)  # adds batches, the verbs with --repo, token records and groups that grow from `init`
V0_8 = Release(0, 8, 0)  # adds returns that halt, `repo rekey`, records of members' keys and `.streamdiff-previous`
# The commit of each release, oldest first.
RELEASES = {
    V0_1: "dbcb328",
    V0_2: "c67f3fa",
    V0_3: "374da6fe",
    V0_4: "f445578c",
    V0_5: "c9c617ca",
    V0_6: "c9b7befb",
    V0_7: "640bea64",
    V0_8: "ad33c798",
}


@functools.cache
def release_of(binary: Path) -> Release:
    """Release 0.3.0 prints 0.2.0, so its command `expire` tells the two apart."""
    printed = Release.parse(run("--version", binary=binary).stdout.split()[0])
    if printed == V0_2 and re.search(r"^  expire\s", run("--help", binary=binary).stdout, re.MULTILINE):
        return V0_3
    return printed


def binary_of(revision: str) -> Path:
    """The release build of a git revision. The first call builds it into the cache, which takes minutes."""
    resolve = ["git", "rev-parse", "--verify", f"{revision}^{{commit}}"]
    commit = subprocess.check_output(resolve, cwd=ROOT, text=True).strip()
    binary = cache_directory() / f"streamdiff-{commit}"
    if not binary.exists():
        with scratch(directory=binary.parent) as work:
            archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
            subprocess.run(["tar", "-x"], input=archive, cwd=work, check=True)
            build = ["swift", "build", "-c", "release", "-debug-info-format", "none", "--product", "streamdiff"]
            subprocess.run(build, cwd=work, check=True)
            Path(work, ".build/release/streamdiff").rename(binary)
    return binary


def without_packs(binary: Path) -> tuple[str, ...]:
    """The flags with which `binary` creates a data directory that earlier releases open. Those lack the flag."""
    return ("--no-packs",) if "--no-packs" in run("serve", "--help", binary=binary).stdout else ()


def mixed_group(directory: Path, binaries: Sequence[Path], packs: bool = True) -> Group:
    """A group with one member per binary. A `with` block starts it."""
    group = Group(directory, count=len(binaries))
    for replica, binary in zip(group.replicas, binaries, strict=True):
        replica.binary = binary
        replica.arguments += () if packs else without_packs(binary)
    return group


def repair(group: Group, member: Server, damage: Callable[[Server], None]) -> None:
    """Stops a member, damages its state, and waits until the group has repaired it."""

    def is_repaired() -> bool:
        run("verify", "--deep", server=member, codes=None)
        status = group.status(member)
        return bool(status and status["counters"]["copies_taken"])

    group.agreed()
    member.stop()
    damage(member)
    group.rejoin(member)
    wait_until(is_repaired, 120, f"the repair of {member.address}", pause=0.2)
    eventually("verify", "--group", server=group)
