"""The rows of `tools/bench failover` that have two sites: a planned move, and a forced failover."""

import itertools
import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from streamdiff_tools import freeze, require_data, scratch, wait_until
from two_sites import TwoSites, nodes

ROUND_TRIP = 0.080
MACHINES = 10


class Move(NamedTuple):
    seconds: float
    writes: int
    longest_pause: float


def planned_move() -> Move:
    """From the first invitation in the west to the removal of the east, while a client writes one key after another."""
    acknowledged: dict[str, float] = {}
    has_ended = threading.Event()

    def write() -> None:
        for number in itertools.takewhile(lambda _: not has_ended.is_set(), itertools.count()):
            if sites.operate("put", f"key-{number}", "value", code=None).returncode == 0:
                acknowledged[f"key-{number}"] = time.monotonic()

    def await_write() -> None:
        count = len(acknowledged)
        wait_until(lambda: len(acknowledged) > count, 60, "an acknowledged write")

    with scratch() as work, TwoSites(Path(work), ROUND_TRIP, election=None) as sites, ThreadPoolExecutor() as pool:
        for _ in range(2):
            sites.add(sites.east)
        writer = pool.submit(write)
        try:
            await_write()
            start = time.monotonic()
            for _ in range(3):
                sites.add(sites.west, "--learner")
            sites.operate("member", "promote", *nodes(sites.west))
            sites.operate("member", "demote", *nodes(sites.east))
            sites.operate("member", "remove", *nodes(sites.east))
            seconds = time.monotonic() - start
            for member in sites.east:
                member.kill()
            await_write()
        finally:
            has_ended.set()
        writer.result()
        stored = {json.loads(line)["key"] for line in sites.operate("scan", "key-").stdout.splitlines()}
    require_data(acknowledged.keys() <= stored, f"the move has lost {sorted(acknowledged.keys() - stored)}")
    pauses = [later - earlier for earlier, later in itertools.pairwise(acknowledged.values())]
    return Move(seconds, len(acknowledged), max(pauses))


def forced_failover(is_frozen: bool) -> float:
    """The seconds from the survivor's `ready` until all machines run a hotfix that is published at that moment.

    A frozen east stands for a lost link: its connections stay open, and nothing answers.
    """
    with scratch() as work, TwoSites(Path(work), ROUND_TRIP, election=None) as sites:
        for _ in range(2):
            sites.add(sites.east)
        west = sites.add(sites.west, "--learner")
        sites.add_machines(MACHINES)
        sites.publish("first")
        sites.await_page("first")
        sites.await_agreement()
        for member in sites.east:
            if is_frozen:
                freeze(member.pid)
            else:
                member.kill()
        west.force()
        ready = time.monotonic()
        sites.publish("hotfix", "--no-wait")
        sites.await_page("hotfix")
        return time.monotonic() - ready
