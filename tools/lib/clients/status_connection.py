"""Polls `Group.Status` over one cleartext connection, which costs far less than starting the program for each poll.

It needs only the standard library, because the demos run without grpcio.
"""

import io
import socket
from typing import NamedTuple, Self

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
REQUEST_HEADERS = {
    b":method": b"POST",
    b":scheme": b"http",
    b":path": b"/streamdiff.v1.Group/Status",
    b":authority": b"localhost",
    b"content-type": b"application/grpc",
    b"te": b"trailers",
}
SKIP_ROOTS = b"\0\0\0\0\2\x08\1"  # a StatusRequest with its gRPC prefix


class RaftStatus(NamedTuple):
    role: str
    leader: int
    applied: int


def _frame(kind: int, flags: int = 0, stream: int = 0, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


def _varint(data: io.BytesIO) -> int:
    byte = int.from_bytes(data.read(1))
    return byte if byte < 128 else byte - 128 + (_varint(data) << 7)


def _decode(response: bytes) -> RaftStatus:
    """Each field of a StatusResponse is a varint, or begins with its length."""
    data, numbers, texts = io.BytesIO(response), {}, {}
    while tag := _varint(data):
        if tag & 7:
            texts[tag >> 3] = data.read(_varint(data))
        else:
            numbers[tag >> 3] = _varint(data)
    return RaftStatus(texts.get(2, b"").decode(), numbers.get(3, 0), numbers.get(6, 0))


class StatusConnection:
    """Connects to a loopback port at the first poll, and again after a failure."""

    def __init__(self, port: int, timeout: float = 0.5) -> None:
        self._port, self._timeout = port, timeout
        self._socket: socket.socket | None = None
        self._stream = 1

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        if self._socket:
            self._socket.close()
        self._socket, self._stream = None, 1

    def poll(self) -> RaftStatus | None:
        """None if the server is down, is slow, or refuses the call."""
        try:
            response = self._call()
        except OSError:
            self.close()
            return None
        return _decode(response[5:]) if response else None

    def _call(self) -> bytes:
        if not self._socket:
            self._socket = socket.create_connection(("127.0.0.1", self._port), self._timeout)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            window = _frame(WINDOW_UPDATE, payload=(1 << 30).to_bytes(4))
            self._socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + _frame(SETTINGS) + window)
        link, stream = self._socket, self._stream
        self._stream += 2
        block = b"".join(b"\0%c%b%c%b" % (len(name), name, len(text), text) for name, text in REQUEST_HEADERS.items())
        link.sendall(_frame(HEADERS, END_HEADERS, stream, block) + _frame(DATA, END_STREAM, stream, SKIP_ROOTS))
        response = b""
        while True:
            head = _receive(link, 9)
            kind, flags, payload = head[3], head[4], _receive(link, int.from_bytes(head[:3]))
            if kind == DATA:
                response += payload
            elif kind == HEADERS and flags & END_STREAM:
                return response
            elif kind in (SETTINGS, PING) and not flags & ACK:
                link.sendall(_frame(kind, ACK, payload=payload if kind == PING else b""))
            elif kind in (RST_STREAM, GOAWAY):
                raise ConnectionResetError


def _receive(link: socket.socket, count: int) -> bytes:
    data = b""
    while len(data) < count:
        if not (part := link.recv(count - len(data))):
            raise ConnectionResetError
        data += part
    return data
