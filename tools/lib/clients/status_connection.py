"""Polls `Group.Status` over one cleartext connection, which costs far less than starting the program for each poll.

It needs only the standard library, because the demos run without grpcio.
"""

import io
import socket
from collections import defaultdict
from typing import Any, NamedTuple, Self

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
INITIAL_WINDOW_SIZE = 4
REQUEST_HEADERS = {
    b":method": b"POST",
    b":scheme": b"http",
    b":path": b"/streamdiff.v1.Group/Status",
    b":authority": b"localhost",
    b"content-type": b"application/grpc",
    b"te": b"trailers",
}
# Each is a StatusRequest with its gRPC prefix.
SKIP_ROOTS = b"\0\0\0\0\2\x08\1"
WITH_ROOTS = b"\0\0\0\0\0"


class RaftStatus(NamedTuple):
    role: str
    leader: int
    applied: int


def _frame(kind: int, flags: int = 0, stream: int = 0, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


def _varint(data: io.BytesIO) -> int:
    byte = int.from_bytes(data.read(1))
    return byte if byte < 128 else byte - 128 + (_varint(data) << 7)


class _Message:
    """A protobuf message whose fields are varints, or begin with their length."""

    def __init__(self, encoded: bytes) -> None:
        self.numbers: dict[int, int] = defaultdict(int)
        self.repeated: dict[int, list[bytes]] = defaultdict(list)
        data = io.BytesIO(encoded)
        while tag := _varint(data):
            if tag & 7:
                self.repeated[tag >> 3].append(data.read(_varint(data)))
            else:
                self.numbers[tag >> 3] = _varint(data)

    def data(self, field: int) -> bytes:
        return b"".join(self.repeated[field])

    def messages(self, field: int) -> list["_Message"]:
        return list(map(_Message, self.repeated[field]))


def _raft_status(response: _Message) -> RaftStatus:
    return RaftStatus(response.data(2).decode(), response.numbers[3], response.numbers[6])


def _keyspace(status: _Message) -> dict[str, Any]:
    return {
        "name": status.data(1).decode(),
        "root": status.data(2).hex() or None,
        "entries": status.numbers[3],
        "bytes": status.numbers[4],
        "unfinished_push": bool(status.numbers[50]),
    }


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
        response = self._ask(SKIP_ROOTS)
        return _raft_status(response) if response else None

    def observe(self) -> dict[str, Any] | None:
        """The role, the leader, the applied index, the counters and the keyspaces, as `status --json` has them."""
        if not (response := self._ask(WITH_ROOTS)):
            return None
        counters = {each.data(1).decode(): each.numbers[2] for each in response.messages(11)}
        keyspaces = list(map(_keyspace, response.messages(8)))
        return _raft_status(response)._asdict() | {"counters": counters, "keyspaces": keyspaces}

    def _ask(self, request: bytes) -> _Message | None:
        try:
            response = self._call(request)
        except OSError:
            self.close()
            return None
        return _Message(response[5:]) if response else None

    def _call(self, request: bytes) -> bytes:
        if not self._socket:
            self._socket = socket.create_connection(("127.0.0.1", self._port), self._timeout)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            window = _frame(WINDOW_UPDATE, payload=(1 << 30).to_bytes(4))
            settings = _frame(SETTINGS, payload=INITIAL_WINDOW_SIZE.to_bytes(2) + (1 << 30).to_bytes(4))
            self._socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + settings + window)
        link, stream = self._socket, self._stream
        self._stream += 2
        block = b"".join(b"\0%c%b%c%b" % (len(name), name, len(text), text) for name, text in REQUEST_HEADERS.items())
        link.sendall(_frame(HEADERS, END_HEADERS, stream, block) + _frame(DATA, END_STREAM, stream, request))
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
