"""Sessions that are created, refreshed and expire, with each answer judged against the times of its call."""

import collections
import dataclasses
import math
import random
import time
from collections.abc import Generator
from typing import Any

import grpc

from expiring_keys import HOUR_MS, now_ms
from load import Load
from migration_workload import TRANSIENT
from streamdiff_tools import Failure, require_data, wait_until

SHORT_MS = (1, 10, 30, 100, 300)


@dataclasses.dataclass
class Session:
    value: bytes
    # The deadline lies between these times. Both are infinite for a key that does not expire.
    earliest: float
    latest: float
    is_gone: bool = False


class Sessions(Load):
    """Stock gRPC clients, each with keys of its own. The servers must use this machine's clock.

    The load fails if a key is absent before its deadline, returns after it was absent, or shows another value or
    deadline. It assumes no speed: a key whose deadline passes during a call may be present or absent.
    """

    def __init__(self, address: str, modules: Any, prefix: bytes, count: int = 3) -> None:
        self.address = address
        self.modules = modules
        self.sessions: dict[bytes, Session] = {}
        self.events = [collections.Counter[str]() for _ in range(count)]
        super().__init__(*(self._work(prefix + b"%d/" % n, self.events[n]) for n in range(count)), pause=0.01)

    def see_every_event(self) -> None:
        """Waits until sessions have been created, refreshed, ended and found expired since the call."""
        kinds = ("created", "refreshed", "ended", "expired")
        wanted = {kind: self._count(kind) + 3 for kind in kinds}

        def has_seen() -> bool:
            self._raise_failures()
            return all(self._count(kind) >= least for kind, least in wanted.items())

        wait_until(has_seen, 90, "sessions of every fate", pause=0.01)

    def lasting(self) -> dict[bytes, Session]:
        """The sessions that remain once the short ones have expired. Call it after the load has stopped."""
        horizon = now_ms() + HOUR_MS // 2
        return {key: each for key, each in self.sessions.items() if not each.is_gone and each.earliest > horizon}

    def _count(self, kind: str) -> int:
        return sum(events[kind] for events in self.events)

    def _work(self, prefix: bytes, events: collections.Counter[str]) -> Generator[None, None, None]:
        choices = random.Random(prefix)
        keys: list[bytes] = []
        with grpc.insecure_channel(self.address) as channel:
            client = _Client(self.modules, channel, choices.randbytes(16))
            while True:
                action = choices.choice(("put", "put", "expire", "expire", "get", "get", "get", "delete"))
                ttl = choices.choice((*SHORT_MS, HOUR_MS, HOUR_MS))
                if not keys or (action == "put" and choices.random() < 0.8):
                    keys.append(prefix + b"%d" % len(keys))
                    action, key = "put", keys[-1]
                else:
                    key = choices.choice(keys[-8:] if choices.random() < 0.8 else keys)
                if action == "put":
                    self.sessions[key] = client.put(key, b"%x" % choices.getrandbits(64), ttl)
                    events["created"] += 1
                elif action == "delete":
                    client.delete(key, self.sessions[key])
                    events["ended"] += 1
                elif action == "expire":
                    events[client.expire(key, self.sessions[key], ttl if choices.random() < 0.9 else None)] += 1
                else:
                    events[client.get(key, self.sessions[key])] += 1
                yield


class _Client:
    """Makes one call at a time, and updates what is known of its session."""

    def __init__(self, modules: Any, channel: grpc.Channel, session: bytes) -> None:
        self.messages = modules[0]
        self.stub = modules[1].KeyValueStub(channel)
        self.session = session
        self.ordinal = 0

    def put(self, key: bytes, value: bytes, ttl: int) -> Session:
        start = now_ms()
        self._write(self.stub.PutExpiring, self.messages.PutRequest(key=key, value=value, ttl_ms=ttl))
        return Session(value, start + ttl, now_ms() + ttl)

    def delete(self, key: bytes, session: Session) -> None:
        self._write(self.stub.Delete, self.messages.DeleteRequest(key=key))
        session.is_gone = True

    def expire(self, key: bytes, session: Session, ttl: int | None) -> str:
        start = now_ms()
        request = self.messages.ExpireRequest(key=key, ttl_ms=ttl or 0, never=ttl is None)
        if not self._write(self.stub.Expire, request).found:
            return self._absent(key, session)
        require_data(not session.is_gone, f"a refresh brought {key!r} back: {session}")
        session.earliest, session.latest = (start + ttl, now_ms() + ttl) if ttl else (math.inf, math.inf)
        return "refreshed"

    def get(self, key: bytes, session: Session) -> str:
        response = self._call(self.stub.Get, self.messages.GetRequest(key=key))
        if not response.found:
            return self._absent(key, session)
        require_data(not session.is_gone, f"{key!r} came back: {session}")
        deadline = response.deadline_ms or math.inf
        is_equal = response.value == session.value and session.earliest <= deadline <= session.latest
        require_data(is_equal, f"{key!r} is {response.value!r} until {deadline}, instead of {session}")
        session.earliest = session.latest = deadline
        return "read"

    def _absent(self, key: bytes, session: Session) -> str:
        if session.is_gone:
            return "stayed away"
        require_data(session.earliest <= now_ms(), f"{key!r} was lost by {now_ms()}: {session}")
        session.is_gone = True
        return "expired"

    def _write(self, method: Any, request: Any) -> Any:
        self.ordinal += 1
        request.session, request.ordinal = self.session, self.ordinal
        return self._call(method, request)

    def _call(self, method: Any, request: object) -> Any:
        deadline = time.monotonic() + 60
        while True:
            try:
                return method(request, timeout=20)
            except grpc.RpcError as error:
                if error.code() not in TRANSIENT or time.monotonic() > deadline:
                    raise Failure(f"{request}: {error.code()} {error.details()}") from error
                time.sleep(0.05)
