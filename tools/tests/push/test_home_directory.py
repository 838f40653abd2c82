"""A nightly push of a home directory, beside a model of a running browser."""

import itertools
import os
import random
import sqlite3
import stat
import subprocess
import threading
from contextlib import ExitStack, closing, contextmanager

from file_trees import read_tree
from local_files import write_tree
from streamdiff_tools import BINARY, run
from test_database_units import count_rows, create
from unfinished_pushes import is_marked

PROFILE = ".config/browser/"
MODES = ("wal", "delete", "truncate")
FILES = {".ssh/id_ed25519": b"key", ".local/state/streamdiff/note": b"1"} | {
    f"documents/{number}": b"%d" % number for number in range(100)
}


def connect(stack, database, mode):
    connection = sqlite3.connect(create(database, 20), isolation_level=None, check_same_thread=False)
    connection.executescript(f"pragma journal_mode={mode}; pragma synchronous=off; pragma wal_autocheckpoint=20")
    return stack.enter_context(closing(connection))


@contextmanager
def browser(home):
    """Has databases at rest and in use, LevelDB logs, sockets, a lock, and a cache whose files come and go."""
    profile, cache = home / PROFILE, home / ".cache/browser"
    profile.mkdir(parents=True)
    cache.mkdir(parents=True)
    (profile / "SingletonLock").symlink_to("host-1234")
    with ExitStack() as stack:
        for number in range(10):
            os.mknod(profile / f"socket-{number}", 0o600 | stat.S_IFSOCK)
        for mode in MODES:
            connect(stack, profile / f"resting-{mode}", mode).execute("delete from notes where id > 10")
        busy = [connect(stack, profile / f"busy-{mode}", mode) for mode in MODES]
        logs = [stack.enter_context(open(profile / f"{number:06}.log", "ab", buffering=0)) for number in range(20)]
        stop = threading.Event()

        def browse():
            choice = random.Random(1)
            for step in itertools.count():
                choice.choice(busy).execute("update notes set text = ?", [choice.randbytes(1000)])
                choice.choice(logs).write(b"record")
                (cache / str(step)).write_bytes(choice.randbytes(2000))
                (cache / str(step - 20)).unlink(missing_ok=True)
                if stop.wait(0.02):
                    return

        thread = threading.Thread(target=browse)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()


def test_a_nightly_push_beside_a_browser(server, tmp_path):
    home = write_tree(tmp_path / "home", FILES)
    create(home / "documents/crashed.db", 30, "-wal")
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("XDG_", "STREAMDIFF_"))}
    with browser(home):
        # The first night also sends the browser's cache.
        for night, flags in enumerate([[], ["--exclude", "/.cache/"], ["--exclude", "/.cache/"]]):
            (home / f"documents/{night}").unlink()
            command = [BINARY, "push", home, *flags, "--server", server.address]
            done = subprocess.run(command, env=variables | {"HOME": str(home)}, capture_output=True, text=True)
            assert done.returncode in (0, 2) and len(done.stderr.splitlines()) <= 8, done.stderr
            assert not is_marked(server)
            copy = tmp_path / f"copy-{night}"
            run("pull", copy, server=server)
            files = read_tree(copy)
            assert {name for name in FILES if files.get(name) != FILES[name]} == {
                f"documents/{number}" for number in range(night + 1)
            }
            assert not any(name.endswith("-shm") for name in files)
            assert count_rows(copy / "documents/crashed.db") == 29
            for mode in MODES:
                assert count_rows(copy / PROFILE / f"resting-{mode}") == 10
                assert f"{PROFILE}busy-{mode}" not in files or count_rows(copy / PROFILE / f"busy-{mode}") == 20
