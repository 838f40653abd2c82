"""A command on a large host, and under low limits. ThreadBudgetTests has the decisions."""

import os
import random
import subprocess

import pytest

from background_command import BackgroundCommand
from broken_disk_shim import shim
from file_trees import read_tree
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


@pytest.mark.main_rows("data-24", "data-120", "as-200")
@pytest.mark.parametrize(
    ("kind", "mebibytes"),
    [*(("data", size) for size in range(24, 264, 16)), *(("as", size) for size in (200, 260, 320))],
)
def test_a_command_succeeds_or_names_its_memory_limit(server, tmp_path, kind, mebibytes):
    source = write_tree(tmp_path / "site", {"weights": random.Random(1).randbytes(8 << 20)})
    run("publish", source, "site", server=server)
    limit = ["prlimit", f"--{kind}={mebibytes << 20}"]
    remedy = {"data": "ulimit -d", "as": "ulimit -v"}[kind]
    for command in (["status"], ["publish", source, "other"], ["deploy", "site", tmp_path / "web", "--once"]):
        words = [*limit, BINARY, *command, "--server", server.address]
        done = subprocess.run(words, capture_output=True, text=True, errors="replace", timeout=120)
        assert done.returncode == 0 or (done.returncode == 1 and remedy in done.stderr), (done.returncode, done.stderr)
    run("deploy", "site", tmp_path / "web", "--once", server=server)
    assert read_tree(tmp_path / "web/current") == read_tree(source)


@pytest.mark.parametrize(("limit", "remedy"), [("--data=67108864", "ulimit -d"), ("--as=209715200", "ulimit -v")])
def test_a_server_without_memory_names_its_limit(tmp_path, limit, remedy):
    words = ["prlimit", limit, BINARY, "serve", "--data-dir", tmp_path / "data", "--listen", "127.0.0.1:0"]
    done = subprocess.run(words, capture_output=True, text=True, errors="replace", timeout=120)
    assert done.returncode == 1 and remedy in done.stderr, done.stderr


@pytest.mark.parametrize(
    ("membership", "file"),
    [
        ("4:memory:/system.slice/web.service", "memory/system.slice/memory.limit_in_bytes"),
        ("0::/system.slice/web.service", "system.slice/web.service/memory.high"),
    ],
    ids=["v1", "v2"],
)
def test_a_server_knows_the_memory_limit_of_its_unit(tmp_path, membership, file):
    if subprocess.run(["unshare", "--mount", "true"], capture_output=True).returncode:
        pytest.skip("needs the right to mount")
    write_tree(tmp_path, {"membership": f"{membership}\n".encode(), f"groups/{file}": b"%d\n" % (256 << 20)})
    script = 'mount --bind "$0/groups" /sys/fs/cgroup && mount --bind "$0/membership" /proc/$$/cgroup && exec "$@"'
    prefix = ["unshare", "--mount", "sh", "-c", script, str(tmp_path)]
    serve = ("serve", "--data-dir", tmp_path / "data", "--listen", "127.0.0.1:0")
    with BackgroundCommand(tmp_path, *serve, prefix=prefix) as process:
        process.wait_until(lambda: "256 MiB of memory allow" in process.stderr.read_text(), "the notice of the limit")
