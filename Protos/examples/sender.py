"""Encodes operations, and streams them in chunks of the size that the server recommends, within its credit."""

from collections import deque
from collections.abc import Iterable

from streamdiff.v1.streamdiff_pb2 import (
    NONE,
    AdaptationHint,
    ChunkHeader,
    Hello,
    SealResult,
    StreamDiffRequest,
    StreamDiffResponse,
)

from checksums import crc32c, wire_crc32c
from sync_call import SyncCall

FIRST_CHUNK_BYTES = 64 << 10
MAX_CHUNK_BYTES = 1 << 20

# What an operation expects of its key. If that does not hold, the server counts a conflict and skips the operation.
ANYTHING = b"\x00"
ABSENT = b"\x01"


def having(entry_digest: bytes) -> bytes:
    return b"\x02" + entry_digest


def put(key: bytes, value: bytes, expected: bytes = ANYTHING) -> bytes:
    return b"\x01" + _varint(len(key)) + key + expected + _varint(len(value)) + value


def delete(key: bytes, expected: bytes = ANYTHING) -> bytes:
    return b"\x02" + _varint(len(key)) + key + expected


def _varint(number: int) -> bytes:
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(0x80 | (number & 0x7F))
        number >>= 7
    encoded.append(number)
    return bytes(encoded)


class Sender:
    """Sends the one patch of a new session, after the Hellos.

    It does not compress, so it has no use for `recommended_level`. It also ignores the optional `settings` of a hint.
    """

    def __init__(self, call: SyncCall, server: Hello) -> None:
        self.operations = 0
        self.chunks = 0
        self.sent_bytes = 0
        self.chunk_bytes = FIRST_CHUNK_BYTES
        self._call = call
        self._credit = server.credit
        self._unsent = bytearray()
        self._first_ordinal = 1
        self._acknowledged_bytes = 0
        # The ordinal and the size of each operation that the server has not acknowledged.
        self._in_flight: deque[tuple[int, int]] = deque()

    def send_patch(self, operations: Iterable[bytes]) -> SealResult:
        """Takes the results of `put` and `delete`, and returns when the server has applied them all."""
        for operation in operations:
            self.operations += 1
            self._in_flight.append((self.operations, len(operation)))
            self._unsent += operation
            while len(self._unsent) >= self.chunk_bytes:
                self._send_chunk(self.chunk_bytes, is_last=False)
        self._send_chunk(len(self._unsent), is_last=True)
        while not (response := self._call.receive()).HasField("seal_result"):
            self._handle(response)
        return response.seal_result

    def _send_chunk(self, size: int, is_last: bool) -> None:
        while self._call.can_receive() or self.sent_bytes + size - self._acknowledged_bytes > self._credit:
            self._handle(self._call.receive())
        plain = bytes(self._unsent[:size])
        del self._unsent[:size]
        self.chunks += 1
        self.sent_bytes += size
        request = StreamDiffRequest(
            diff_patch=plain,
            sequence_id=self.chunks,
            estimated_rtt_ms=self._call.rtt_ms,
            is_last_chunk=is_last,
            chunk=ChunkHeader(
                first_ordinal=self._first_ordinal, plain_length=size, codec=NONE, plain_crc32c=crc32c(plain)
            ),
        )
        request.chunk.wire_crc32c = wire_crc32c(request)
        self._call.send(request)
        # A chunk leaves as soon as it is full, so every operation so far has begun in it or before it.
        self._first_ordinal = self.operations + 1

    def _handle(self, response: StreamDiffResponse) -> None:
        if response.HasField("ack"):
            while self._in_flight and self._in_flight[0][0] <= response.ack.ordinal:
                self._acknowledged_bytes += self._in_flight.popleft()[1]
        elif response.HasField("hint"):
            self._follow(response.hint)

    def _follow(self, hint: AdaptationHint) -> None:
        """A field that is zero is unset."""
        self._credit = hint.credit or self._credit
        wanted = max(hint.recommended_chunk or self.chunk_bytes, hint.chunk_min)
        self.chunk_bytes = min(wanted, hint.chunk_max or MAX_CHUNK_BYTES, MAX_CHUNK_BYTES)
