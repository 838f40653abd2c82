"""tools/bench group_push: bytes and time to replicate a push of JSON over a slow link.

The client and the leader share a host. Two followers are behind one emulated link, which has --mbit for each of them.
The push runs once with default flags and once with `serve --codec none`. Fails if, with default flags, the link
carries more than 0.2 of the tree's size for each follower, packet headers included.
"""

import argparse
import pathlib
import shutil
import sys
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from hosted_group import SplitGroup
from lab import Lab, why_not
from streamdiff_tools import main, require, run, scratch, trees, wait_until

LIMIT = 0.2


def copy_files(tree: pathlib.Path, destination: pathlib.Path, limit: int) -> int:
    """Copies files in path order until they have `limit` bytes, and returns their size."""
    size = 0
    for path in sorted(tree.rglob("*")):
        if path.is_file() and size < limit:
            target = destination / path.relative_to(tree)
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, target)
            size += path.stat().st_size
    return size


def bytes_sent() -> int:
    """What the current host has sent on its link."""
    rows = [line.split() for line in pathlib.Path("/proc/thread-self/net/dev").read_text().splitlines()[2:]]
    return sum(int(row[9]) for row in rows if row[0] != "lo:")


def replicate(source: pathlib.Path, lab: Lab, flags: tuple[str, ...]) -> tuple[float, float]:
    """Returns the bytes for each follower, and the seconds until all members have applied the push."""
    with scratch() as work, SplitGroup(pathlib.Path(work), lab, flags) as group:
        group.agreed()
        wait_until(lambda: run("transfer-leader", 1, server=group, codes=None).returncode == 0, 30, "node 1 to lead")
        before = bytes_sent()
        started = time.monotonic()
        run("push", source, server=group)
        group.agreed(600)
        seconds = time.monotonic() - started
        require(group.leader().number == 1, "the leader changed during the push")
        print(run("status", "--sessions", server=group).stdout, file=sys.stderr)
        return (bytes_sent() - before) / 2, seconds


def measure() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=125, help="push at most this much of the tree")
    parser.add_argument("--mbit", type=int, default=40)
    parser.add_argument("--rtt", default="20ms")
    options = parser.parse_args()
    reason = why_not()
    require(reason is None, f"no lab on this machine: {reason}")
    _, tree, name = trees()
    with scratch() as work, Lab("--rtt", options.rtt, "--rate", f"{2 * options.mbit}mbit") as lab, lab.left.entered():
        source = pathlib.Path(work)
        size = copy_files(tree, source, options.megabytes * 10**6)
        results = {"default": replicate(source, lab, ()), "--codec none": replicate(source, lab, ("--codec", "none"))}
    print(f"{name}, {size / 1e6:.0f} MB, {options.mbit} Mbit/s for each follower, {options.rtt}")
    for label, (sent, seconds) in results.items():
        print(f"{label:13} {sent / 1e6:6.1f} MB to each follower, {sent / size:.3f} of the size, {seconds:.1f} s")
    require(results["default"][0] <= LIMIT * size, f"a follower received more than {LIMIT} of the size")


if __name__ == "__main__":
    main(measure)
