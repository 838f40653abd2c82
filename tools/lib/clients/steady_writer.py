"""Puts that follow one another beside something else: what that costs those who write."""

import threading
import time

from group_client import GroupClient


class SteadyWriter(threading.Thread):
    """Puts to the leader until it is told to end. Keeps the milliseconds of each."""

    def __init__(self, group, modules):
        """`modules`: what `streamdiff_grpc.stubs` returned."""
        super().__init__()
        self.client = GroupClient([group.leader()], modules)
        self.taken, self.ends = [], False

    def run(self):
        number = 0
        while not self.ends:
            started = time.perf_counter()
            self.client.put(b"%d" % (number % 1000), b"v" * 100, timeout=60)
            self.taken.append((time.perf_counter() - started) * 1000)
            number += 1

    def beside(self, work):
        """The milliseconds of the puts while `work` runs, and its seconds."""
        self.start()
        started = time.monotonic()
        work()
        seconds = time.monotonic() - started
        self.ends = True
        self.join()
        return self.taken, seconds


def percentile(values, share):
    return sorted(values)[int(len(values) * share)]
