"""Hundreds of pulls on slow links in one process. They count what arrives, and decode nothing."""

import contextlib
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Self

import hpack

import raw_http2 as h2
from streamdiff_tools import require, wait_until

RATE = 20_000  # bytes a second
WINDOW = (1 << 30).to_bytes(4)


def read_varint(data: bytes, offset: int = 0) -> tuple[int, int]:
    """The number, and the offset behind it."""
    end = next(index for index in range(offset, len(data)) if data[index] < 0x80) + 1
    return sum((byte & 0x7F) << 7 * place for place, byte in enumerate(data[offset:end])), end


def fields(data: bytes) -> dict[int, Any]:
    """The last value of each field of a protobuf message."""
    found: dict[int, Any] = {}
    offset = 0
    while offset < len(data):
        tag, offset = read_varint(data, offset)
        if tag & 7 == 0:
            found[tag >> 3], offset = read_varint(data, offset)
            continue
        size, offset = read_varint(data, offset) if tag & 7 == 2 else ({1: 8, 5: 4}[tag & 7], offset)
        found[tag >> 3] = data[offset : offset + size]
        offset += size
    return found


class SlowPulls:
    """Each pull has a connection of its own, and asks for `version` as a machine with the content `root` would."""

    def __init__(self, server: Any, count: int, keyspace: str, version: str, root: bytes) -> None:
        request = b"".join(h2.number(flag, 1) for flag in (2, 3, 4, 5, 12, 13, 14, 15))
        hello = fields(h2.hello(2, keyspace, root=root, credit=64 << 20))[6] + h2.field(30, request)
        head = h2.plain_block([*h2.request(h2.SYNC), ("streamdiff-version", version)])
        opening = h2.PREFACE + h2.frame(h2.SETTINGS, payload=b"\0\4" + WINDOW)
        opening += h2.frame(h2.WINDOW_UPDATE, payload=WINDOW) + h2.frame(h2.HEADERS, h2.END_HEADERS, 1, head)
        opening += h2.frame(h2.DATA, 0, 1, h2.message(h2.field(6, hello)))
        self._is_fast = threading.Event()
        self._links = [h2.dial(server, receive_buffer=65_536, timeout=300) for _ in range(count)]
        self._threads = ThreadPoolExecutor(count)
        self._pulls = [self._threads.submit(self._pull, link, opening) for link in self._links]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._is_fast.set()
        for link in self._links:
            with contextlib.suppress(OSError):
                link.shutdown(socket.SHUT_RDWR)
        self._threads.shutdown()
        for link in self._links:
            link.close()

    @property
    def unfinished(self) -> int:
        return sum(not pull.done() for pull in self._pulls)

    def speed_up(self) -> None:
        self._is_fast.set()

    def finish(self) -> list[int]:
        """The payload bytes of each pull. Fails unless each has got everything in its only call."""
        wait_until(lambda: not self.unfinished, 600, "the slow pulls to finish")
        return [pull.result() for pull in self._pulls]

    def _pull(self, link: socket.socket, opening: bytes) -> int:
        link.sendall(opening)
        received = 0
        for message in self._messages(link):
            received += len(message.get(1, b"")) + len(message.get(16, b"")[4:])
            if 5 in message and (ordinal := fields(message[5]).get(1, 1) - 1):
                link.sendall(h2.frame(h2.DATA, 0, 1, h2.message(h2.field(9, h2.number(1, ordinal)))))
        return received

    def _messages(self, link: socket.socket) -> Iterator[dict[int, Any]]:
        decoder = hpack.Decoder()
        body = bytearray()
        with link.makefile("rb") as frames:
            while True:
                head = frames.read(9)
                require(len(head) == 9 and head[3] != h2.RST_STREAM, "the server has dropped a slow pull")
                payload = frames.read(int.from_bytes(head[:3]))
                self._is_fast.wait(len(payload) / RATE)
                kind, has_first_flag = head[3], head[4] & 1  # ACK or END_STREAM
                if kind in (h2.SETTINGS, h2.PING) and not has_first_flag:
                    link.sendall(h2.frame(kind, 1, 0, payload if kind == h2.PING else b""))
                elif kind == h2.HEADERS:
                    headers = dict(decoder.decode(payload, raw=True))
                    if has_first_flag:
                        require(headers[b"grpc-status"] == b"0", f"a slow pull has failed: {headers}")
                        return
                elif kind == h2.DATA:
                    body += payload
                while len(body) >= (end := 5 + int.from_bytes(body[1:5])):
                    yield fields(bytes(body[5:end]))
                    del body[:end]
