"""A host on which a release has run `init`, `invite`, `login` and `deploy --service`.

Its files return to their own paths on a private host, so the units run unchanged. Its programs believe that it is 2010.
Every certificate has therefore expired before it is recorded, and no later date can break the fixture.
"""

import contextlib
import json
import shlex
from pathlib import Path

import pytest

from deployed_machine import release
from file_trees import read_tree
from local_files import write_tree
from private_host import private_host
from recordings import TAR_FLAGS, certificate_date
from streamdiff_tools import wait_until
from verdicts import failed_command

ARCHIVE = "host.tar.xz"
YEAR = 2010
SIZE = 60_000
UNIT = "streamdiff-deploy@srv-site.service"
USERS = ["streamdiff", "streamdiff-srv-site"]
PATHS = ["etc/streamdiff", "etc/systemd/system", "var/lib/streamdiff", "srv/site", "run/home"]
# The stand-in for systemctl does not undo systemd's escapes, so the command has no variable.
INSTALL = "deploy site /srv/site --service --name=web --exec='test ! -e /srv/site/current/broken'"


def files(number):
    return release(1, SIZE) | {"number": b"%d" % number}


class Host:
    def __init__(self, private, work):
        self.private = private
        self.root = Path(f"/proc/{private.pid}/root")
        self.home = self.root / "run/home"
        self.current = self.root / "srv/site/current"
        date = certificate_date(work, YEAR)
        # The services' users cannot enter `work`.
        self.shell(shlex.join(["install", date["LD_PRELOAD"], "/run/date.so"]))
        self.date = f"LD_PRELOAD=/run/date.so FIXED_DATE={date['FIXED_DATE']}"

    def shell(self, line):
        done = self.private.run(line)
        assert done.returncode == 0, f"{line}: {done.stdout}"

    def run(self, line, code=0):
        """Returns what the program has written to both streams."""
        done = self.private.run(f"{self.date} streamdiff {line}")
        if done.returncode != code:
            raise failed_command(line.split()[0], done.returncode, f"{line}: exit {done.returncode}\n{done.stdout}")
        return done.stdout

    def run_json(self, line):
        self.run(f"{line} --json > /run/result")
        return json.loads((self.root / "run/result").read_text())

    def start(self, unit):
        self.shell(f"{self.date} systemctl start {unit}")

    def publish(self, content, flags=""):
        write_tree(self.root / "run/source", content)
        return self.run(f"publish /run/source site --token-file=pipeline.token {flags}")

    def await_version(self, number):
        self.run(f"rollout wait v{number} --count=1 --timeout=90s --keyspace=site --login")

    def await_log(self, text):
        log = self.root / "var/log" / UNIT
        wait_until(lambda: log.exists() and text in log.read_text(), 90, f"{text!r} in the unit's log")


def record(folder, work):
    """The machine runs version 2, and keeps version 1. Both services are killed before their files are copied."""
    with private_host("recorded", "") as private:
        host = Host(private, work)
        host.run("init 127.0.0.1 > /run/operator.token")
        host.run("login < /run/operator.token")
        host.run("invite site --publish --name=pipeline > pipeline.token")
        host.run("invite site --name=machine > /run/machine.token")
        host.run("invite site --name=stolen > stolen.token")
        host.run("invite --revoke=stolen")
        host.publish(files(1))
        host.run(f"{INSTALL} --json < /run/machine.token > installed.json")
        host.await_version(1)
        host.publish(files(2))
        for unit in (UNIT, "streamdiff.service"):
            host.shell(f"kill -KILL $(</run/{unit}.pid) && flock /run/{unit}.lock true")
        # Reports age by the real clock.
        flags = [*TAR_FLAGS, "--exclude=rollout-*", "--exclude=.cache"]
        host.shell(shlex.join(["tar", *flags, "-cJf", str(folder.resolve() / ARCHIVE), "-C", "/", *PATHS]))


@contextlib.contextmanager
def restored(archive, work):
    """Yields the host once the server's unit runs."""
    with contextlib.ExitStack() as stack:
        try:
            private = stack.enter_context(private_host("recorded", ""))
        except PermissionError as error:
            pytest.skip(str(error))
        host = Host(private, work)
        for user in USERS:
            host.shell(f"id {user} || useradd --system --user-group {user}")
        host.shell(shlex.join(["tar", "-xpf", str(archive), "-C", "/"]))
        host.start("streamdiff.service")
        yield host


def setup_and_tokens(host):
    assert "expired" in host.private.run("streamdiff status --login").stdout, "the fixture has a date yet to pass"
    states = {each["label"]: each["state"] for each in host.run_json("invite --list")["tokens"]}
    assert states == {"admin": "valid", "pipeline": "valid", "machine": "valid", "stolen": "revoked"}
    assert "revoked" in host.run("deploy site copy --once --token-file=stolen.token", code=5)
    assert "permission denied" in host.run("rollback site --token-file=/etc/streamdiff/deploy/srv-site.token", code=5)
    assert "permission denied" in host.run("compact --token-file=pipeline.token", code=5)
    host.run("compact --login")
    host.publish(files(3))

    host.run("invite site > new.token")
    host.run("deploy site copy --once --token-file=new.token")
    assert read_tree(host.home / "copy/current") == files(3)
    host.run("invite --revoke=pipeline")
    assert "revoked" in host.run("rollback site --token-file=pipeline.token", code=5)


def unit_and_dest(host):
    recorded_tree = host.current.readlink()
    host.start(UNIT)
    host.await_version(2)
    assert host.current.readlink() == recorded_tree, "the upgrade alone caused a switch"
    assert host.private.network.carried < SIZE, "the tree was downloaded again"
    assert "1 of 1 machine runs v1" in host.run("rollback site")
    assert read_tree(host.current) == files(1)
    assert "1 of 1 machine runs v3" in host.publish(files(3))
    assert read_tree(host.current) == files(3)

    # The installer finds its own unit, user and token again.
    installed = json.loads((host.home / "installed.json").read_text())
    token = host.root / installed["token_file"].lstrip("/")
    recorded_token = token.read_text()
    kept = host.run_json("deploy site /srv/site --service")["kept_flags"]
    assert kept[:4] == ["--exec", "test ! -e /srv/site/current/broken", "--name", "web"]
    again = host.run_json(INSTALL)
    assert again.keys() >= installed.keys()
    # The other fields say what an installation has changed.
    for field in ("unit", "unit_file", "user", "destination", "token_file"):
        assert again[field] == installed[field]
    assert token.read_text() == recorded_token


def sealed_tree(host):
    """The server forgets version 2 before the unit starts, so the machine can neither fetch nor seal it again."""
    # Only the seal tells this file from an edit.
    (host.current / "stray").touch()
    for number in (3, 4):
        host.publish(files(number) | {"broken": b""}, "--no-wait")
    host.run("version keep 1 --keyspace=site --login")
    assert [each["version"] for each in host.run_json("version log --keyspace=site --login")["versions"]] == [4, 3]
    host.start(UNIT)
    host.await_log("switched back to v2")
    assert read_tree(host.current) == files(2) | {"stray": b""}


PARTS = [setup_and_tokens, unit_and_dest, sealed_tree]
