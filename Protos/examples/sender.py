"""Encodes operations, and streams them in chunks, as the server's hints ask."""

from collections import deque
from collections.abc import Iterable

from streamdiff.v1.streamdiff_pb2 import NONE, ZSTD, ChunkHeader, Hello, SealResult, StreamDiffRequest

from checksums import crc32c, wire_crc32c
from hints import Hints
from sync_call import SyncCall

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
    """Sends the patches of one call, after the Hellos. Their operations are results of `put` and `delete`."""

    def __init__(self, call: SyncCall, server: Hello) -> None:
        self.hints = Hints(server)
        # The ordinal of the last operation.
        self.operations = server.last_ordinal
        self.chunks = 0
        self.sent_bytes = 0
        # One for each answered patch, in their order.
        self.results: deque[SealResult] = deque()
        self._call = call
        self._unsent = bytearray()
        self._first_ordinal = server.last_ordinal + 1
        self._acknowledged_bytes = 0
        # The ordinal and the size of each operation that the server has not acknowledged.
        self._in_flight: deque[tuple[int, int]] = deque()

    def send_patch(self, operations: Iterable[bytes]) -> SealResult:
        """Returns when the server has applied all operations."""
        self.begin_patch(operations)
        while not self.results:
            self.receive()
        return self.results.popleft()

    def begin_patch(self, operations: Iterable[bytes]) -> None:
        """Returns when the patch has been sent. `receive` adds its result to `results` later."""
        for operation in operations:
            self.operations += 1
            self._in_flight.append((self.operations, len(operation)))
            self._unsent += operation
            while len(self._unsent) >= self.hints.chunk_bytes:
                self._send_chunk(self.hints.chunk_bytes, is_last=False)
        self._send_chunk(len(self._unsent), is_last=True)

    def receive(self) -> None:
        """Waits for one message, and handles it."""
        response = self._call.receive()
        if response.HasField("ack"):
            while self._in_flight and self._in_flight[0][0] <= response.ack.ordinal:
                self._acknowledged_bytes += self._in_flight.popleft()[1]
        elif response.HasField("hint"):
            self.hints.follow(response.hint)
        elif response.HasField("seal_result"):
            self.results.append(response.seal_result)

    def _send_chunk(self, size: int, is_last: bool) -> None:
        while self._call.can_receive() or self.sent_bytes + size - self._acknowledged_bytes > self.hints.credit:
            self.receive()
        plain = bytes(self._unsent[:size])
        del self._unsent[:size]
        self.chunks += 1
        self.sent_bytes += size
        frame = self.hints.compressed(plain)
        request = StreamDiffRequest(
            diff_patch=frame or plain,
            sequence_id=self.chunks,
            estimated_rtt_ms=self._call.rtt_ms,
            is_last_chunk=is_last,
            chunk=ChunkHeader(
                first_ordinal=self._first_ordinal,
                plain_length=size,
                codec=ZSTD if frame else NONE,
                new_frame=bool(frame),
                plain_crc32c=crc32c(plain),
            ),
        )
        request.chunk.wire_crc32c = wire_crc32c(request)
        self.hints.pace(len(request.diff_patch))
        self._call.send(request)
        # A chunk leaves as soon as it is full, so every operation so far has begun in it or before it.
        self._first_ordinal = self.operations + 1
