"""The report at the end of tools/test."""

import subprocess
import sys

import pytest

import budget
from selection import TOOLS

SPIN = "import sys, time\nwhile time.process_time() < 0.3: pass\nprint(flush=True)\nsys.stdin.read()"
START = f"child = Popen([sys.executable, '-c', {SPIN!r}], stdin=PIPE, stdout=PIPE)"


def test_a_file_pays_for_its_child_processes_and_not_for_waiting(tmp_path):
    bodies = {
        "ended": f"{START}; child.communicate()",
        "running": f"{START}; child.stdout.readline(); sys.child = child",
        "waiting": "time.sleep(0.3); sys.child.communicate()",
    }
    for name, body in bodies.items():
        (tmp_path / f"test_{name}.py").write_text(f"import sys, time\nfrom subprocess import *\ndef test(): {body}\n")
    costs = tmp_path / "costs"
    settings = ["-c", TOOLS / "pyproject.toml", "--rootdir", tmp_path, "--confcutdir", tmp_path]
    subprocess.run([sys.executable, "-m", "pytest", *settings, f"--costs={costs}", tmp_path], check=True)
    ended, running, waiting = (float(line.split()[0]) for line in costs.read_text().splitlines())
    assert min(ended, running) > 0.25 > waiting


def test_the_ten_files_with_the_highest_sums_are_listed():
    costs = "".join(f"{number}\t{number}.py\ttest\n" for number in range(12)) + "7\tsum.py\ttest\n" * 2
    title, *rows = budget.ranking(costs)
    assert "80 s" in title
    assert [row.split()[-1] for row in rows] == ["sum.py", *(f"{number}.py" for number in range(11, 2, -1))]


@pytest.mark.parametrize(
    ("features", "total", "expected"),
    [
        ([], 0, []),
        (["avx2"], 2400, ["40.0 minutes", "is 40 minutes"]),
        (["avx2"], 2410, ["40.2 minutes", "is 40 minutes", "warning: 10 s over"]),
        (["sha_ni"], 1210, ["20.2 minutes", "is 20 minutes", "warning: 10 s over"]),
        (["sha2"], 1200, ["20.0 minutes", "is 20 minutes"]),
    ],
)
def test_a_run_over_the_budget_warns_and_succeeds(features, total, expected, monkeypatch, capsys):
    monkeypatch.setattr(budget, "processor", lambda: ("a processor", features))
    monkeypatch.setattr(sys, "argv", ["budget.py", f"--total={total}", "/dev/null"])
    budget.main()
    for text, line in zip(expected, capsys.readouterr().out.splitlines(), strict=True):
        assert text in line
