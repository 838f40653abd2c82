"""Loopback proxies that delay bytes or limit their rate. Unlike linklab, they need no privileges."""

import asyncio
import contextlib
import threading


class SlowNetwork:
    """Works as the `network` of a `Group`. `delay` (seconds each way) and `rate` (bytes a second) may be changed."""

    def __init__(self, delay: float = 0, rate: float = float("inf")) -> None:
        self.delay = delay
        self.rate = rate
        # Listening port -> port that new connections are relayed to.
        self.routes: dict[int, int] = {}
        self._listeners: list[asyncio.Server] = []
        self._relays: set[asyncio.Task[None]] = set()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)

    def __enter__(self) -> "SlowNetwork":
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        asyncio.run_coroutine_threadsafe(self._close(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def proxy(self, _number: int, port: int) -> int:
        """Returns a new port that leads to `port`."""
        start = asyncio.start_server(self._accept, "127.0.0.1", 0)
        self._listeners.append(asyncio.run_coroutine_threadsafe(start, self._loop).result())
        listening = int(self._listeners[-1].sockets[0].getsockname()[1])
        self.routes[listening] = port
        return listening

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._relays.add(self._loop.create_task(self._relay(reader, writer)))

    async def _relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        port = self.routes[writer.get_extra_info("sockname")[1]]
        with contextlib.suppress(OSError), contextlib.closing(writer):
            responses, requests = await asyncio.open_connection("127.0.0.1", port)
            await asyncio.gather(self._copy(reader, requests), self._copy(responses, writer))

    async def _copy(self, source: asyncio.StreamReader, destination: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError), contextlib.closing(destination):
            while block := await source.read(16384):
                await asyncio.sleep(len(block) / self.rate)
                self._loop.call_later(self.delay, destination.write, block)
            await asyncio.sleep(self.delay + 0.001)

    async def _close(self) -> None:
        for listener in self._listeners:
            listener.close()
        for relay in self._relays:
            relay.cancel()
        await asyncio.gather(*self._relays, return_exceptions=True)
