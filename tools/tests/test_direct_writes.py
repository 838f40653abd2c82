"""A refused direct write of a large record goes through the page cache; a failed one stops the server."""

import errno
import os
import random

import pytest

from broken_disk_shim import shim
from streamdiff_tools import Server, run

VALUE = random.Random(1).randbytes(300_000).hex()


def server_with_fault(work, code):
    """The first write to a segment fails once the file `fault` exists. For a large record, that is the direct write."""
    try:
        os.close(os.open(work / "probe", os.O_CREAT | os.O_WRONLY | os.O_DIRECT))
    except OSError:
        pytest.skip("this file system has no direct writes")
    environment = {
        "LD_PRELOAD": shim(work), "BREAK_CALL": "write", "BREAK_PATH": "/wal/log-", "BREAK_WHILE": work / "fault",
        "BREAK_ERRNO": code, "BREAK_TIMES": 1, "BREAK_LOG": work / "calls",
    }  # fmt: skip
    return Server(work / "data", environment=environment)


def put_during_fault(work, server):
    run("put", "before", "it", server=server)
    (work / "fault").touch()
    done = run("put", "large", "-", server=server, stdin=VALUE, codes=None)
    assert (work / "calls").read_text().startswith("failed write")
    return done.returncode


def test_a_refused_direct_write_goes_through_the_cache(tmp_path):
    with server_with_fault(tmp_path, errno.EINVAL) as server:
        assert put_during_fault(tmp_path, server) == 0
        server.kill()
    with Server(tmp_path / "data") as server:
        assert run("get", "large", server=server).stdout == VALUE


def test_a_failed_direct_write_is_not_repeated(tmp_path):
    with server_with_fault(tmp_path, errno.EIO) as server:
        assert put_during_fault(tmp_path, server) != 0
        assert server.process.wait(30) == 1
        assert "Input/output error" in server.messages()
    assert len((tmp_path / "calls").read_text().splitlines()) == 1
    with Server(tmp_path / "data") as server:
        assert run("get", "before", server=server).stdout == "it"
