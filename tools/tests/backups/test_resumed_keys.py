"""A stopped pull of keys continues where it was, and the file changes in one step."""

import json
import random
import signal

import pytest

from background_command import BackgroundCommand
from idle_processes import wait_until_idle
from proxy_faults import Hold
from streamdiff_tools import run, run_json
from tcp_proxy import Proxy


def lines(keys, seed=1):
    numbers = random.Random(seed)
    return "".join(json.dumps({"key": f"{key:05}", "value": numbers.randbytes(1000).hex()}) + "\n" for key in keys)


def entries(text):
    return {each["key"]: each["value"] for each in map(json.loads, text.splitlines())}


def stop_halfway(work, server, dest, *flags, stop=signal.SIGKILL):
    """Returns the journal, which has most of the first 8 of 12 MB."""
    hold = Hold(8_000_000, replies=True)
    words = ("pull", dest, "--codec=none", *flags)
    with Proxy(server.address, hold) as proxy, BackgroundCommand(work, *words, server=proxy) as pull:
        hold.wait()
        pull.wait_until(lambda: sum(each.stat().st_size for each in dest.parent.glob(".*")) > 6e6, "the journal")
        # A kill during the last write would tear a whole chunk off the journal.
        wait_until_idle(pull.process.pid)
        pull.process.send_signal(stop)
        pull.process.wait(60)
    (journal,) = dest.parent.glob(".*")
    return journal


@pytest.fixture
def dest(tmp_path, server):
    run("push", "-", stdin=lines(range(6000)), server=server)
    (tmp_path / "out").mkdir()
    return tmp_path / "out/keys.ndjson"


@pytest.mark.parametrize("stop", [signal.SIGKILL, signal.SIGINT])
def test_the_pull_of_a_snapshot_continues(server, tmp_path, dest, stop):
    run("snapshot", "create", server=server)
    journal = stop_halfway(tmp_path, server, dest, "--at=@latest", stop=stop)
    assert not dest.exists() and journal.stat().st_mode & 0o777 == 0o600
    with journal.open("ab") as file:
        file.write(b"\x10\0\0\0 a torn record")
    result = run_json("pull", dest, "--at=@latest", "--codec=none", server=server)
    assert result["bytes_received"] < 6_500_000 and result["entries_changed"] == 6000
    assert entries(dest.read_text()) == entries(lines(range(6000))) and list(dest.parent.iterdir()) == [dest]


@pytest.mark.parametrize("flags", [[], ["--no-delete"], ["--exclude=00001"]])
def test_entries_that_the_source_no_longer_has_do_not_arrive(server, tmp_path, dest, flags):
    own = lines([5999, 7000], seed=2) + lines(range(8000, 8010), seed=3)
    run("push", "-", "--keyspace=other", stdin=lines(range(8000, 8010), seed=3) + lines([5999]), server=server)
    dest.write_text(own)
    stop_halfway(tmp_path, server, dest, "--delete-anyway")
    assert dest.read_text() == own
    result = run_json("pull", dest, "--keyspace=other", *flags, server=server)
    kept = entries(own) if "--no-delete" in flags else entries(lines(range(8000, 8010), seed=3))
    assert entries(dest.read_text()) == kept | entries(lines([5999]))
    assert result["entries_changed"] == (1 if "--no-delete" in flags else 2) and list(dest.parent.iterdir()) == [dest]
