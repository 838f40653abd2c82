"""STREAMDIFF_SHA256 selects how the program hashes batches."""

import filecmp
import random
import shutil
from pathlib import Path

import pytest

from broken_disk_shim import shim
from streamdiff_tools import Server, run

FLAGS = set(Path("/proc/cpuinfo").read_text().split())
METHODS = {"libcrypto": True, "sha-ni": "sha_ni" in FLAGS, "avx512": "avx512vl" in FLAGS, "avx2": "avx2" in FLAGS}


@pytest.mark.parametrize("method", [name for name, is_present in METHODS.items() if is_present])
def test_each_method_agrees_with_libcrypto(tmp_path, monkeypatch, method):
    (tmp_path / "source").mkdir()
    (tmp_path / "source/file").write_bytes(random.Random(1).randbytes(3 << 20))
    with Server(tmp_path / "data", environment={"STREAMDIFF_SHA256": method}) as server:
        shown = "libcrypto (as requested)" if method == "libcrypto" else f"libipsec-mb ({method})"
        assert f"hashing batches with {shown}" in server.log_text()
        monkeypatch.setenv("STREAMDIFF_SHA256", "libcrypto")
        run("push", tmp_path / "source", server=server)
        monkeypatch.setenv("STREAMDIFF_SHA256", method)
        run("pull", tmp_path / "copy", server=server)
    assert filecmp.cmp(tmp_path / "source/file", tmp_path / "copy/file", shallow=False)


@pytest.mark.parametrize("method", ["md5", *(name for name, is_present in METHODS.items() if not is_present)])
def test_an_impossible_method_is_refused(monkeypatch, method):
    monkeypatch.setenv("STREAMDIFF_SHA256", method)
    message = run("--version", codes=(64,)).stderr
    assert f"cannot use STREAMDIFF_SHA256={method}: " in message and "Unset it" in message


@pytest.mark.skipif("avx2" not in FLAGS, reason="needs lanes")
def test_a_library_that_computes_a_wrong_digest_is_not_used(tmp_path, monkeypatch):
    monkeypatch.delenv("STREAMDIFF_SHA256", raising=False)
    shutil.copy(shim(tmp_path, Path(__file__).parents[1] / "shims/wrong_lanes.c"), tmp_path / "libIPSec_MB.so.1")
    (tmp_path / "source").mkdir()
    (tmp_path / "source/file").write_bytes(random.Random(2).randbytes(1 << 20))
    with Server(tmp_path / "data", environment={"LD_LIBRARY_PATH": tmp_path}) as server:
        assert "hashing batches with libcrypto (libipsec-mb computes wrong digests" in server.log_text()
        run("push", tmp_path / "source", server=server)


@pytest.mark.skipif("avx2" not in FLAGS, reason="needs AVX2")
def test_instructions_that_the_system_has_disabled_are_not_used(monkeypatch):
    monkeypatch.setenv("GLIBC_TUNABLES", "glibc.cpu.hwcaps=-AVX2")
    monkeypatch.setenv("STREAMDIFF_SHA256", "avx2")
    assert "cannot use avx2" in run("--version", codes=(64,)).stderr


def test_only_a_large_command_loads_the_library(tmp_path, monkeypatch):
    monkeypatch.delenv("STREAMDIFF_SHA256", raising=False)
    (tmp_path / "source").mkdir()
    with Server(tmp_path / "data") as server:
        has_library = "hashing batches with libipsec-mb" in server.log_text()
        assert has_library or "avx2" not in FLAGS
        monkeypatch.setenv("LD_DEBUG", "files")
        for size, is_loaded in ((100_000, False), (4 << 20, has_library)):
            (tmp_path / "source" / str(size)).write_bytes(random.Random(size).randbytes(size))
            assert ("libIPSec_MB" in run("push", tmp_path / "source", server=server).stderr) == is_loaded
