"""One call of StreamDiff.Sync, as an object that sends and receives messages."""

import queue
import threading
import time
from collections.abc import Iterator

import grpc
from streamdiff.v1.streamdiff_pb2 import Hello, StreamDiffRequest, StreamDiffResponse
from streamdiff.v1.streamdiff_pb2_grpc import StreamDiffStub

from connection import RELAY, Failure, Metadata

# The call asks for heartbeats, so a server that is silent for this long is unreachable.
SILENCE_SECONDS = 60


class Silence(Failure):
    def __init__(self) -> None:
        super().__init__(f"the server has been silent for {SILENCE_SECONDS} s")


class SyncCall:
    """Use it in a `with` block, which half-closes the call at its end, and cancels it after an exception."""

    def __init__(self, channel: grpc.Channel, metadata: Metadata = ()) -> None:
        self.rtt_ms = 0
        self._outbox: queue.SimpleQueue[StreamDiffRequest | None] = queue.SimpleQueue()
        self._inbox: queue.SimpleQueue[StreamDiffResponse | Exception] = queue.SimpleQueue()
        self._room = threading.Semaphore(1)
        self._has_ended = False
        self._last_heard = time.monotonic()
        metadata += (*RELAY, ("streamdiff-heartbeat", "yes"))
        self._call = StreamDiffStub(channel).Sync(self._requests(), metadata=metadata)
        self._reader = threading.Thread(target=self._read_responses, daemon=True)
        self._reader.start()

    def __enter__(self) -> "SyncCall":
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        if error_type:
            self._call.cancel()
        self._outbox.put(None)
        self._reader.join(SILENCE_SECONDS)

    def greet(self, hello: Hello) -> Hello:
        """Returns the server's Hello. The time that this takes is a first, high estimate of the round trip."""
        start = time.monotonic()
        self.send(StreamDiffRequest(hello=hello))
        while not (response := self.receive()).HasField("hello"):
            pass
        self.rtt_ms = max(1, round((time.monotonic() - start) * 1000))
        return response.hello

    def send(self, request: StreamDiffRequest) -> None:
        """Waits until gRPC has taken the previous message. If the call has ended, `receive` reports why."""
        if not self._has_ended:
            while not self._room.acquire(timeout=SILENCE_SECONDS):
                if time.monotonic() - self._last_heard > SILENCE_SECONDS:
                    raise Silence()
            self._outbox.put(request)

    def wake(self) -> None:
        """Lets `receive` return a heartbeat now. Any thread may call it."""
        self._inbox.put(StreamDiffResponse())

    def can_receive(self) -> bool:
        return not self._inbox.empty()

    def receive(self) -> StreamDiffResponse:
        """Waits for the next message, which may be an empty heartbeat."""
        try:
            response = self._inbox.get(timeout=SILENCE_SECONDS)
        except queue.Empty:
            raise Silence() from None
        if isinstance(response, Exception):
            raise response
        return response

    def _requests(self) -> Iterator[StreamDiffRequest]:
        while (request := self._outbox.get()) is not None:
            yield request
            self._room.release()

    def _read_responses(self) -> None:
        try:
            for response in self._call:
                self._last_heard = time.monotonic()
                self._inbox.put(response)
            self._inbox.put(Failure("the server has ended the session early"))
        except grpc.RpcError as error:
            self._inbox.put(error)
        self._has_ended = True
        self._room.release()
