"""A network namespace that reaches only what a test lets it reach."""

import contextlib
import ctypes
import pathlib
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Self, TypeVar

from tcp_proxy import Fault, Proxy

CLONE_NEWNET = 0x40000000
Value = TypeVar("Value")


class IsolatedNetwork:
    """Calling it runs a function on a thread in the namespace. Its sockets, threads and processes belong there too."""

    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(1)
        if self(ctypes.CDLL(None).unshare, CLONE_NEWNET):
            raise PermissionError("needs the right to create network namespaces")
        self.ip("link set lo up")

    def __call__(self, function: Callable[..., Value], *arguments: Any, **options: Any) -> Value:
        return self._thread.submit(function, *arguments, **options).result()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._thread.shutdown()

    def ip(self, *commands: str) -> None:
        for command in commands:
            self(subprocess.run, ["ip", *command.split()], check=True)

    def bridge(self, subnet: str, others: Sequence["IsolatedNetwork"]) -> None:
        """Takes address 1 of a subnet such as "10.0.0", and connects the others with the addresses from 2."""
        self.ip("link add name hub up type bridge", f"address add {subnet}.1/24 dev hub")
        for number, other in enumerate(others, 2):
            thread = other(threading.get_native_id)
            self.ip(f"link add name port{number} up master hub type veth peer name eth0 netns {thread}")
            other.ip(f"address add {subnet}.{number}/24 dev eth0", "link set eth0 up")

    def listen(self, port: int = 0, host: str = "127.0.0.1") -> socket.socket:
        return self(socket.create_server, (host, port))

    def route_to(self, target: int | str, *faults: Fault) -> Proxy:
        """A port in the namespace that leads to a server in the caller's network."""
        return Proxy(target, *faults, listener=self.listen())

    @property
    def carried(self) -> int:
        """The bytes of all packets on its loopback interface, with their headers."""
        counters = self(pathlib.Path("/proc/thread-self/net/dev").read_text)
        return int(counters.split("lo:")[1].split()[0])

    @contextlib.contextmanager
    def load_balancer(self, work: pathlib.Path, servers: Sequence[str]) -> Iterator[str]:
        """Yields the address in the namespace of an HAProxy, which neither checks nor retries its servers."""
        with self.listen() as listener:
            lines = ["global", "maxconn 200", "listen group", "mode tcp", f"bind fd@{listener.fileno()}", "retries 0"]
            lines += [f"timeout {side} 2m" for side in ("connect", "client", "server")]
            lines += ["balance roundrobin", *(f"server s{number} {each}" for number, each in enumerate(servers))]
            (work / "haproxy.cfg").write_text("\n".join(lines) + "\n")
            with subprocess.Popen(["haproxy", "-f", work / "haproxy.cfg"], pass_fds=[listener.fileno()]) as process:
                try:
                    yield f"127.0.0.1:{listener.getsockname()[1]}"
                finally:
                    process.kill()
