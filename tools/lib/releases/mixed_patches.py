"""Checks for `tools/bench mixed_versions`: patches together with an older release."""

import json
import random
from pathlib import Path

from file_trees import read_tree
from local_files import write_tree
from mirrors import mirror_command
from mishaps import weights
from retries import eventually
from streamdiff_tools import Server, keyspace, require, run, status
from versions import V0_3, mixed_group, release_of


def check_mirror(work: Path, old: Path, new: Path) -> None:
    """A round takes a patch only if source, client and target all have patches, and always ends at the right root."""
    content = random.Random(1).randbytes(50_000)
    combinations = [(old, new, new), (new, old, new), (new, new, old), (new, new, new)]
    for number, (sender, client, receiver) in enumerate(combinations):
        with (
            Server(work / f"source-{number}", binary=sender) as source,
            Server(work / f"target-{number}", binary=receiver) as target,
        ):
            for suffix in (b"1", b"2"):
                run("push", write_tree(work / "tree", {"file": content + suffix}), server=source)
                run(*mirror_command(source, target), binary=client, timeout=60)
                require(keyspace(source)["root"] == keyspace(target)["root"], f"roots differ in combination {number}")
            patched = status(target)["counters"].get("mirror_patches_decoded", 0)
            expected = min(map(release_of, (sender, client, receiver))) >= V0_3
            require(patched == expected, f"{patched} patches in combination {number}")


def check_mishaps(work: Path, old: Path, new: Path) -> None:
    """Whole patches work between all releases and under either leader. Partial ones need two new ends."""
    steps = [{"model": weights(1, 2_000_000, step), "config": b"%d" % step} for step in range(5)]
    sources = [write_tree(work / f"v{step}", files) for step, files in enumerate(steps)]
    with mixed_group(work, [old, new, new]) as group:
        eventually("push", sources[0], "--atomic", server=group)
        for step, (leader, pusher) in enumerate([(0, old), (0, new), (1, old), (1, new)], 1):
            eventually("transfer-leader", leader + 1, server=group)
            base = write_tree(work / f"base-{step}", {**steps[step - 1], "extra": b"1"})
            done = run("push", sources[step], "--base", base, "--json", server=group, binary=pusher)
            require(json.loads(done.stdout)["patched"] == (step == 4), f"push {step}: {done.stdout}")
            group.agreed()
            for number, member in enumerate(group.replicas):
                for client, edits in [(old, {}), (new, {}), (old, {"config": b"x"}), (new, {"config": b"x"})]:
                    name = f"dest-{step}-{number}-{client == new}-{len(edits)}"
                    dest = write_tree(work / name, {**steps[step - 1], **edits})
                    # Left by a killed pull of the new release.
                    write_tree(dest, {".streamdiff-0000000000000003.part": bytes(100)})
                    pulled = json.loads(run("pull", dest, "--json", server=member, binary=client).stdout)
                    expected = not edits or client == member.binary == new
                    require(pulled["patches"] == expected and read_tree(dest) == steps[step], f"{name}: {pulled}")
