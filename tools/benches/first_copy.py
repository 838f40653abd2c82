"""tools/bench first_copy: first copies on loopback, beside rsync with ssh, with ssh's AES-GCM, and with a daemon.

`publish` and `deploy` use a server from `init`, and so TLS. `push` and `pull` use none. The peer is `rsync -a`, with
`-z` for JSON, followed by `sync`. Each run has a new server, starts when that server is idle, and ends with a
comparison of the copy. A cell has the median of alternating runs: seconds (CPU seconds of both ends).

A server encodes the shared copy of the JSON shortly after the `publish`. So the first machine comes at once in one
run, and after that encoding in another.

  large   400 MB of random bytes in 20 files
  small   the same in 20,000 files
  json    botocore 1.44.5, 127 MB
  plain   `push` and `pull` of the large files
  link    a lone `deploy` of the JSON at 100 Mbit/s and 20 ms; its target is over the daemon's time
  update  botocore 1.44.0 to 1.44.5, from `publish` to the switch, beside both hops of rsync
"""

import argparse
import contextlib
import functools
import os
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from hardware import processor
from host_models import HOSTS
from lab import Lab, served, why_not
from loopback import warm, write_random_files
from process_usage import precise_cpu, settle
from rsync import Rsync
from shipping import KEYSPACE, Pipeline, require_equal, rsync_daemon, ship_with_rsync, workspace
from slowdowns import Slowdowns, add_former_flag, builds, in_turns
from ssh_peer import AES_GCM, RsyncOverSSH
from streamdiff_tools import BINARY, main, require
from tables import header, row
from transfer_cost import Cost, measure, median_cost, rsync_transfer
from update_data import json_tree, json_tree_step
from versions import FORMER_RELEASE

Peer = Callable[[Path, Lab], Rsync]
# The costs of a part's steps.
Costs = list[Cost]

PEERS: dict[str, Peer] = {
    "ssh": RsyncOverSSH,
    "AES-GCM": functools.partial(RsyncOverSSH, cipher=AES_GCM),
    "daemon": rsync_daemon,
}
RANDOM_BYTES = 400_000_000
# By then a server has begun to encode the shared copy, so `settle` waits for its end.
PREPARATION_SECONDS = 2


@contextlib.contextmanager
def loopback() -> Iterator[Lab]:
    """A lab whose clients run in the server's host."""
    with Lab() as lab:
        lab.left = lab.right
        yield lab


@contextlib.contextmanager
def distant_link() -> Iterator[Lab]:
    with Lab("--rate", "100mbit", "--rtt", "20ms") as lab:
        HOSTS["package"].apply(lab)
        yield lab


def timed(server_pid: int, client: Callable[[], object]) -> Cost:
    settle([server_pid])
    return measure(client, lambda: precise_cpu(server_pid))


def publish_and_deploy(tree: Path, binary: Path, lab: Lab, work: Path, pause: float = 0) -> Costs:
    with Pipeline(work, (tree, tree), lab, 1, binary) as pipeline:
        pipeline.serve()
        pid, dest = pipeline.server.process.pid, pipeline.dests[0]
        publisher, machine = pipeline.prefix("client"), pipeline.prefix("follower", dest.name)
        published = timed(pid, lambda: pipeline.run(publisher, "publish", tree, KEYSPACE))
        time.sleep(pause)
        deployed = timed(pid, lambda: pipeline.run(machine, "deploy", KEYSPACE, dest, "--once"))
    require_equal(tree, dest / "current")
    return [published, deployed]


def deploy_at_once_and_later(tree: Path, binary: Path, lab: Lab, work: Path) -> Costs:
    with workspace() as other:
        _, later = publish_and_deploy(tree, binary, lab, other, PREPARATION_SECONDS)
    return [*publish_and_deploy(tree, binary, lab, work), later]


def push_and_pull(tree: Path, binary: Path, lab: Lab, work: Path) -> Costs:
    client = ("env", f"STREAMDIFF_CACHE_DIR={work / 'cache'}", f"XDG_STATE_HOME={work / 'state'}", binary)
    with served(lab, work / "data", binary) as (server, flags):
        pushed = timed(server.pid, lambda: lab.left.run(*client, "push", tree, *flags))
        pulled = timed(server.pid, lambda: lab.left.run(*client, "pull", work / "copy", *flags))
    require_equal(tree, work / "copy")
    return [pushed, pulled]


def copy_both_ways(tree: Path, flags: str, start_peer: Peer, lab: Lab, work: Path) -> Costs:
    peer = start_peer(work, lab)
    try:
        sent = rsync_transfer(peer, lambda: peer.copy(flags, f"{tree}/", peer.url), is_synced=True)
        fetched = rsync_transfer(peer, lambda: peer.copy(flags, peer.url, work / "copy"), is_synced=True)
    finally:
        peer.stop()
    require_equal(tree, work / "copy")
    return [sent, fetched]


def update(binary: Path, lab: Lab, work: Path) -> Costs:
    with Pipeline(work, json_tree_step(work), lab, 1, binary) as pipeline:
        pipeline.start()
        shipment = pipeline.update("laptop", None)
    return [Cost(shipment.seconds, shipment.total_cpu)]


