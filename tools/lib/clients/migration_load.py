"""The data and the writing clients of the migration demo and bench."""

import json
import os
import time
from collections.abc import Generator, Mapping
from typing import Any

import grpc

from load import Load
from stores import Store
from streamdiff_tools import run

PREFIX = "app/"


def entries(numbers: range) -> dict[bytes, bytes]:
    """Entries of about 100 bytes."""
    return {f"{PREFIX}item/{number:08d}".encode(): b"%010x" % (number * 2654435761 % 2**40) * 8 for number in numbers}


def fill(store: Store, count: int) -> None:
    for start in range(0, count, 10_000):
        store.load(entries(range(start, min(count, start + 10_000))))


def keyspace_entries(server: object) -> dict[bytes, bytes]:
    lines = map(json.loads, run("pull", "-", server=server).stdout.splitlines())
    return {line["key"].encode(): line["value"].encode() for line in lines}


def missing(expected: Mapping[bytes, bytes], *copies: Mapping[bytes, bytes | None]) -> int:
    """The number of expected entries that at least one copy lacks."""
    return sum(any(copy.get(key) != value for copy in copies) for key, value in expected.items())


class Writers(Load):
    """Stock gRPC clients that never retry. Each put has its own key, so a later put cannot hide a lost one."""

    def __init__(self, address: str, modules: Any, count: int, puts_per_second: float) -> None:
        self.address = address
        self.modules = modules
        self.interval = count / puts_per_second
        self.acknowledged: dict[bytes, bytes] = {}
        self.failures: list[str] = []
        self.puts: list[tuple[float, float]] = []
        super().__init__(*(self._write(number) for number in range(count)), pause=0)

    def milliseconds(self, since: float = 0, until: float = float("inf")) -> list[float]:
        """The latencies of the puts that overlap a period of `time.monotonic`."""
        return [(end - start) * 1000 for start, end in self.puts if end >= since and start <= until]

    def _write(self, writer: int) -> Generator[None, None, None]:
        """Yields after each put."""
        messages, service = self.modules
        session = os.urandom(16)
        ordinal = 0
        with grpc.insecure_channel(self.address) as channel:
            stub = service.KeyValueStub(channel)
            while True:
                ordinal += 1
                key = f"{PREFIX}live/{writer}/{session.hex()}/{ordinal}".encode()
                value = b"%080d" % ordinal
                start = time.monotonic()
                try:
                    stub.Put(messages.PutRequest(key=key, value=value, session=session, ordinal=ordinal), timeout=30)
                    self.puts.append((start, time.monotonic()))
                    self.acknowledged[key] = value
                    if stub.Get(messages.GetRequest(key=key), timeout=30).value != value:
                        self.failures.append(f"a read did not see the put of {key!r}")
                except grpc.RpcError as error:
                    self.failures.append(f"{error.code().name}: {error.details()}")
                    session = os.urandom(16)
                    ordinal = 0
                self.stopping.wait(start + self.interval - time.monotonic())
                yield
