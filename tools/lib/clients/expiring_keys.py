"""Writes keys that expire and reads their deadlines. Times are in milliseconds, by this machine's clock."""

import time
from collections.abc import Mapping
from typing import Any

import grpc

from streamdiff_tools import run_json, wait_until

HOUR_MS = 3_600_000


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def wait_until_past(deadline: int) -> None:
    wait_until(lambda: now_ms() > deadline, 120, "the deadline to pass", pause=0.01)


def put_key(server: object, key: str, ttl: str) -> int:
    """Runs `put KEY value --ttl TTL`, and returns the deadline."""
    return int(run_json("put", key, "value", "--ttl", ttl, server=server)["deadline_ms"])


def put_keys(server: Any, modules: Any, ttls: Mapping[str, int], value: str = "v") -> Any:
    """Writes each key with its TTL, or without one for 0. Returns the last response."""
    messages, service = modules
    with grpc.insecure_channel(server.address) as channel:
        stub = service.KeyValueStub(channel)
        requests = [messages.PutRequest(key=key.encode(), value=value.encode(), ttl_ms=ttls[key]) for key in ttls]
        return [stub.Put(request, timeout=120) for request in requests][-1]


def expiring_entries(server: object, *flags: object) -> dict[str, tuple[str, int | None]]:
    """The value and the deadline of each key that a scan with these flags finds."""
    entries = run_json("scan", *flags, server=server)["entries"]
    return {entry["key"]: (entry["value"], entry.get("deadline_ms")) for entry in entries}


def deadlines(server: object, *flags: object) -> dict[str, int | None]:
    return {key: deadline for key, (_, deadline) in expiring_entries(server, *flags).items()}


def wait_for_deadlines(server: object, expected: Mapping[str, int | None], *flags: object) -> None:
    wait_until(lambda: deadlines(server, *flags) == expected, 90, f"only {len(expected)} keys to remain", pause=0.1)
