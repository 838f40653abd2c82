"""First transfers of random bytes across a lab's link, which are stopped before they end.

The client is on the left, and the server on the right. Entering a context prepares the transfer, and `start` begins it.
"""

import contextlib
import os
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import adaptation
from background_command import BackgroundCommand
from hosted_group import SplitGroup
from isolated_network import IsolatedNetwork
from lab import Host, Lab, served
from rsync import Rsync
from streamdiff_tools import BINARY, require, run, wait_until

# The two ends of the veth pair between a relayed client and its follower. They exist only in the lab's namespaces.
FOLLOWER_ADDRESS, CLIENT_ADDRESS = "10.128.0.1", "10.128.0.2"


class Transfer(NamedTuple):
    sender: Host
    receiver: Host
    # Of the server on the right.
    port: int
    start: Callable[[], BackgroundCommand]


def random_files(bits_per_second: float, seconds: float) -> Path:
    """A cached directory with more than a link carries in that time."""
    return adaptation.random_data(1.05 * bits_per_second / 8 * seconds, step=64 << 20)


def own_cache(work: Path) -> list[str]:
    """A command prefix that keeps a client from using what another one has scanned or learned."""
    return ["env", f"STREAMDIFF_CACHE_DIR={work / 'client-cache'}"]


@contextlib.contextmanager
def direct(lab: Lab, work: Path, data: Path, is_pull: bool) -> Iterator[Transfer]:
    """The data for a pull reaches the server from its own host, so the link stays unknown to it."""
    with served(lab, work / "state") as (_, remote):
        if is_pull:
            lab.right.run(BINARY, "push", data, *remote, timeout=600)
        arguments = ("pull", work / "dest") if is_pull else ("push", data)
        prefix = lab.left.command(*own_cache(work))
        sender, receiver = (lab.right, lab.left) if is_pull else (lab.left, lab.right)
        port = int(remote[1].rsplit(":", 1)[1])
        yield Transfer(sender, receiver, port, lambda: BackgroundCommand(work, *arguments, *remote, prefix=prefix))


@contextlib.contextmanager
def relayed(lab: Lab, work: Path, data: Path) -> Iterator[Transfer]:
    """A push to a follower on the left, which relays it to the leader on the right.

    The client has a third namespace, from which it reaches only the follower. The leader commits with the other member
    on the right, and replicates to the follower in the link's other direction.
    """
    with SplitGroup(work, lab, ("--election", "2s")) as group, IsolatedNetwork() as outside:
        outside.ip(
            f"link add door type veth peer name door netns {lab.left.namespace}",
            f"address add {CLIENT_ADDRESS}/30 dev door",
            "link set door up",
        )
        lab.left.run("ip", "address", "add", f"{FOLLOWER_ADDRESS}/30", "dev", "door")
        lab.left.run("ip", "link", "set", "door", "up")
        follower, leader, _ = group.replicas

        def follows_leader() -> bool:
            with lab.right.entered():
                run("transfer-leader", leader.number, "--insecure", server=leader, codes=None)
            with lab.left.entered():
                return (group.observe(follower) or {}).get("leader") == leader.number

        wait_until(follows_leader, 90, f"node {leader.number} to lead", pause=0.5)
        push = ("push", data, "--server", f"{FOLLOWER_ADDRESS}:{follower.port}", "--insecure")
        yield Transfer(
            lab.left, lab.right, leader.port, lambda: outside(BackgroundCommand, work, *push, prefix=own_cache(work))
        )
        with lab.left.entered():
            status = group.status(follower)
        require(status and status["counters"]["calls_forwarded"], f"the follower relayed nothing: {status}")
        require(status["leader"] == leader.number, "the leader changed during the push")


@contextlib.contextmanager
def with_rsync(lab: Lab, work: Path, data: Path, is_pull: bool) -> Iterator[Transfer]:
    """`rsync -a` with a daemon. For a pull, `work` and `data` must be on one file system."""
    daemon = Rsync(work, lab.right.address, lab.right.command, lab.right.command)
    try:
        if is_pull:
            shutil.copytree(data, daemon.target, copy_function=os.link, dirs_exist_ok=True)
        paths = (daemon.url, work / "dest") if is_pull else (f"{data}/", daemon.url)
        sender, receiver = (lab.right, lab.left) if is_pull else (lab.left, lab.right)
        yield Transfer(
            sender,
            receiver,
            daemon.port,
            lambda: BackgroundCommand(work, "-a", *paths, prefix=lab.left.command(), binary=Path("rsync")),
        )
    finally:
        daemon.stop()
