"""Runs peers/followers.c: thousands of followers of the tag `stable` in one process."""

import json
import os
import pathlib
import subprocess
from collections.abc import Callable, Sequence
from typing import Any, Self

from certificates import Identity
from peers import c_peer
from streamdiff_tools import require, wait_until


class LightFollowers:
    def __init__(self, work: pathlib.Path, count: int, ports: Sequence[int], identity: Identity | None = None) -> None:
        self.count = count
        self.output = work / f"followers-{count}.ndjson"
        tls = {"FOLLOWERS_CERT": str(identity.certificate), "FOLLOWERS_KEY": str(identity.key)} if identity else {}
        command = [c_peer("followers", "libnghttp2", "openssl"), *map(str, [count, *ports])]
        with self.output.open("wb") as output:
            self.process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=output, stderr=subprocess.PIPE, text=True, env=os.environ | tls
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.communicate()

    def counters(self) -> dict[str, Any]:
        """The latest counters; empty before the first. `time` is on the clock of `time.monotonic`."""
        if self.process.poll() is not None:
            require(False, f"the followers have failed: {self.process.communicate()[1]}")
        lines = self.output.read_bytes().rsplit(b"\n", 2)
        return json.loads(lines[-2]) if len(lines) > 1 else {}

    def wait_until(self, condition: Callable[[dict[str, Any]], bool], seconds: float, what: str) -> dict[str, Any]:
        return wait_until(lambda: (seen := self.counters()) and condition(seen) and seen, seconds, what, pause=0.1)

    def wait_for(self, version: int, seconds: float) -> dict[str, Any]:
        """Waits until every follower watches, and a member has acknowledged its report of this version."""
        return self.wait_until(
            lambda seen: (seen["version"], seen["watching"], seen["reported"]) == (version, self.count, self.count),
            seconds,
            f"{self.count} reports of v{version}",
        )
