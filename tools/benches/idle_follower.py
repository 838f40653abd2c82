"""tools/bench idle_follower: what an idle machine costs.

It measures the writes, CPU time and wakeups of several kinds of machines, each beside the former release.
Wanted: no writes, about 100 CPU seconds a day, and 3 wakeups a second.

Meanwhile it measures the traffic of an idle follower with TLS, by default and with `--interval 5m`.
Each follower has a network namespace, whose counters include all headers. The run lasts just over one interval,
and counts as one, so the result is an upper bound. Wanted: under 30 MB in 30 days with the interval.
"""

import argparse
import contextlib
import pathlib
import sys
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from background_command import BackgroundCommand
from certificates import Authority
from idle_machines import IdleMachines, idle_machines
from isolated_network import IsolatedNetwork
from local_files import write_tree
from replica_group import Group
from streamdiff_tools import BINARY, main, require, run, scratch
from tables import header, row
from versions import FORMER_RELEASE, former_binary

INTERVAL = 300
MARGIN = 10
# A machine walks a tree of 12,000 files or more once in this time.
WALK_PAUSE = 240
THIS_BUILD = "this build"


def print_costs(machines: IdleMachines, seconds: int) -> None:
    costs = machines.measure(seconds)
    header("machine", "build", "writes a day", "CPU seconds a day", "wakeups a second")
    for (kind, build), cost in costs.items():
        row(kind, build, f"{cost.writes_a_day:,.0f}", f"{cost.cpu_seconds_a_day:,.0f}", f"{cost.wakeups_a_second:.1f}")
    writers = [kind for (kind, build), cost in costs.items() if build == THIS_BUILD and cost.writes_a_day]
    require(not writers, f"these idle machines write: {writers}")


def measure(work: pathlib.Path, group: Group, machines: IdleMachines) -> list[float]:
    """Returns the megabytes of 30 days, and prints the costs of `machines` meanwhile."""
    with contextlib.ExitStack() as stack:
        member = group.followers()[0]
        run("push", write_tree(work / "source", {"page": b"1"}), "--atomic", "--tag=stable", server=group)
        networks = [stack.enter_context(IsolatedNetwork()) for _ in range(2)]
        for number, (network, flags) in enumerate(zip(networks, ([], [f"--interval={INTERVAL}s"]), strict=True)):
            deploy = ("deploy", "default", work / f"copy-{number}", *flags)
            door = stack.enter_context(network.route_to(member.address))
            stack.enter_context(network(BackgroundCommand, work, *deploy, *group.client_flags, server=door))
        run("rollout", "wait", "v1", "--count=2", server=group)
        time.sleep(MARGIN)
        before = [each.carried for each in networks]
        end = time.monotonic() + INTERVAL + MARGIN
        print_costs(machines, WALK_PAUSE)
        time.sleep(max(0, end - time.monotonic()))
        run("rollout", "wait", "v1", "--count=2", "--timeout=0s", server=group)
        return [
            (each.carried - start) * 30 * 86_400 / INTERVAL / 1e6 for each, start in zip(networks, before, strict=True)
        ]


def bench() -> str:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, help="a shorter run without the traffic; it may miss a tree's walk")
    parser.add_argument("--files", type=int, default=20_000, help="the size of the large tree")
    options = parser.parse_args()
    builds = {THIS_BUILD: BINARY, FORMER_RELEASE: former_binary()}
    with contextlib.ExitStack() as stack:
        work = pathlib.Path(stack.enter_context(scratch()))
        authority = Authority(work / "certs")
        group = stack.enter_context(Group(work, arguments=authority.node().flags))
        group.client_flags = tuple(authority.client("fleet").flags)
        machines = stack.enter_context(idle_machines(work, builds, group, options.files))
        if options.seconds:
            print_costs(machines, options.seconds)
            return "no writes"
        usual, quiet = measure(work, group, machines)
    told = f"{usual:.0f} MB a month by default, and {quiet:.1f} MB with --interval 5m"
    require(0 < quiet < 30, f"{told}; wanted under 30")
    return told


if __name__ == "__main__":
    main(bench)
