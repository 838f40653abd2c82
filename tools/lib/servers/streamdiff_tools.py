"""What the scripts under tools/ share: the binary, a server of one's own, and the two data sets.

Everything listens on loopback, on ports that the kernel picks; everything started here is ended here, by pid.
"""

import gzip
import json
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import traceback
import zipfile
from typing import Any

from status_connection import StatusConnection
from verdicts import REPEATABLE_STATUS, DataVerdict, Failure, TimedOut, failed_command, is_repeatable

ROOT = pathlib.Path(__file__).resolve().parents[3]
BINARY = pathlib.Path(os.environ.get("STREAMDIFF_BIN", ROOT / ".build/release/streamdiff"))
OLD, NEW = "1.43.100", "1.44.5"

# Clients keep their scan caches here, not in the user's cache directory.
if "STREAMDIFF_CACHE_DIR" not in os.environ:
    _scans = tempfile.TemporaryDirectory(prefix="streamdiff-scans-", ignore_cleanup_errors=True)
    os.environ["STREAMDIFF_CACHE_DIR"] = _scans.name

# The same holds for the heads of repositories that clients remember. A user may have set this variable, so it is replaced.
_state = tempfile.TemporaryDirectory(prefix="streamdiff-state-", ignore_cleanup_errors=True)
os.environ["XDG_STATE_HOME"] = _state.name


def require(condition, message):
    if not condition:
        raise Failure(message)


def require_data(condition: object, message: str) -> None:
    if not condition:
        raise DataVerdict(message)


class Server:
    """One `streamdiff serve` on a port of its own."""

    def __init__(self, data_dir, *arguments, binary=BINARY, prefix=(), environment=None):
        self.data_dir = pathlib.Path(data_dir)
        self.arguments = arguments
        self.binary = binary
        self.prefix = list(prefix)
        self.environment = {**os.environ, **{name: str(value) for name, value in (environment or {}).items()}}
        self.process = None
        self.address = None
        self.port = 0

    def start(self, timeout=60):
        self.port = self.port or free_port()
        self.log = open(self.data_dir.parent / (self.data_dir.name + ".log"), "ab")
        self.process = subprocess.Popen(
            self.prefix
            + [str(self.binary), "serve", "--data-dir", str(self.data_dir)]
            + ["--listen", f"127.0.0.1:{self.port}", *self.arguments],
            stdout=subprocess.PIPE,
            stderr=self.log,
            text=True,
            env=self.environment,
        )
        timer = threading.Timer(timeout, self.process.kill)
        timer.start()
        line = self.process.stdout.readline()
        timer.cancel()
        if not line.startswith("ready listen="):
            self.process.wait()
            raise Failure(f"the server did not get ready: {line!r}, exit {self.process.returncode}: {self.messages()}")
        self.address = line.split("listen=", 1)[1].split()[0]
        self.port = int(self.address.rsplit(":", 1)[1])
        return self

    def log_text(self):
        """All that it has written to standard error since the first start."""
        path = self.data_dir.parent / (self.data_dir.name + ".log")
        return path.read_text(errors="replace") if path.exists() else ""

    def messages(self):
        return self.log_text()[-2000:]

    @property
    def pid(self):
        """The server's own process id, also where a prefix (strace) was started in front of it."""
        if not self.prefix:
            return self.process.pid
        children = pathlib.Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()
        return int(children[0])

    def kill(self):
        """kill -9, and wait until it is gone."""
        if self.process and self.process.poll() is None:
            os.kill(self.pid, signal.SIGKILL)
            self.process.wait()
        self._close()

    def stop(self, timeout=60):
        """SIGTERM; the server drains and leaves with 0."""
        code = None
        if self.process and self.process.poll() is None:
            os.kill(self.pid, signal.SIGTERM)
            try:
                code = self.process.wait(timeout)
            except subprocess.TimeoutExpired:
                self.kill()
                raise Failure(f"the server did not stop within {timeout} s of SIGTERM")
        self._close()
        return code

    def _close(self):
        if self.process and self.process.stdout:
            self.process.stdout.close()
        if not self.log.closed:
            self.log.close()

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        if self.process and self.process.poll() is None:
            self.kill()


