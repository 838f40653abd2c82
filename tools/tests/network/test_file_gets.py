"""`get` of a file streams it, and falls back on single pieces when the stream ends."""

import random
import subprocess

import pytest

from local_files import write_tree
from streamdiff_tools import BINARY, observe, run, wait_until

# More than a record lists by itself, and than the windows and buffers between the two programs hold.
CONTENT = random.Random(5).randbytes(24_000_000)


@pytest.fixture
def source(tmp_path, server):
    tree = write_tree(tmp_path / "source", {"large": CONTENT, "twice": CONTENT[:100_000] * 2})
    run("push", tree, server=server)
    return tree


def start_get(server, path, *flags):
    command = [BINARY, "get", path, "--server", server.address, *flags]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0)


def counter(server, name):
    return observe(server)["counters"][name]


@pytest.mark.parametrize("flags", [(), ("--proof",)], ids=["plain", "proof"])
def test_a_file_takes_few_calls(server, source, flags):
    for name in ("large", "twice"):
        with start_get(server, name, *flags) as get:
            assert get.communicate(timeout=90)[0] == (source / name).read_bytes()
        assert get.returncode == 0
    assert counter(server, "requests_ok_get") < 30


def test_the_limit_of_the_server_covers_a_get(server, source):
    run("tune", "server-rate-max=128KiB", server=server)
    with start_get(server, "large") as get:
        wait_until(lambda: counter(server, "send_sessions") == 1, 60, "a governed read")
        run("tune", "server-rate-max=", server=server)
        assert get.communicate(timeout=90)[0] == CONTENT


def test_a_get_continues_after_a_restart(server, source):
    with start_get(server, "large") as get:
        beginning = get.stdout.read(1)
        server.kill()
        server.start()
        assert beginning + get.communicate(timeout=90)[0] == CONTENT
    assert 0 < counter(server, "requests_ok_get") < 30


def test_a_get_never_mixes_two_contents(server, source):
    with start_get(server, "large") as get:
        beginning = get.stdout.read(1)
        run("push", write_tree(source, {"large": CONTENT[::-1]}), server=server)
        server.kill()
        server.start()
        rest, error = get.communicate(timeout=90)
    assert get.returncode == 1 and b"was changed while it was read" in error
    assert CONTENT.startswith(beginning + rest)
