"""The light machines of `tools/bench rollout` imitate the protocol in C, and must follow its changes."""

import subprocess
import sys

import pytest

from streamdiff_tools import ROOT


@pytest.mark.exhaustive
@pytest.mark.alone
def test_light_machines_make_the_calls_of_a_real_one_and_take_patches():
    command = [sys.executable, ROOT / "tools/benches/rollout.py", "--followers=100", "--untimed"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "patches 97, misses 0" in done.stdout
