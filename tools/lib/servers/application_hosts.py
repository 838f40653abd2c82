"""Real databases, and machines that run `deploy` as an ordinary user. They need root."""

import contextlib
import os
import pwd
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from background_command import BackgroundCommand
from object_stores import LoopbackServer
from streamdiff_tools import BINARY, Server


def as_user(user: str) -> list[str]:
    return ["setpriv", f"--reuid={user}", f"--regid={pwd.getpwnam(user).pw_gid}", "--clear-groups"]


def owned_by(user: str, directory: Path) -> Path:
    directory.mkdir(parents=True, exist_ok=True)
    account = pwd.getpwnam(user)
    os.chown(directory, account.pw_uid, account.pw_gid)
    return directory


class UserService(LoopbackServer):
    """A server with child processes. `{port}` in its command stands for its port."""

    def __init__(self, directory: Path, user: str, command: Sequence[str | Path], **environment: str) -> None:
        super().__init__(owned_by(user, directory))
        self.user, self.command, self.environment = user, command, environment

    def _command(self) -> Sequence[str | Path]:
        return ["setsid", *as_user(self.user), *(str(word).format(port=self.port) for word in self.command)]

    def _environment(self) -> dict[str, str]:
        return self.environment

    def __exit__(self, *_: object) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGTERM)
        self.process.wait()


def mariadb(directory: Path) -> UserService:
    """Has the database `test`, and accepts any user."""
    data = f"--datadir={owned_by('mysql', directory)}/data"
    subprocess.run([*as_user("mysql"), "mariadb-install-db", "--no-defaults", data], check=True, capture_output=True)
    flags = [f"--socket={directory}/socket", "--bind-address=127.0.0.1", "--port={port}", "--skip-grant-tables"]
    return UserService(directory, "mysql", ["/usr/sbin/mariadbd", "--no-defaults", data, *flags])


def postgresql(directory: Path) -> UserService:
    """Accepts the user `postgres` without a password."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
    data = owned_by("postgres", directory) / "data"
    initialize = [*as_user("postgres"), str(programs / "initdb"), "--auth=trust", "--no-sync", str(data)]
    subprocess.run(initialize, check=True, capture_output=True, cwd="/")
    flags = ["-D", str(data), "-k", str(directory), "-h", "127.0.0.1", "-p", "{port}"]
    return UserService(directory, "postgres", [programs / "postgres", *flags])


@contextlib.contextmanager
def machine(home: Path, user: str, server: Server, name: str, *flags: str, **variables: str) -> Iterator[Path]:
    """Follows the keyspace `name`. Yields DEST."""
    # The user may be unable to reach the build directory.
    program = Path(shutil.copy(BINARY, owned_by(user, home)))
    settings = [f"{variable}={value}" for variable, value in {"HOME": str(home), **variables}.items()]
    prefix = [*as_user(user), "env", "-i", "-C", str(home), "PATH=/usr/bin:/bin", *settings]
    words = ["deploy", name, home / "dest", f"--name={home.name}", *flags]
    with BackgroundCommand(home.parent, *words, server=server, prefix=prefix, binary=program):
        yield home / "dest"