def run(*arguments, server=None, codes=(0,), stdin=None, text=True, timeout=600, binary=BINARY):
    """One client command. Raises unless its exit code is among `codes` (None: any).

    `server` has an `address`, and may have `client_flags`: what commands need beside it.
    """
    command = [str(binary), *map(str, arguments)]
    if server is not None:
        command += ["--server", server.address, *getattr(server, "client_flags", ())]
    done = subprocess.run(command, input=stdin, capture_output=True, text=text, timeout=timeout)
    if codes is not None and done.returncode not in codes:
        process = getattr(server, "process", None)
        ended = f"\nthe server has ended: {server.messages()}" if process and process.poll() is not None else ""
        message = f"{' '.join(command)}: exit {done.returncode}\n{done.stdout}\n{done.stderr}{ended}"
        raise failed_command(command[1], done.returncode, message)
    return done


def run_json(*arguments, server=None, codes=(0,)):
    return json.loads(run(*arguments, "--json", server=server, codes=codes).stdout)


def status(server):
    return run_json("status", server=server)


def observe_directly(server: Any) -> dict[str, Any] | None:
    """`StatusConnection.observe` for a server on loopback that needs no credentials; None where only `status` can tell."""
    has_credentials = any(name.startswith(("STREAMDIFF_TLS", "STREAMDIFF_TOKEN")) for name in os.environ)
    if not isinstance(server, Server) or has_credentials or getattr(server, "client_flags", ()):
        return None
    if server.address != f"127.0.0.1:{server.port}":
        return None
    with StatusConnection(server.port, timeout=2) as connection:
        return connection.observe()


def observe(server: Any) -> dict[str, Any]:
    """The fields of `status` that `StatusConnection.observe` has. It usually starts no process."""
    return observe_directly(server) or status(server)


def keyspace(server, name="default", read=observe):
    """For the fields that `observe` lacks, give `read=status`."""
    for each in read(server)["keyspaces"]:
        if each["name"] == name:
            return each
    return {"name": name, "root": None, "entries": 0, "bytes": 0}


def scratch(prefix="streamdiff-", directory=None):
    """A temporary directory, in `directory` if that is given, that goes away with the `with` block."""
    return tempfile.TemporaryDirectory(prefix=prefix, dir=directory)


def cache_directory():
    base = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    path = pathlib.Path(base) / "streamdiff"
    path.mkdir(parents=True, exist_ok=True)
    return path


def _unpack(wheel, destination):
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(destination)
    for path in list(destination.rglob("*.gz")):
        with gzip.open(path) as packed:
            path.with_suffix("").write_bytes(packed.read())
        path.unlink()


def trees(old=OLD, new=NEW, project="botocore"):
    """The old and the new source tree: two wheels of a project, or a tree of this machine and a changed copy.

    Returns (old, new, name). Kept in the cache directory, made whole before they get their names.
    """
    cache = cache_directory()
    found = []
    for version in (old, new):
        destination = cache / f"{project}-{version}"
        if not destination.is_dir():
            with scratch() as work:
                work = pathlib.Path(work)
                fetched = subprocess.run(
                    [
                        sys.executable,
                        "-m",
                        "pip",
                        "download",
                        "--no-deps",
                        "-q",
                        "--timeout",
                        "20",
                        "--retries",
                        "1",
                        "-d",
                        work,
                        f"{project}=={version}",
                    ],
                    capture_output=True,
                )
                wheels = list(work.glob("*.whl"))
                if fetched.returncode or not wheels:
                    return _fallback(cache)
                unpacked = cache / f".{project}-{version}-{os.getpid()}"
                _unpack(wheels[0], unpacked)
                unpacked.rename(destination)
        found.append(destination)
    return found[0], found[1], project


