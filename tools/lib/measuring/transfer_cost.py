"""The time, CPU time and memory that one command costs a client and its server."""

import os
import resource
import statistics
import time
from collections.abc import Callable, Iterable
from typing import NamedTuple

from memory import Sampler
from rsync import Rsync
from streamdiff_tools import Server, processor_seconds, run


class Cost(NamedTuple):
    seconds: float
    client_cpu: float = 0
    server_cpu: float = 0
    peak: float = 0  # of the server's memory

    @property
    def cpu(self) -> float:
        return self.client_cpu + self.server_cpu


def median_cost(costs: Iterable[Cost]) -> Cost:
    return Cost(*map(statistics.median, zip(*costs, strict=True)))


def measure(client: Callable[[], object], server_cpu: Callable[[], float]) -> Cost:
    """`client` runs processes and waits for them."""

    def client_cpu() -> float:
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        return usage.ru_utime + usage.ru_stime

    os.sync()
    before, served, start = client_cpu(), server_cpu(), time.monotonic()
    client()
    return Cost(time.monotonic() - start, client_cpu() - before, server_cpu() - served)


def transfer(server: Server, *command: object) -> Cost:
    with Sampler(server.pid) as memory:
        cost = measure(
            lambda: run(*command, server=server, binary=server.binary), lambda: processor_seconds(server.pid)
        )
    return cost._replace(peak=memory.peak)


def rsync_transfer(daemon: Rsync, copy: Callable[[], object], is_synced: bool) -> Cost:
    def client() -> None:
        copy()
        if is_synced:
            os.sync()

    return measure(client, daemon.processor_seconds)
