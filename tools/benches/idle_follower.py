"""tools/bench idle_follower: the traffic of an idle follower with TLS, by default and with `--interval 5m`.

Each follower has a network namespace, whose counters include all headers. The run lasts just over one interval,
and counts as one, so the result is an upper bound. Wanted: under 30 MB in 30 days with the interval.
"""

import contextlib
import pathlib
import sys
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from background_command import BackgroundCommand
from certificates import Authority
from isolated_network import IsolatedNetwork
from local_files import write_tree
from replica_group import Group
from streamdiff_tools import main, require, run, scratch

INTERVAL = 300
MARGIN = 10


def measure(work: pathlib.Path) -> list[float]:
    """Returns the megabytes of 30 days."""
    authority = Authority(work / "certs")
    with Group(work, arguments=authority.node().flags) as group, contextlib.ExitStack() as stack:
        group.client_flags = tuple(authority.client("fleet").flags)
        member = group.followers()[0]
        run("push", write_tree(work / "source", {"page": b"1"}), "--atomic", "--tag=stable", server=group)
        networks = [stack.enter_context(IsolatedNetwork()) for _ in range(2)]
        for number, (network, flags) in enumerate(zip(networks, ([], [f"--interval={INTERVAL}s"]), strict=True)):
            pull = ("pull", work / f"copy-{number}", "--atomic", "--follow", "--unattended", "--at=stable", *flags)
            door = stack.enter_context(network.route_to(member.address))
            stack.enter_context(network(BackgroundCommand, work, *pull, *group.client_flags, server=door))
        run("rollout", "wait", "v1", "--count=2", server=group)
        time.sleep(MARGIN)
        before = [each.carried for each in networks]
        time.sleep(INTERVAL + MARGIN)
        run("rollout", "wait", "v1", "--count=2", "--timeout=0s", server=group)
        return [
            (each.carried - start) * 30 * 86_400 / INTERVAL / 1e6 for each, start in zip(networks, before, strict=True)
        ]


def bench() -> str:
    with scratch() as work:
        usual, quiet = measure(pathlib.Path(work))
    told = f"{usual:.0f} MB a month by default, and {quiet:.1f} MB with --interval 5m"
    require(0 < quiet < 30, f"{told}; wanted under 30")
    return told


if __name__ == "__main__":
    main(bench)
