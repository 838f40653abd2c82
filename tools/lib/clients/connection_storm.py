"""Opens many real connections to one server, each with one call, and keeps them all open."""

import collections
import contextlib
import resource
import socket

import hpack

import raw_http2 as h2
from streamdiff_tools import Server, run

VALUE = "the stored value"


def allows(connections: int) -> bool:
    """Raises this process's limit of open files, and tells whether it is high enough."""
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    return hard >= connections + 500


def storm(server: Server, connections: int) -> collections.Counter[str]:
    """Counts the outcomes: "served", "refused" with a reason, or a description of what happened instead."""
    run("put", "storm", VALUE, server=server)
    call = h2.PREFACE + h2.frame(h2.SETTINGS)
    call += h2.frame(h2.HEADERS, h2.END_HEADERS, 1, h2.plain_block(h2.request(h2.GET)))
    call += h2.frame(h2.DATA, h2.END_STREAM, 1, h2.message(h2.field(2, b"storm")))
    with contextlib.ExitStack() as stack:
        links = []
        for _ in range(connections):
            links.append(stack.enter_context(h2.dial(server, timeout=90)))
            links[-1].sendall(call)
        return collections.Counter(map(outcome, links))


def outcome(link: socket.socket) -> str:
    decoder = hpack.Decoder()
    with link.makefile("rb") as stream, contextlib.suppress(ConnectionResetError):
        while head := stream.read(9):
            payload = stream.read(int.from_bytes(head[:3]))
            if head[3] == h2.DATA and VALUE.encode() in payload:
                return "served"
            if head[3] == h2.HEADERS and "too many connections" in str(decoder.decode(payload)):
                return "refused"
            # A last stream of 0 tells the client that its call is safe to repeat.
            if head[3] == h2.GOAWAY and payload[:4] == bytes(4) and payload[8:]:
                return "refused"
    return "closed without a reason"