def _fallback(cache):
    """/usr/share/doc as it is, and a copy of it with files changed, added and deleted."""
    old = pathlib.Path("/usr/share/doc")
    new = cache / "doc-changed"
    if not new.is_dir():
        unpacked = cache / f".doc-{os.getpid()}"
        shutil.copytree(old, unpacked, symlinks=True)
        files = sorted(p for p in unpacked.rglob("*") if p.is_file() and not p.is_symlink())
        for number, path in enumerate(files):
            if number % 10 == 0:
                path.write_bytes(path.read_bytes() + b"one more line\n")
            elif number % 50 == 1:
                path.unlink()
            elif number % 40 == 2:
                (path.parent / (path.name + ".added")).write_bytes(path.read_bytes()[::-1])
        unpacked.rename(new)
    return old, new, "doc"


def ndjson(path, count, seed=1):
    """`count` entries of about 100 bytes in random key order."""
    import random

    random = random.Random(seed)
    keys = list(range(count))
    random.shuffle(keys)
    with open(path, "w") as out:
        for key in keys:
            value = f"{random.getrandbits(200):050x} item {key} of the set"
            out.write(f'{{"key":"user/{key:09d}","value":"{value}"}}\n')


def rss_anon(pid):
    """Anonymous memory of a process, in bytes."""
    for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("RssAnon:"):
            return int(line.split()[1]) << 10
    raise Failure(f"process {pid} has no RssAnon: is it gone?")


def processor_seconds(pid):
    """Processor time that a process and its children that have ended have used, in seconds."""
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def freeze(pid: int) -> None:
    """Sends SIGSTOP, and returns when every thread has stopped. SIGCONT lets the process continue.

    The signal wakes one thread, which then stops the others. On a busy machine they can run for a long time until then.
    """

    def is_running(thread: pathlib.Path) -> bool:
        try:
            return (thread / "stat").read_text().rsplit(")", 1)[1].split()[0] not in "TtZX"
        except (FileNotFoundError, ProcessLookupError):
            return False

    os.kill(pid, signal.SIGSTOP)
    threads = pathlib.Path(f"/proc/{pid}/task")
    wait_until(lambda: not any(map(is_running, threads.iterdir())), 60, f"process {pid} to stop", pause=0.002)


_reserved_ports = []


def free_port():
    """A loopback port that stays reserved until this process exits.

    A bound socket that never listens keeps the kernel from giving the port to another test, even while the server is
    down. Servers can bind it because they set SO_REUSEADDR; until then connections are refused.
    """
    holder = socket.socket()
    holder.bind(("127.0.0.1", 0))
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    _reserved_ports.append(holder)
    return holder.getsockname()[1]


def wait_until(condition, seconds, what, pause=None):
    """Polls for an event that another process brings about, and returns the condition's first true value.

    The default pause is 50 ms. Only a condition that starts no process may take a shorter one: the polls would compete
    with the event. If it does start one, a test's default grows to 0.3 s during a long wait. Benchmarks keep 50 ms.
    """
    start, children = time.monotonic(), os.times().children_user
    end = start + seconds
    while not (value := condition()):
        if time.monotonic() > end:
            raise TimedOut(f"waited {seconds} s for {what}")
        backs_off = "PYTEST_CURRENT_TEST" in os.environ and os.times().children_user > children
        default = min(0.05 + (time.monotonic() - start) / 5, 0.3) if backs_off else 0.05
        time.sleep(default if pause is None else pause)
    return value


def main(law):
    """Runs one script's law and reports as tools/test counts."""
    name = pathlib.Path(sys.argv[0]).stem
    try:
        result = law()
    except Failure as failure:
        print(f"FAILED {name}: {failure}", file=sys.stderr)
        sys.exit(REPEATABLE_STATUS if is_repeatable(failure) else 1)
    except Exception as error:
        traceback.print_exc()
        sys.exit(REPEATABLE_STATUS if is_repeatable(error) else 1)
    print(f"ok {name}" + (f": {result}" if result else ""))
