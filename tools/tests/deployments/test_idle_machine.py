"""An idle machine writes nothing and leaves its token alone, but still notices changes."""

import ctypes
import json
import os

from background_command import BackgroundCommand
from deployed_machine import Machine
from idle_costs import change_times
from initialized_server import InitializedServer
from local_files import write_tree
from streamdiff_tools import wait_until

IN_ACCESS = 1


def watched_reads(path):
    """An inotify queue, whose `read` returns something if any process has read the file since the last call."""
    libc = ctypes.CDLL(None)
    queue = libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
    assert libc.inotify_add_watch(queue, bytes(path), IN_ACCESS) >= 0
    return open(queue, "rb", buffering=0)


def test_a_machine_reads_its_token_only_after_a_change(tmp_path):
    with InitializedServer(tmp_path) as host:
        host.operate("publish", write_tree(tmp_path / "site", {"page": b"1"}), "site")
        old, new = host.invite("site"), host.invite("site")
        # The layout of a secret in Kubernetes.
        secret = write_tree(tmp_path / "secret", {"1/token": old["token"].encode(), "2/token": new["token"].encode()})
        (secret / "..data").symlink_to("1")
        (secret / "token").symlink_to("..data/token")
        deploy = ("deploy", "site", tmp_path / "dest", "--json", "--interval=1s", "--token-file", secret / "token")
        with BackgroundCommand(tmp_path, *deploy) as machine, watched_reads(secret / "1/token") as reads:

            def reports():
                return json.loads(host.operate("status", "--json").stdout)["counters"]["rollout_reports_received"]

            def is_idle_for_three_reports():
                reads.read()
                before = change_times(tmp_path / "dest")
                enough = reports() + 3
                machine.wait_until(lambda: reports() >= enough, "three reports", pause=1)
                return not reads.read() and change_times(tmp_path / "dest") == before

            machine.wait_until(machine.lines, "the first round")
            machine.wait_until(reads.read, "a read of the token")
            machine.wait_until(is_idle_for_three_reports, "three reports without a read or a write")
            (secret / "..next").symlink_to("2")
            (secret / "..next").replace(secret / "..data")
            status = ("rollout", "status", "--all", "--keyspace=site")
            # Without an event, the machine would look only after a minute.
            wait_until(lambda: new["name"] in host.operate(*status).stdout, 40, "the new token", pause=1)


def test_a_reader_of_a_repository_warns_of_edits_and_writes_nothing(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    with Machine(tmp_path, None) as machine:
        machine.deploy(1)
        before = change_times(machine.dest), change_times(tmp_path / "state")
        assert all(before)
        (machine.current / "number").write_bytes(b"edited")
        machine.says("(edited: number;")
        # A later walk only compares fingerprints.
        (machine.current / "lib/2").write_bytes(b"x.")
        machine.says("(edited: lib/2, number;")
        assert (change_times(machine.dest), change_times(tmp_path / "state")) == before
        machine.current.unlink()
        machine.says("or its tree is gone")
