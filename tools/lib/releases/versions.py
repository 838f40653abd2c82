"""Runs this build beside the former release, and makes a group member need a repair."""

import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path

from replica_group import Group
from retries import eventually
from streamdiff_tools import ROOT, Server, cache_directory, run, scratch, wait_until

FORMER_RELEASE = "0.10.0"
FORMER_COMMIT = "ecb5b21c"


def binary_of(revision: str) -> Path:
    """What `tools/build` makes at a git revision. The first call builds it into the cache, which takes minutes."""
    resolve = ["git", "rev-parse", "--verify", f"{revision}^{{commit}}"]
    commit = subprocess.check_output(resolve, cwd=ROOT, text=True).strip()
    binary = cache_directory() / f"streamdiff-{commit}"
    if not binary.exists():
        with scratch(directory=binary.parent) as work:
            archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
            subprocess.run(["tar", "-x"], input=archive, cwd=work, check=True)
            subprocess.run([Path(work, "tools/build")], check=True)
            Path(work, ".build/release/streamdiff").rename(binary)
    return binary


def former_binary() -> Path:
    return binary_of(FORMER_COMMIT)


def mixed_group(directory: Path, binaries: Sequence[Path]) -> Group:
    """A group with one member per binary. A `with` block starts it."""
    group = Group(directory, count=len(binaries))
    for replica, binary in zip(group.replicas, binaries, strict=True):
        replica.binary = binary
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
