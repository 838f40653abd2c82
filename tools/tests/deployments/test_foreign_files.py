"""No sequence of releases, rollbacks, pulls, kills and full disks loses a file that StreamDiff has not written.

A file that the application has written to the live tree stays at its path, and one that it has deleted stays away.
"""

import collections
import contextlib
import os
import random
import shutil
import signal
import sqlite3
import subprocess

import pytest

from deployed_machine import Machine, release
from file_trees import read_tree
from local_files import write_tree
from shared_server import own_keyspace
from streamdiff_tools import BINARY

server = own_keyspace

STEPS = 50
LIFTS = {".streamdiffholds": b"leave /*\nleave *.db\n"}
FLAGS = ["--exclude=*.env", "--shared=data", "--disposable=/cache/"]


def is_usable(folder):
    """An old tree's link may lead to a tree that is gone."""
    return folder.is_dir() or not os.path.lexists(folder)


class History:
    """A deployment and a plain copy on one small disk, and the files that an application has written to them."""

    def __init__(self, machine, disk, seed):
        self.machine = machine
        self.disk = disk
        self.chance = random.Random(seed)
        self.deployed = disk / "deployed"
        self.copy = disk / "copy"
        self.current = self.deployed / "current"
        self.versions = {}
        self.in_deployment = {}
        self.in_copy = {}
        self.in_live_tree = {}
        self.deleted = []
        self.seen = collections.Counter()

    def publish(self, lifts):
        number = len(self.versions) + 1
        files = release(number, 150_000) | {f"only-{number}/page": b"page"} | (LIFTS if lifts else {})
        # This name is a directory in some versions, and a file in others.
        files[self.chance.choice(["media", "media/logo", "media/logo"])] = b"media"
        self.versions[self.machine.publish(files)["version"]] = files

    def roll_back(self):
        self.machine.move(self.chance.choice(list(self.versions)[-4:]))

    def content(self, name):
        if not name.endswith(".db"):
            return self.chance.randbytes(self.chance.choice([20, 5000, 40_000]))
        path = self.machine.work / "new.db"
        path.unlink(missing_ok=True)
        with contextlib.closing(sqlite3.connect(path)) as database:
            database.execute("create table t as select ?", [self.chance.randbytes(20)])
        return path.read_bytes()

    def new_file(self, tree, folders):
        folder = self.chance.choice([each for each in folders if is_usable(tree / each.split("/")[0])])
        name = f"{folder}/own-{self.chance.randrange(10**9)}{self.chance.choice(['', '.jpg', '.env', '.db'])}"
        content = self.content(name)
        write_tree(tree, {name: content})
        return name, content

    def write(self):
        """A process of the former version may still write to its tree."""
        tree = self.chance.choice([self.current, self.current, *sorted(self.deployed.glob("trees/0*"))])
        name, content = self.new_file(tree, [".", "lib", "media", "uploads/2026", "plugin", "data"])
        self.in_deployment[name] = content
        # A version may claim `media`, or leave a database.
        if tree == self.current and not name.startswith("media") and not name.endswith(".db"):
            self.in_live_tree[name] = content
        name, content = self.new_file(self.copy, [".", "lib", "media", "uploads/2026"])
        self.in_copy[name] = content

    def delete(self):
        if self.in_live_tree:
            name = self.chance.choice(list(self.in_live_tree))
            (self.current / name).unlink()
            del self.in_live_tree[name], self.in_deployment[name]
            self.deleted.append(name)

    def edit(self):
        """Edits a shipped file, which several trees may share."""
        number = self.chance.randrange(4)
        path = self.current / f"lib/{number}"
        if path.read_bytes() == b"%d." % number:
            content = self.in_deployment[f"edit-{len(self.in_deployment)}"] = self.chance.randbytes(30)
            path.write_bytes(content)

    def commands(self):
        keep = f"--keep={self.chance.randint(1, 3)}"
        deploy = ["deploy", self.machine.keyspace, self.deployed, "--once", keep, *FLAGS]
        return [self.chance.choice([deploy, [*deploy, "--or-newest"]]), ["pull", self.copy]]

    def run(self, command, prefix=()):
        words = [*prefix, BINARY, *command, "--server", self.machine.server.address]
        done = subprocess.run([str(word) for word in words], capture_output=True, text=True, timeout=120)
        assert done.returncode in (0, 1, 2, 5, -signal.SIGKILL), done.stderr
        self.seen["killed"] += done.returncode == -signal.SIGKILL
        self.seen["full"] += "is full" in done.stderr or "No space" in done.stderr
        self.seen["held"] += "SQLite database" in done.stderr
        return done

    def pull(self):
        for command in self.commands():
            self.run(command)

    def pull_and_kill(self):
        for command in self.commands():
            call = self.chance.choice(["renameat", "renameat2", "symlinkat", "unlinkat", "linkat", "mkdirat", "fsync"])
            injection = f"-einject={call}:signal=KILL:when={self.chance.randint(1, 8)}"
            self.run(command, ["strace", "-f", "-o/dev/null", f"-etrace={call}", injection])

    def pull_on_full_disk(self):
        ballast = self.disk / "ballast"
        ballast.write_bytes(bytes(max(0, shutil.disk_usage(self.disk).free - self.chance.choice([0, 9000, 100_000]))))
        self.pull()
        ballast.unlink()

    def check(self, step):
        found = set(read_tree(self.deployed).values())
        lost = [name for name, content in self.in_deployment.items() if content not in found]
        copy = read_tree(self.copy)
        lost += [name for name, content in self.in_copy.items() if copy.get(name.removeprefix("./")) != content]
        assert not lost, f"after step {step}"
        live = {
            name: (self.current / name).read_bytes() for name in self.in_live_tree if (self.current / name).exists()
        }
        assert live == self.in_live_tree, f"after step {step}"
        assert not [name for name in self.deleted if (self.current / name).exists()], f"after step {step}"


@pytest.mark.main_rows("1", "2")
@pytest.mark.parametrize("seed", range(1, 21))
def test_every_foreign_file_is_found_whole(tmp_path, server, small_disk, seed):
    with Machine(tmp_path, server, follows=False) as machine:
        history = History(machine, small_disk(16), seed)
        chance = history.chance
        history.publish(lifts=False)
        history.pull()
        for step in range(STEPS):
            for _ in range(chance.randrange(3)):
                chance.choice([history.write, history.write, history.write, history.edit, history.delete])()
            change = chance.random()
            if change < 0.6:
                history.publish(lifts=change < 0.4)
            elif change < 0.8:
                history.roll_back()
            chance.choice([history.pull, history.pull, history.pull_and_kill, history.pull_on_full_disk])()
            history.check(step)

        history.publish(lifts=True)
        done = history.run(history.commands()[0])
        assert done.returncode == 0, done.stderr
        assert read_tree(history.current).items() >= history.versions[max(history.versions)].items()
        history.check("the last")

        # The random steps of some seeds cause no hold.
        history.in_deployment["last.db"] = history.content("last.db")
        write_tree(history.current, {"last.db": history.in_deployment["last.db"]})
        history.publish(lifts=False)
        assert "SQLite database" in history.run(history.commands()[0]).stderr
        history.check("the hold")
        assert all(history.seen[event] for event in ("killed", "full", "held")), history.seen
