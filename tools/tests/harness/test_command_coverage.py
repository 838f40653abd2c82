"""A plain tools/test fails if it has run no test of a command."""

import subprocess
import sys

import pytest

from command_coverage import missing
from selection import TOOLS
from streamdiff_tools import BINARY

pytestmark = pytest.mark.quick

TESTS = """from streamdiff_tools import run
def test():
    run("repo", "verify", "absent", codes=None)
    run("repo", "init", "--help")
"""


def test_a_command_counts_if_it_has_run_and_not_if_it_has_printed_its_help(tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_BIN", str(BINARY))
    (tmp_path / "test_one.py").write_text(TESTS)
    file = tmp_path / "commands"
    settings = ["-c", TOOLS / "pyproject.toml", "--rootdir", tmp_path, "--confcutdir", tmp_path]
    subprocess.run([sys.executable, "-m", "pytest", *settings, f"--commands={file}", "."], cwd=tmp_path, check=True)
    commands = [("repo", "init"), ("repo", "verify"), ("verify",)]
    assert missing(commands, file.read_text().splitlines()) == ["repo init", "verify"]
