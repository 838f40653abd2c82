"""Two users push and pull one keyspace in a seeded order, with kills, unreadable files and busy databases.

Every database stays sound, and no pull takes a file or a commit from the user who has written it.
"""

import contextlib
import os
import random

import pytest

from background_command import BackgroundCommand
from broken_disk_shim import SOURCE, shim
from local_files import write_tree
from proxy_faults import Hold
from shared_server import own_keyspace
from sqlite_ledgers import Application, create, label_of, leave_log
from streamdiff_tools import wait_until
from tcp_proxy import Proxy

server = own_keyspace

DATABASES = {"logged.db": "wal", "data/journaled.db": "delete"}
NAMES = [f"{folder}{number}" for folder in ("", "notes/", "notes/old/") for number in range(3)]
UNPRIVILEGED = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] if os.geteuid() == 0 else []


class User:
    def __init__(self, name, work, server, chance, stack):
        self.name, self.work, self.server, self.chance, self.stack = name, work, server, chance, stack
        self.home = work / name
        self.home.mkdir()
        # What the user has written and no pull has replaced: the content of a file, or the label of a database.
        self.written = {}
        # The part of it that no push may have sent.
        self.unsent = set()
        self.applications = {}
        self.edits = 0

    def label(self, path):
        self.edits += 1
        self.written[path] = f"{self.name}-{self.edits}"
        self.unsent.add(path)
        return self.written[path]

    def write(self):
        path = self.chance.choice(NAMES)
        (self.home / path).unlink(missing_ok=True)
        write_tree(self.home, {path: self.label(path).encode().ljust(self.chance.randrange(20, 60_000))})

    def delete(self):
        path = self.chance.choice(NAMES)
        (self.home / path).unlink(missing_ok=True)
        self.written.pop(path, None)

    def hide(self):
        for path in self.chance.sample(NAMES, 2):
            if (self.home / path).exists():
                (self.home / path).chmod(self.chance.choice([0o200, 0o644]))

    def commit(self):
        path = self.chance.choice(list(DATABASES))
        if not (self.home / path).exists():
            create(self.home / path, self.label(path), DATABASES[path])
        if path not in self.applications:
            self.applications[path] = self.stack.enter_context(Application(self.home / path))
        self.applications[path].commit(self.label(path))

    def quit(self):
        for path, application in self.applications.items():
            application.close()
            if self.chance.random() < 0.6:
                leave_log(self.home / path, self.label(path) if DATABASES[path] == "wal" else "uncommitted")
        self.applications = {}

    def transfer(self, *arguments, server=None, prefix=()):
        prefix = [*UNPRIVILEGED, *prefix]
        return BackgroundCommand(self.work, *arguments, "--delete-anyway", server=server or self.server, prefix=prefix)

    def push(self):
        self.unsent = set()
        with self.transfer("push", self.home) as push:
            assert push.process.wait(120) in (0, 1, 2), push.stderr.read_text()

    def killed_push(self):
        self.unsent = set()
        hold = Hold(self.chance.randrange(2000, 20_000))
        with Proxy(self.server.address, hold) as proxy, self.transfer("push", self.home, server=proxy) as push:
            wait_until(lambda: hold.is_holding or push.process.poll() is not None, 120, "the push")

    def pull(self):
        with self.transfer("pull", self.home, "--wait=0s") as pull:
            assert pull.process.wait(120) in (0, 2, 5), pull.stderr.read_text()

    def killed_pull(self):
        step = self.work / "steps/step"
        step.parent.mkdir(exist_ok=True)
        step.unlink(missing_ok=True)
        preload = [
            "env",
            f"LD_PRELOAD={shim(self.work, SOURCE.with_name('stepped_disk.c'))}",
            f"STEP_DIR={step.parent}",
        ]
        with self.transfer("pull", self.home, "--wait=0s", prefix=preload) as pull:
            for _ in range(self.chance.randrange(1, 12)):
                step.unlink(missing_ok=True)
                wait_until(lambda: step.is_symlink() or pull.process.poll() is not None, 120, "a step", 0.002)

    def read(self, path):
        file = self.home / path
        if path in DATABASES:
            return label_of(file)
        if os.access(file, os.R_OK):
            return file.read_text().strip()
        file.chmod(0o644)
        return self.read(path)

    def check(self, action):
        for path in DATABASES:
            if (self.home / path).exists():
                label_of(self.home / path)
        for path, label in list(self.written.items()):
            is_between_two_journals = action == "killed_pull" and DATABASES.get(path) == "delete"
            assert (self.home / path).exists() or is_between_two_journals and path not in self.unsent, f"{path} is gone"
            if not (self.home / path).exists() or self.read(path) != label:
                assert path not in self.unsent, f"{path} has lost {label}"
                del self.written[path]


ACTIONS = {
    "write": 5,
    "delete": 1,
    "hide": 1,
    "commit": 3,
    "quit": 4,
    "push": 5,
    "pull": 7,
    "killed_pull": 3,
    "killed_push": 1,
}


@pytest.mark.main_rows("0", "1", "2")
@pytest.mark.parametrize("seed", range(20))
def test_databases_stay_sound_and_users_keep_their_work(server, tmp_path, seed):
    chance = random.Random(seed)
    with contextlib.ExitStack() as stack:
        users = [User(name, tmp_path, server, chance, stack) for name in ("first", "second")]
        for path, mode in DATABASES.items():
            create(users[0].home / path, users[0].label(path), mode)
        users[0].push()
        for user in users:
            user.pull()
        for action in chance.choices(list(ACTIONS), list(ACTIONS.values()), k=70):
            user = chance.choice(users)
            print(user.name, action)
            getattr(user, action)()
            if action.endswith("pull"):
                user.check(action)
        for user in users:
            user.quit()
        users[0].push()
        reader = User("reader", tmp_path, server, chance, stack)
        reader.pull()
        for path in DATABASES:
            if (users[0].home / path).exists():
                assert reader.read(path) == users[0].read(path)
