"""A group with a member that was down for so long that the logs no longer have what it lacks."""

import base64
import contextlib
import json
import random
import time
from collections.abc import Iterator
from pathlib import Path

from replica_group import Group
from streamdiff_tools import require, require_data, run, wait_until

VALUE_BYTES = 750  # 1 000 as base64
ENTRY_BYTES = 1012  # with its key
ENTRIES_IN_LEAF = 33


def allowed_bytes(changed, entries):
    """What a member may take, both ways, that lacks so many changed entries: them, and what finds them; never much more than everything."""
    leaves = entries / ENTRIES_IN_LEAF
    differing = leaves * (1 - (1 - 1 / leaves) ** changed)
    return min(1.1 * changed * ENTRY_BYTES + 410 * differing + (64 << 10), 1.05 * entries * ENTRY_BYTES)


class Churn:
    """Data that come and go: the log becomes long, its beginning is dropped, and the state is what it was."""

    def __init__(self, work, source, mebibytes=150):
        self.full, self.empty = work / "full", work / "empty"
        for folder in (self.full, self.empty):
            folder.mkdir()
        for number in range(mebibytes):
            (self.full / f"{number}").write_bytes(source.randbytes(1 << 20))

    def __call__(self, group):
        run("push", self.full, "--keyspace", "churn", server=group)
        run("push", self.empty, "--keyspace", "churn", "--delete-anyway", server=group)


class SmallChurn(Churn):
    """The same for members that `use_small_disks`."""

    def __init__(self, work: Path, source: random.Random) -> None:
        super().__init__(work, source, mebibytes=16)

    def __call__(self, group: Group) -> None:
        with trimming_logs(group):
            super().__call__(group)


@contextlib.contextmanager
def trimming_logs(group: Group) -> Iterator[None]:
    """After the block, waits until the running members have dropped the log segments that they had before it."""
    running = [replica for replica in group.replicas if replica.process.poll() is None]
    segments = [path for replica in running for path in replica.data_dir.glob("wal/log-*")]
    yield
    wait_until(lambda: not any(path.exists() for path in segments), 120, "the logs to be trimmed")


class LaggingMember:
    """Entries of 1 KB in the default keyspace of a group whose logs are kept for nobody (`--log-keep 1MiB`)."""

    def __init__(self, group, work, entries, seed=1, replica=None, churn=Churn):
        self.group, self.source, self.path = group, random.Random(seed), work / "values.ndjson"
        self.churn = churn(work, self.source)
        self.values = {f"user/{number:07d}": self.value() for number in range(entries)}
        self.push()
        group.agreed(600)
        self.replica = replica or group.followers()[0]

    def value(self):
        return base64.b64encode(self.source.randbytes(VALUE_BYTES)).decode()

    def push(self):
        with open(self.path, "w") as out:
            for key, value in sorted(self.values.items()):
                out.write(json.dumps({"key": key, "value": value}) + "\n")
        run("push", self.path, server=self.group)

    def falls_behind(self, percent):
        """Stops the member while the data change and the logs are cut. - Returns: how many entries have changed."""
        self.replica.kill()
        changed = self.source.sample(sorted(self.values), int(len(self.values) * percent / 100))
        for key in changed:
            self.values[key] = self.value()
        self.push()
        self.churn(self.group)
        return len(changed)

    def counter(self, name):
        status = self.group.status(self.replica)
        return status["counters"][name] if status else 0

    def copies(self):
        """How many copies its log tells of. Asking the replica for that takes a process each time, and processor time from what is
        measured."""
        return self.replica.log_text().count("a whole copy of the group's state")

    def returns(self, seconds=120):
        """Starts it, and waits until it serves again."""
        before = self.copies()
        self.replica.start()
        wait_until(lambda: self.copies() > before, seconds, "a copy of the state", pause=0.02)
        wait_until(lambda: self.counter("copies_taken") == 1, seconds, "a replica that serves its copy")

    def catches_up(self, seconds=120):
        """The same. - Returns: socket bytes both ways, and the seconds that it took."""
        started = time.monotonic()
        self.returns(seconds)
        taken = time.monotonic() - started
        self.group.agreed(seconds)
        return self.counter("copy_bytes"), taken

    def verify(self):
        done = run("verify", self.path, server=self.group, codes=None)
        require_data(done.returncode != 3, f"verify: {done.stdout}{done.stderr}")
        require(done.returncode == 0, f"verify: {done.stderr}")
