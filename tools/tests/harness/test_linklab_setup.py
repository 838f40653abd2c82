"""linklab on a kernel that refuses interface settings."""

import json
import pathlib
import subprocess

import pytest

from broken_disk_shim import shim
from lab import CANNOT_RUN_HERE, LINKLAB, Lab, why_not


@pytest.fixture(autouse=True)
def limited_kernel(tmp_path, monkeypatch):
    if reason := why_not():
        pytest.skip(reason)
    source = pathlib.Path(__file__).parents[1] / "shims/limited_interface.c"
    monkeypatch.setenv("LD_PRELOAD", str(shim(tmp_path, source)))


@pytest.mark.parametrize(("limit", "expected"), [(1000, 781), (0, 500)])
def test_refused_queue_length_falls_back(monkeypatch, limit, expected):
    monkeypatch.setenv("MAX_QUEUE", str(limit))
    with Lab() as lab:
        (link,) = json.loads(lab.left.run("ip", "-json", "link", "show", "link0"))
        assert link["txqlen"] == expected
        assert lab.left.ping(lab.right, count=3)


def test_refused_required_setting_names_the_call(monkeypatch):
    monkeypatch.setenv("MAX_MTU", "1000")
    done = subprocess.run([LINKLAB, "run", "--quiet", "--", "true"], capture_output=True, text=True)
    assert done.returncode == CANNOT_RUN_HERE
    assert "link0: SIOCSIFMTU 1500: Numerical result out of range" in done.stderr
