"""A check for `tools/bench mixed_versions`: mirrors with patches, together with an older release."""

import random
from pathlib import Path

from local_files import write_tree
from mirrors import mirror_command
from streamdiff_tools import Server, keyspace, require, run, status
from versions import V0_3, release_of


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
