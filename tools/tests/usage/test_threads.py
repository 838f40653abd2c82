"""A command on a large host, and under low limits. ThreadBudgetTests has the decisions."""

import os
import subprocess

import pytest

from background_command import BackgroundCommand
from broken_disk_shim import shim
from local_files import write_tree
from streamdiff_tools import BINARY, ROOT, run


def test_a_client_has_few_threads_on_a_host_with_384_processors(server, tmp_path, monkeypatch):
    monkeypatch.setenv("LD_PRELOAD", str(shim(tmp_path, ROOT / "tools/tests/shims/many_processors.c")))
    run("publish", write_tree(tmp_path / "site", {"page": b"one"}), "site", server=server)
    with BackgroundCommand(tmp_path, "deploy", "site", tmp_path / "web", server=server) as machine:
        machine.wait_until((tmp_path / "web/current").exists, "the first tree")
        # A pool of eight shows that the program has seen the processors.
        assert 8 + 2 < len(os.listdir(f"/proc/{machine.process.pid}/task")) < 50
        assert len(os.listdir(f"/proc/{machine.process.pid}/fd")) < 50


@pytest.mark.parametrize(
    ("limits", "remedy"), [(["--nofile=8"], "ulimit -n"), (["--stack=536870912", "--as=2147483648"], "ulimit -v")]
)
def test_a_shortage_is_an_error_with_a_remedy(server, limits, remedy):
    words = ["prlimit", *limits, BINARY, "status", "--server", server.address]
    done = subprocess.run(words, capture_output=True, text=True, timeout=60)
    assert done.returncode == 1 and remedy in done.stderr, done.stderr
