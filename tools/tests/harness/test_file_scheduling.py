"""Workers get whole files, except where that would keep the others waiting."""

import subprocess
import sys
from pathlib import Path

MODULE = """
import pytest

@pytest.fixture(scope="module")
def shared(worker_id):
    open(f"{__name__}.on-{worker_id}", "x").close()

@pytest.mark.parametrize("row", range(ROWS))
def test_row(shared, row):
    pass
"""


def test_only_long_files_are_split_while_many_tests_remain(tmp_path):
    for name, rows in {"a": 6, "b": 6, "last": 40, "programs": 4}.items():
        (tmp_path / f"test_{name}.py").write_text(MODULE.replace("ROWS", str(rows)))
    tools = Path(__file__).parents[2]
    (tmp_path / "conftest.py").write_text((tools / "tests/conftest.py").read_text())
    flags = ["-c", tools / "pyproject.toml", "--rootdir=.", "--confcutdir=.", "-n2", "--maxschedchunk=1"]
    output = subprocess.check_output([sys.executable, "-m", "pytest", *flags, "."], cwd=tmp_path, text=True)
    assert "56 passed" in output
    assert [len(list(tmp_path.glob(f"test_{name}.on-*"))) for name in ("a", "b", "programs")] == [1, 1, 2]
