"""Sends any number of patches on one stream, and resumes it after a failure, so that each is applied exactly once."""

import argparse
import queue
import secrets
import sys
import time
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

import grpc
from streamdiff.v1.common_pb2 import PLAIN
from streamdiff.v1.streamdiff_pb2 import SENDER, Hello, SealResult

from connection import Failure, connect
from sender import Sender
from sync_call import Silence, SyncCall

# The server ends a call that has been silent for five minutes.
IDLE_SECONDS = 60
PATIENCE_SECONDS = 60
RETRY_SECONDS = 0.2
# A broken connection can have any of these codes.
TRANSIENT = ("UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED", "INTERNAL", "UNKNOWN")


def _is_transient(error: grpc.RpcError) -> bool:
    """A former leader names its successor."""
    return error.code().name in TRANSIENT or "streamdiff-leader" in dict(error.trailing_metadata() or ())


class Patch(NamedTuple):
    # The caller's number for the patch; None for an empty one that only keeps the call alive.
    number: int | None
    operations: list[bytes]
    last_ordinal: int


class PatchStream:
    """One thread calls `add` and then `close`, while another is in `run`.

    `on_applied` gets each patch's number, and its result unless that was lost with a call.
    """

    def __init__(
        self, options: argparse.Namespace, keyspace: str, on_applied: Callable[[int, SealResult | None], None]
    ) -> None:
        self._options = options
        self._on_applied = on_applied
        self._hello = Hello(role=SENDER, version=1, keyspace=keyspace, kind=PLAIN, session=secrets.token_bytes(16))
        self._input: queue.Queue[tuple[int, list[bytes]] | None] = queue.Queue(maxsize=64)
        self._has_input = True
        self._unanswered: deque[Patch] = deque()
        self._last_ordinal = 0
        self._call: SyncCall | None = None
        self._failing_since: float | None = None

    def add(self, number: int, operations: list[bytes]) -> None:
        """Blocks while the server is behind."""
        self._offer((number, operations))

    def close(self) -> None:
        self._offer(None)

    def _offer(self, item: tuple[int, list[bytes]] | None) -> None:
        self._input.put(item)
        if self._call:
            self._call.wake()

    def run(self) -> None:
        """Returns when the input has ended, and all of its patches are applied."""
        while True:
            try:
                with connect(self._options) as channel, SyncCall(channel) as self._call:
                    return self._send_all(self._call)
            except (grpc.RpcError, Silence) as error:
                is_transient = isinstance(error, Silence) or _is_transient(error)
                if self._failing_since is None:
                    self._failing_since = time.monotonic()
                    if is_transient and self._hello.resumes:
                        print("the call has failed; resuming", file=sys.stderr, flush=True)
                has_patience = time.monotonic() - self._failing_since < PATIENCE_SECONDS
                if not (is_transient and self._hello.resumes and has_patience):
                    raise
                time.sleep(RETRY_SECONDS)

    def _send_all(self, call: SyncCall) -> None:
        server = call.greet(self._hello)
        if not server.seals_in_flight:
            raise Failure("this server takes only three patches in a call: upgrade it")
        self._hello.resumes = True
        sender = Sender(call, server)
        self._resume(sender, server.last_ordinal)
        last_patch_time = time.monotonic()
        while self._has_input or self._unanswered:
            if sender.results:
                self._failing_since = None
                self._answer(sender.results.popleft())
            elif len(self._unanswered) < server.seals_in_flight and not self._input.empty():
                if item := self._input.get():
                    self._send(sender, *item)
                    last_patch_time = time.monotonic()
                else:
                    self._has_input = False
            elif not self._unanswered and time.monotonic() - last_patch_time > IDLE_SECONDS:
                self._send(sender, None, [])
                last_patch_time = time.monotonic()
            else:
                sender.receive()

    def _resume(self, sender: Sender, applied: int) -> None:
        """Sends only the operations behind `applied`, which may be in the middle of a patch."""
        while self._unanswered and self._unanswered[0].last_ordinal <= applied:
            self._answer(None)
        if not self._unanswered:
            self._failing_since = None
        for patch in self._unanswered:
            first_ordinal = patch.last_ordinal - len(patch.operations) + 1
            sender.begin_patch(patch.operations[max(0, applied + 1 - first_ordinal) :])

    def _send(self, sender: Sender, number: int | None, operations: list[bytes]) -> None:
        self._last_ordinal += len(operations)
        self._unanswered.append(Patch(number, operations, self._last_ordinal))
        sender.begin_patch(operations)

    def _answer(self, result: SealResult | None) -> None:
        if (number := self._unanswered.popleft().number) is not None:
            self._on_applied(number, result)
