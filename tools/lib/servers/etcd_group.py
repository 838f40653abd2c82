"""The etcd that the benches compare with. The tests use the system's, through stores.py."""

import contextlib
import http.client
import json
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from lab import Host
from streamdiff_tools import ROOT, free_port, require, wait_until

MEMBERS = range(3)


def etcd_program() -> str:
    path = ROOT / ".etcd-bench/etcd"
    require(path.exists(), "etcd 3.5 is missing; run tools/setup bench")
    return str(path)


def etcd_version(program: str | None = None) -> str:
    return subprocess.check_output([program or etcd_program(), "--version"], text=True).splitlines()[0].split()[-1]


class Etcd:
    """Members 0 to 2, with etcd's defaults except for `arguments`.

    `ports` fixes the peer ports of some members, and `advertised` has the ports at which the others reach them instead.
    `hosts` puts each member in a host of a lab. The caller must then have entered one of them.
    """

    def __init__(
        self,
        directory: Path,
        *arguments: str,
        ports: Mapping[int, int] = {},
        advertised: Mapping[int, int] = {},
        hosts: Sequence[Host] = (),
        program: str | None = None,
    ) -> None:
        ips = [hosts[number].address if hosts else "127.0.0.1" for number in MEMBERS]
        self.clients = [free_port() for _ in MEMBERS]
        self.addresses = [f"{ips[number]}:{self.clients[number]}" for number in MEMBERS]
        peers = [ports.get(number) or free_port() for number in MEMBERS]
        known = [f"http://{ips[number]}:{advertised.get(number, peers[number])}" for number in MEMBERS]
        cluster = ",".join(f"m{number}={url}" for number, url in enumerate(known))
        self.commands: list[list[str]] = []
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        for number in MEMBERS:
            client, peer = f"http://{self.addresses[number]}", f"http://{ips[number]}:{peers[number]}"
            command = [
                program or etcd_program(),
                "--name",
                f"m{number}",
                "--data-dir",
                str(directory / f"etcd-{number}"),
            ]
            command += ["--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", peer]
            command += ["--initial-advertise-peer-urls", known[number], "--initial-cluster", cluster]
            command += ["--initial-cluster-state", "new", "--log-level", "error", *arguments]
            self.commands.append(hosts[number].command(*command) if hosts else command)
        try:
            for number in MEMBERS:
                self.start(number)
            wait_until(lambda: all(map(self.status, self.addresses)) and self.leader, 30, "etcd's members and leader")
        except BaseException:
            self.stop()
            raise

    def start(self, number: int) -> None:
        command = self.commands[number]
        self.processes[number] = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def kill(self, number: int) -> None:
        self.processes[number].kill()
        self.processes[number].wait()

    def call(self, address: str, method: str, **request: object) -> dict[str, Any]:
        """Calls one member through its JSON gateway."""
        with contextlib.closing(http.client.HTTPConnection(address, timeout=30)) as connection:
            connection.request("POST", f"/v3/{method}", json.dumps(request))
            response = connection.getresponse()
            if response.status != http.client.OK:
                raise http.client.HTTPException(f"{method} at {address}: {response.read().decode()}")
            return json.load(response)

    def status(self, address: str) -> dict[str, Any]:
        """The member's status, which is empty if it does not answer."""
        try:
            return self.call(address, "maintenance/status")
        except (OSError, http.client.HTTPException):
            return {}

    @property
    def leader(self) -> str | None:
        """The leader's address for clients."""
        for address in self.addresses:
            if (status := self.status(address)) and status.get("leader") == status["header"]["member_id"]:
                return address
        return None

    def transfer_leader(self, address: str) -> None:
        leader = wait_until(lambda: self.leader, 30, "etcd's leader")
        self.call(leader, "maintenance/transfer-leadership", targetID=self.status(address)["header"]["member_id"])
        wait_until(lambda: self.leader == address, 30, f"etcd at {address} to lead")

    def key_count(self, address: str) -> int:
        """Counts the member's keys with a linearizable read."""
        zero = "AA=="  # the range from one zero byte to one zero byte means all keys
        return int(self.call(address, "kv/range", key=zero, range_end=zero, count_only=True).get("count", 0))

    @property
    def pids(self) -> list[int]:
        return [process.pid for process in self.processes.values()]

    def stop(self) -> None:
        for number in self.processes:
            self.kill(number)
