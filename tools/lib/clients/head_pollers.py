"""Stands in for many machines that deploy from a repository over HTTP. They make the requests, and decode nothing."""

import contextlib
import dataclasses
import http.client
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Self

from streamdiff_tools import require

THREADS = 8


@dataclasses.dataclass
class _Poller:
    port: int
    etag: str = ""
    heads: int = 0
    is_updated: bool = False


class HeadPollers(contextlib.ExitStack):
    """One poller for each of the loopback `ports`. Each asks for the path `head` once in `interval` seconds.

    A poller that has seen a second head fetches the paths in `update` once, as soon as the caller has set them.
    """

    def __init__(self, ports: Sequence[int], head: str, interval: float) -> None:
        super().__init__()
        self.update: Sequence[str] = ()
        self._head = head
        self._interval = interval
        self._pollers = [_Poller(port) for port in ports]
        self._stopped = threading.Event()

    def __enter__(self) -> Self:
        pool = self.enter_context(ThreadPoolExecutor(THREADS))
        for first in range(min(THREADS, len(self._pollers))):
            self.callback(pool.submit(self._run, first).result)
        self.callback(self._stopped.set)
        return self

    def have_polled(self) -> bool:
        return all(each.heads > 0 for each in self._pollers)

    def are_updated(self) -> bool:
        return all(each.is_updated for each in self._pollers)

    def _run(self, first: int) -> None:
        own = self._pollers[first::THREADS]
        due = time.monotonic() + self._interval * first / len(self._pollers)
        with contextlib.ExitStack() as stack:
            connections = {each.port: http.client.HTTPConnection("127.0.0.1", each.port, timeout=60) for each in own}
            for connection in connections.values():
                stack.callback(connection.close)
            while True:
                for poller in own:
                    if self._stopped.wait(max(0, due - time.monotonic())):
                        return
                    self._poll(poller, connections[poller.port])
                    due += self._interval / len(own)

    def _poll(self, poller: _Poller, connection: http.client.HTTPConnection) -> None:
        headers = {"Cache-Control": "max-age=5"}
        if poller.etag:
            headers["If-None-Match"] = poller.etag
        etag = _get(connection, self._head, headers)
        if etag != poller.etag:
            poller.etag = etag
            poller.heads += 1
        if poller.heads > 1 and self.update and not poller.is_updated:
            for path in self.update:
                _get(connection, path, {})
            poller.is_updated = True


def _get(connection: http.client.HTTPConnection, path: str, headers: dict[str, str]) -> str:
    """Reads an object, and returns its ETag."""
    # Machines send no Accept-Encoding. MinIO names that header in Vary, so a cache would keep a second copy for it.
    connection.putrequest("GET", path, skip_accept_encoding=True)
    for name, value in headers.items():
        connection.putheader(name, value)
    connection.endheaders()
    response = connection.getresponse()
    response.read()
    require(response.status in (200, 304), f"GET {path}: status {response.status}")
    return response.getheader("ETag", "")