def update_with_rsync(start_peer: Peer, lab: Lab, work: Path) -> Costs:
    shipment = ship_with_rsync(work, json_tree_step(work), lab, 1, start_peer)
    return [Cost(shipment.seconds, shipment.total_cpu)]


class Part(NamedTuple):
    # By the title of each step, the target as a ratio to the time of `peer`. A step without one is not shown.
    targets: dict[str, float | None]
    ours: Callable[[Path, Lab, Path], Costs]
    rsync: Callable[[Peer, Lab, Path], Costs]
    new_lab: Callable[[], contextlib.AbstractContextManager[Lab]] = loopback
    peer: str = "ssh"


def copy_part(
    tree: Path,
    targets: dict[str, float | None],
    flags: str = "-a",
    ours: Callable[[Path, Path, Lab, Path], Costs] = publish_and_deploy,
) -> Part:
    warm(tree)
    return Part(targets, functools.partial(ours, tree), functools.partial(copy_both_ways, tree, flags))


def random_files(work: Path, count: int) -> Path:
    return write_random_files(work / "files", count, RANDOM_BYTES // count)


def json_part(work: Path, publish_target: float | None, deploy_target: float) -> Part:
    targets = {"`publish`": publish_target, "`deploy` at once": deploy_target, "`deploy` later": deploy_target}
    part = copy_part(json_tree(work)[1], targets, "-az", deploy_at_once_and_later)

    def rsync(start_peer: Peer, lab: Lab, work: Path) -> Costs:
        sent, fetched = part.rsync(start_peer, lab, work)
        return [sent, fetched, fetched]

    return part._replace(rsync=rsync)


PARTS: dict[str, Callable[[Path], Part]] = {
    "large": lambda work: copy_part(random_files(work, 20), {"`publish`": 0.9, "`deploy`": 0.6}),
    "small": lambda work: copy_part(random_files(work, 20_000), {"`publish`": 0.8, "`deploy`": 0.5}),
    "json": lambda work: json_part(work, 0.7, 0.45),
    "plain": lambda work: copy_part(random_files(work, 20), {"`push`": 0.7, "`pull`": 0.55}, ours=push_and_pull),
    "link": lambda work: json_part(work, None, 0.9)._replace(new_lab=distant_link, peer="daemon"),
    "update": lambda _: Part({"both hops": 0.5}, update, update_with_rsync),
}


def medians_of(part: Part, options: argparse.Namespace) -> dict[str, Costs]:
    """The costs of each contender."""
    contenders: dict[str, Callable[[Lab, Path], Costs]] = {}
    for binary in builds(options):
        contenders["this build" if binary == BINARY else FORMER_RELEASE] = functools.partial(part.ours, binary)
    for name, peer in PEERS.items():
        if name == part.peer or not options.one_peer:
            contenders[name] = functools.partial(part.rsync, peer)
    runs: dict[str, list[Costs]] = {name: [] for name in contenders}
    for repeat in range(options.runs):
        for name in in_turns(contenders, repeat):
            with workspace() as work, part.new_lab() as lab:
                runs[name].append(contenders[name](lab, work))
    return {name: [median_cost(step) for step in zip(*costs, strict=True)] for name, costs in runs.items()}


def bench() -> None:
    parser = argparse.ArgumentParser(
        prog="tools/bench first_copy", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"of {', '.join(PARTS)} (all)")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--one-peer", action="store_true", help="run only the peer that a row's target names")
    add_former_flag(parser)
    options = parser.parse_args()
    require(set(options.parts) <= set(PARTS), f"no such part; choose from {', '.join(PARTS)}")
    require(options.runs > 0, "--runs must be at least 1")
    reason = why_not()
    require(reason is None, f"no lab on this machine: {reason}")

    print(f"{processor()[0]}, {os.cpu_count()} cores; medians of {options.runs} runs")
    columns = ("this build", FORMER_RELEASE, *PEERS)
    header("row", "over the peer", "target", *columns)
    slowdowns, missed = Slowdowns(), []
    for name in options.parts or PARTS:
        with workspace() as work:
            part = PARTS[name](work)
            medians = medians_of(part, options)
        for step, (title, target) in enumerate(part.targets.items()):
            if target is None:
                continue
            costs = {contender: steps[step] for contender, steps in medians.items()}
            own, label = costs["this build"].seconds, f"{name}, {title}"
            ratio = own / costs[part.peer].seconds
            cells = {each: f"{cost.seconds:.2f} ({cost.cpu:.2f})" for each, cost in costs.items()}
            row(label, f"{ratio:.2f}", str(target), *(cells.get(each, "") for each in columns))
            if ratio > target:
                missed.append(label)
            if FORMER_RELEASE in costs:
                slowdowns.add(label, own, costs[FORMER_RELEASE].seconds)
    slowdowns.show()
    missed += slowdowns.missed
    require(not missed, f"targets missed: {'; '.join(missed)}")


if __name__ == "__main__":
    main(bench)
