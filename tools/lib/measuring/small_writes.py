"""Small puts at a steady rate, whose times show how much other work delays a write.

The client is a process of its own, because gRPC's threads stay in the network namespace in which they began.
"""

import json
import os
import select
import subprocess
import sys
import tempfile
import time
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Self

import grpc

from streamdiff_grpc import stubs
from streamdiff_tools import require

INTERVAL = 0.05


class SmallWrites:
    """Starts a put every INTERVAL during a `with` block, also while earlier ones wait. All have to succeed."""

    def __init__(self, address: str) -> None:
        self._address = address
        self._seconds: list[float] = []

    def __enter__(self) -> Self:
        self._client = subprocess.Popen(
            [sys.executable, "-B", __file__, self._address],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
        )
        require(self._client.stdout and self._client.stdout.readline(), "the first put failed")
        return self

    def __exit__(self, *_: object) -> None:
        output = self._client.communicate()[0]
        require(self._client.returncode == 0, "a put failed")
        self._seconds = sorted(json.loads(output))

    def percentile(self, share: float) -> float:
        return self._seconds[min(len(self._seconds) - 1, int(len(self._seconds) * share))]


def write_until_input_ends(address: str) -> list[float]:
    with tempfile.TemporaryDirectory() as folder:
        messages, service = stubs(folder)
    stub = service.KeyValueStub(grpc.insecure_channel(address))

    def put(number: int) -> float:
        start = time.monotonic()
        stub.Put(messages.PutRequest(keyspace="small", key=b"%d" % number, value=b"value"), timeout=120)
        return time.monotonic() - start

    put(0)
    print("ready", flush=True)
    puts: list[Future[float]] = []
    with ThreadPoolExecutor(1000) as pool:
        while not puts or not select.select([sys.stdin], [], [], INTERVAL)[0]:
            puts.append(pool.submit(put, len(puts)))
    return [each.result() for each in puts]


if __name__ == "__main__":
    print(json.dumps(write_until_input_ends(sys.argv[1])))
