"""Replicas that run in the hosts of a lab."""

from pathlib import Path
from typing import Self

from lab import Host, Lab
from replica_group import Group
from streamdiff_tools import Server, free_port


class HostedServer(Server):
    """Runs in a host of a lab."""

    def __init__(self, host: Host, directory: Path, number: int, *arguments: str) -> None:
        super().__init__(directory)
        self.host, self.number, self.port = host, number, free_port()
        self.given = ("--node-id", str(number), "--insecure", "--log-keep", "1MiB", *arguments)
        self.address = self.reached = f"{host.address}:{self.port}"

    def start(self, timeout: float = 60) -> Self:
        self.arguments = (*self.given, "--listen", f"0.0.0.0:{self.port}")
        with self.host.entered():
            super().start(timeout)
        self.address = self.reached
        return self


class SplitGroup(Group):
    """Replica 1 runs in the lab's left host, replicas 2 and 3 in the right one."""

    client_flags = ("--insecure",)

    def __init__(self, directory: Path, lab: Lab, flags: tuple[str, ...]) -> None:
        hosts = enumerate((lab.left, lab.right, lab.right), 1)
        self.replicas = [HostedServer(host, directory / f"node-{number}", number) for number, host in hosts]
        peers = ",".join(f"{replica.number}={replica.address}" for replica in self.replicas)
        for replica in self.replicas:
            replica.given += ("--peers", peers, "--log-keep", "1GiB", *flags)
        self.address = self.replicas[0].address
