"""Groups with one member in each of the zones a, b and c, on loopback or with zone a behind a link of `linklab`."""

import contextlib
import functools
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import grpc

from group_client import GroupClient
from lab import Lab
from load import Load
from replica_group import Group
from streamdiff_tools import Server, require_data, run, run_json, wait_until


class ZonedGroup(Group):
    client_flags = ("--insecure",)

    def __init__(
        self, directory: Path, arguments: Sequence[str] = (), zones: str = "abc", election: str | None = "2s"
    ) -> None:
        super().__init__(directory, arguments=arguments, election=election)
        for replica, zone in zip(self.replicas, zones, strict=False):
            replica.arguments += ("--zone", zone)

    def members(self) -> Any:
        return run_json("member", "list", server=self)["members"]

    def counters(self, name: str) -> list[int]:
        return [self.status(replica)["counters"][name] for replica in self.replicas]

    def wait_until_healthy(self) -> None:
        wait_until(lambda: all(member["weight"] for member in self.members()), 60, "healthy members", pause=0.2)

    def lead_from(self, node: int) -> None:
        def leads() -> bool:
            run("transfer-leader", node, server=self, codes=None)
            return bool(self.members()[node - 1]["state"] == "leader")

        wait_until(leads, 60, f"node {node} to lead")

    def readers(self, *command: object, via: Server | None = None) -> set[int]:
        """Runs a get, scan or pull, and returns the nodes that served it."""
        counter = f"requests_ok_{command[0]}"
        before = self.counters(counter)
        run(*command, "--server", (via or self).address, *self.client_flags)
        return {position + 1 for position, count in enumerate(self.counters(counter)) if count > before[position]}


@contextlib.contextmanager
def behind_link(
    directory: Path, arguments: Sequence[str] = (), zones: str = "abc", election: str | None = None
) -> Iterator[tuple[ZonedGroup, Lab]]:
    """Node 1 leads from the right host. The other members and the calling thread are in the left one."""
    with Lab("--rtt", "2ms") as lab, lab.left.entered(), contextlib.ExitStack() as running:
        group = ZonedGroup(directory, arguments, zones, election)
        hosts = (lab.right, lab.left, lab.left)
        addresses = [f"{host.address}:{7401 + position}" for position, host in enumerate(hosts)]
        peers = ",".join(f"{number}={address}" for number, address in enumerate(addresses, 1))
        group.address = ",".join(addresses)
        for replica, host, address in zip(group.replicas, hosts, addresses, strict=True):
            replica.arguments += ("--peers", peers, "--listen", address, "--insecure")
            with host.entered():
                running.enter_context(replica)
        group.lead_from(1)
        group.wait_until_healthy()
        yield group, lab


@contextlib.contextmanager
def checked_writes(group: ZonedGroup, modules: Any, writers: int = 4) -> Iterator[list[str]]:
    """Writes new keys during the block, and then requires every acknowledged one. Yields their growing list."""
    acknowledged: list[str] = []

    def write(writer: int, client: GroupClient) -> None:
        key = f"written/{writer}/{time.monotonic_ns()}"
        with contextlib.suppress(grpc.RpcError):
            client.put(key.encode(), b"v")
            acknowledged.append(key)

    actions = [functools.partial(write, writer, GroupClient(group.replicas, modules)) for writer in range(writers)]
    with Load(*actions, pause=0.02):
        wait_until(lambda: acknowledged or not writers, 30, "the first write")
        yield acknowledged
    stored = run("scan", "written/", server=group).stdout
    lost = [key for key in acknowledged if f'"{key}"' not in stored]
    require_data(not lost, f"{len(lost)} acknowledged writes are lost, such as {lost[:3]}")
