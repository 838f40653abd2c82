"""Which rows tools/test leaves to `--all`."""

import subprocess
import sys

import pytest

from selection import TOOLS

MATRIX = """import pytest
@pytest.mark.main_rows({rows})
@pytest.mark.parametrize("store", ["etcd", "redis"])
@pytest.mark.parametrize("fault", ["kill", "cut"])
def test(fault, store): pass
"""


def collect(tmp_path, rows, *arguments):
    (tmp_path / "test_matrix.py").write_text(MATRIX.format(rows=rows))
    settings = ["-c", TOOLS / "pyproject.toml", "--rootdir", tmp_path, "--confcutdir", tmp_path]
    command = [sys.executable, "-m", "pytest", *settings, "--collect-only", "--verbosity=-1", *arguments]
    return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)


def test_a_short_run_has_exactly_the_main_rows(tmp_path):
    listed = collect(tmp_path, '"kill-etcd", "cut-redis"', "-m", "not exhaustive", ".").stdout
    assert [line.partition("::")[2] for line in listed.splitlines() if "::" in line] == [
        "test[kill-etcd]",
        "test[cut-redis]",
    ]
    assert "2/4 tests collected" in listed


def test_an_id_that_names_no_row_is_an_error(tmp_path):
    done = collect(tmp_path, '"kill-etcd", "cut-valkey"', ".")
    assert done.returncode == pytest.ExitCode.USAGE_ERROR and "['cut-valkey']" in done.stderr


def test_one_row_can_be_run_again(tmp_path):
    assert collect(tmp_path, '"kill-etcd"', "test_matrix.py::test[cut-redis]").returncode == 0
