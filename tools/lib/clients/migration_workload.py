"""Drives `streamdiff migrate`, and checks with a stock gRPC client that no write is lost or applied twice."""

import contextlib
import random
import time
from collections.abc import Callable, Generator, Sequence
from typing import Any

import grpc

from group_client import GroupClient
from load import Load
from streamdiff_grpc import entry_digest
from streamdiff_tools import DataVerdict, Failure, Server, TimedOut, require_data, run, run_json

# Limits that a loaded machine meets. Correctness depends on none of them.
ROLLBACK = ("rollback", "--window=0s", "--freeze=1s", "--align=3s", "--wait=90s")
CUTOVER = ("cutover", *ROLLBACK[1:], "--matches=10", "--p99-difference=10s", "--memory-growth=100%")
TRANSIENT = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED)


def migrate(server: object, *arguments: str, code: int = 0) -> Any:
    """Runs a subcommand and returns the status that it prints."""
    return run_json("migrate", *arguments, server=server, codes=(code,))


def status_when(server: object, condition: Callable[[Any], object]) -> Any:
    """Each poll starts a process, so a long wait polls less often."""
    start = time.monotonic()
    while not condition(status := migrate(server, "status")):
        waited = time.monotonic() - start
        if waited > 90:
            raise TimedOut(f"the migration is stuck: {status}")
        time.sleep(min(0.05 + waited / 4, 0.4))
    return status


def closed_gates(status: Any) -> set[str]:
    return {gate["name"] for gate in status["gates"] if not gate["open"]}


def is_verified(status: Any) -> bool:
    return bool(status["gates"]) and "copy" not in closed_gates(status)


def await_first_copy(server: object) -> Any:
    """Returns the status of a new migration once its copy is verified.

    The server probes the store at full speed until it has enough matches, 1000 by default. A cutover that cannot
    pass its window lowers that limit.
    """
    run("migrate", *CUTOVER, "--window=10m", "--wait=0s", server=server, codes=(3, 5))
    return status_when(server, is_verified)


class Counters(Load):
    """Threads that each increment one key by compare-and-set, in a session, and read it back.

    A lost write fails the next comparison, and so does a retry that is applied again instead of being recognized.
    """

    def __init__(
        self, replicas: Sequence[Server], modules: Any, prefix: bytes, count: int = 3, pause: float = 0.03
    ) -> None:
        self.replicas = replicas
        self.modules = modules
        self.counts = {prefix + b"counter-%d" % number: 0 for number in range(count)}
        self.failed_calls: list[str] = []
        super().__init__(*(self._count(key) for key in self.counts), pause=pause)

    def entries(self) -> dict[bytes, bytes]:
        return {key: b"%d" % count for key, count in self.counts.items()}

    def advance(self, rounds: int = 3) -> None:
        """Waits until each thread has had a few more writes acknowledged."""
        super().advance(rounds)

    def _count(self, key: bytes) -> Generator[None, None, None]:
        """Yields after each increment."""
        messages, service = self.modules
        choices = random.Random(key)
        session = choices.randbytes(16)
        expected = b""
        with contextlib.ExitStack() as channels:
            stubs = [
                service.KeyValueStub(channels.enter_context(grpc.insecure_channel(each.address, GroupClient.OPTIONS)))
                for each in self.replicas
            ]
            while True:
                ordinal = self.counts[key] + 1
                value = b"%d" % ordinal
                put = messages.PutRequest(key=key, value=value, expected=expected, session=session, ordinal=ordinal)
                for _ in range(choices.choice((1, 1, 2))):
                    self._call([stub.Put for stub in stubs], put, choices)
                found = self._call([stub.Get for stub in stubs], messages.GetRequest(key=key), choices).value
                require_data(found == value, f"{key!r} is {found!r} after {value!r} was acknowledged")
                self.counts[key] = ordinal
                expected = entry_digest(key, value)
                yield

    def _call(self, methods: list[Any], request: object, choices: random.Random) -> Any:
        deadline = time.monotonic() + 60
        while True:
            try:
                return choices.choice(methods)(request, timeout=20)
            except grpc.RpcError as error:
                if error.code() == grpc.StatusCode.ABORTED:
                    raise DataVerdict(f"a write was lost or applied twice: {request}: {error.details()}") from error
                if error.code() not in TRANSIENT or time.monotonic() > deadline:
                    raise Failure(f"{request}: {error.code()} {error.details()}") from error
                self.failed_calls.append(error.details())
                time.sleep(0.05)
