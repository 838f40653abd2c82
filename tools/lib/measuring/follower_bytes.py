"""The bytes that an update costs each follower behind a shaped link."""

import time
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from lab import Host, Lab
from member_patches import Counters, counters, lead
from monitoring import HTTP_FLAGS, metrics
from replica_group import Group
from streamdiff_tools import BINARY, Server, free_port, require, run, wait_until

FOLLOWER_LINK = ("--rate", "40mbit", "--rtt", "40ms")


class HostedMember(Server):
    """A member in a host of a lab."""

    client_flags = ("--insecure",)

    def __init__(self, host: Host, directory: Path) -> None:
        super().__init__(directory, prefix=host.command())
        self.host = host
        self.port = free_port()
        self.address = f"{host.address}:{self.port}"

    def start(self, timeout: int = 60) -> "HostedMember":
        super().start(timeout)
        self.address = f"{self.host.address}:{self.port}"
        return self

    @property
    def pid(self) -> int:
        """`ip netns exec` replaces itself with the server."""
        assert self.process
        return int(self.process.pid)


class HostedGroup(Group):
    """The first member runs in the left host of a lab, and two more in the right one."""

    client_flags = ("--insecure",)

    def __init__(self, directory: Path, lab: Lab, flags: Sequence[str]) -> None:
        hosts = (lab.left, lab.right, lab.right)
        self.replicas = [HostedMember(host, directory / f"node-{number}") for number, host in enumerate(hosts, 1)]
        peers = ",".join(f"{number}={member.address}" for number, member in enumerate(self.replicas, 1))
        for number, member in enumerate(self.replicas, 1):
            own = ("--node-id", str(number), "--listen", f"0.0.0.0:{member.port}")
            member.arguments = (*own, "--peers", peers, "--insecure", *HTTP_FLAGS, *flags)
        self.address = self.replicas[0].address


class FollowerCost(NamedTuple):
    size: int
    seconds: float
    sent: Counters


def follower_cost(
    work: Path,
    old: Path,
    new: Path,
    push_flags: Sequence[str] = (),
    server_flags: Sequence[str] = (),
    link: Sequence[str] = FOLLOWER_LINK,
    client: Path = BINARY,
    update_flags: Sequence[str] = (),
) -> FollowerCost:
    """Pushes `old` and then `new` from the leader's host, with two followers behind a shaped link.

    Returns the bytes on the link per follower for the second push, in both directions and with packet headers and
    heartbeats; the time until all members have applied it; and the leader's counters.
    """
    with Lab(*link) as lab, lab.left.entered(), HostedGroup(work, lab, server_flags) as group:

        def push(source: Path) -> None:
            run("push", source, *push_flags, server=group, binary=client)
            group.agreed(600)

        leader = group.replicas[0]
        lead(group, leader)
        push(old)
        before, start = link_bytes(lab), time.monotonic()
        run("push", new, *push_flags, *update_flags, server=group, binary=client)
        wait_until(lambda: has_replicated(leader), 600, "both followers to store the push", pause=0.02)
        seconds, size = time.monotonic() - start, link_bytes(lab) - before
        group.agreed(600)
        run("verify", new, server=group)
        return FollowerCost(size // 2, seconds, counters(leader, "sent"))


def link_bytes(lab: Lab) -> int:
    stats = lab.stats()
    return int(stats["up"]["bytes_in"] + stats["down"]["bytes_in"])


def has_replicated(leader: Server) -> bool:
    lags = [value for name, value in metrics(leader).items() if name.startswith("member_lag_entries")]
    require(lags, f"{leader.address} no longer leads")
    return not any(lags)
