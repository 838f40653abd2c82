"""tools/test repeats a few failed tests in the open, and never one that has found wrong data or a crash."""

import os
import re
import subprocess
import sys
import textwrap

import pytest

from streamdiff_tools import ROOT

LIBRARY = os.pathsep.join(map(str, ROOT.glob("tools/lib/*/")))
HEADER = """
import pathlib, signal, subprocess, sys, pytest
from file_trees import read_tree
from streamdiff_tools import *

HERE = pathlib.Path(__file__).parent

def runs(name="runs"):
    with open(HERE / name, "a") as file:
        file.write("x")
    return (HERE / name).stat().st_size
"""


def run_suite(work, source, *flags, workers=0, options="", status=1):
    """Runs tests, and then the rerun, as tools/test does. Returns the rerun's result."""
    (work / "test_planted.py").write_text(HEADER + textwrap.dedent(source))
    (work / "pytest.ini").write_text("[pytest]\naddopts = -p reruns -p no:cacheprovider\n")
    (work / "failures").touch()
    environment = os.environ | {"PYTHONPATH": LIBRARY, "PYTEST_ADDOPTS": options}

    def python(*arguments):
        return subprocess.run(
            [sys.executable, "-B", *arguments], cwd=work, env=environment, text=True, capture_output=True
        )

    first = python("-m", "pytest", "--failures=failures", f"-n{workers}")
    assert first.returncode == status, first.stdout + first.stderr
    return python("-m", "reruns", *flags, "failures")


FLAKY = """
    def test_late():
        is_late = runs() < 2
        wait_until(lambda: not is_late, 0, "the election")
"""


@pytest.mark.quick
def test_a_flaky_test_is_listed_with_its_first_failure(tmp_path):
    done = run_suite(tmp_path, FLAKY, workers=1)
    assert done.returncode == 0
    listed = done.stdout.partition("FLAKY ")[2]
    assert listed.startswith(f"{tmp_path}/test_planted.py::test_late") and "waited 0 s for the election" in listed
    assert (tmp_path / "runs").read_text() == "xx"


def test_a_run_that_stops_early_has_a_status_that_no_rerun_forgives(tmp_path):
    run_suite(tmp_path, FLAKY + "\n    def test_next(): runs('next')", options="-x", status=2)
    assert not (tmp_path / "next").exists()


def test_strict_repeats_nothing(tmp_path):
    assert run_suite(tmp_path, FLAKY, "--strict").returncode == 1
    assert (tmp_path / "runs").read_text() == "x"


def test_a_test_that_fails_again_fails_the_run(tmp_path):
    done = run_suite(tmp_path, "def test_broken(): assert runs() > 2")
    assert done.returncode == 1 and "FLAKY" not in done.stdout
    assert (tmp_path / "runs").read_text() == "xx"


@pytest.mark.main_rows("4-1")
@pytest.mark.parametrize(("count", "status"), [(3, 0), (4, 1)])
def test_at_most_three_tests_are_repeated(tmp_path, count, status):
    source = f"""
        @pytest.mark.parametrize("name", "abcd"[:{count}])
        def test_late(name): assert runs(name) > 1
    """
    done = run_suite(tmp_path, source)
    assert (done.returncode, done.stdout.count("FLAKY")) == (status, 0 if status else count)


def test_a_verdict_or_a_crash_fails_the_run_without_a_rerun(tmp_path):
    verdicts = {
        "declared": 'require_data(False, "not linearizable")',
        "lost_write": 'run("get", "absent", server=server)',
        "accepted": 'run("status", server=server, codes=(5,))',
        "wrong_file": "assert not read_tree(HERE)",
        "wrong_root": 'wait_until(lambda: keyspace(server)["root"], 0, "the push")',
        "unknown_comparison": "assert sys.argv == sys.path",
        "wrong_count": "assert len(sys.argv) == 100",
        "absent_key": '{}["key"]',
        # It passes, apart from the crash.
        "crash": 'server.process.send_signal(signal.SIGSEGV); wait_until(lambda: reported(server), 90, "the report")',
    }
    source = """
        @pytest.fixture(scope="module")
        def server():
            with Server(HERE / "data") as running:
                yield running

        def reported(server):
            # The reporter is the server's child, and can outlive a server that is killed too early.
            lists = pathlib.Path(f"/proc/{server.pid}/task").glob("*/children")
            has_begun = os.listdir(os.environ["SWIFT_BACKTRACE"].rpartition("=")[2])
            return has_begun and not any(each.read_text() for each in lists)
    """
    tests = "".join(f"\ndef test_{name}(server):\n    {code}\n" for name, code in verdicts.items())
    done = run_suite(tmp_path, textwrap.dedent(source) + textwrap.dedent(FLAKY) + tests)
    assert done.returncode == 1
    named = done.stdout.strip().partition("verdict about data, in ")[2].split(", ")
    assert [name.rpartition("::test_")[2] for name in named] == list(verdicts)
    assert re.search(r"^CAUSE test_absent_key: test_planted.py:\d+: KeyError: 'key'$", done.stdout, re.MULTILINE)
    assert "CAUSE test_crash: a process has crashed\n" in done.stdout
    assert (tmp_path / "runs").read_text() == "x"


@pytest.mark.parametrize(
    ("statement", "status"),
    [('require("ready" in "log", "no message")', 75), ('require(sys.argv == [], "a wrong value")', 1)],
)
def test_a_program_tells_by_its_status_whether_it_may_be_repeated(tmp_path, statement, status):
    (tmp_path / "program.py").write_text(f"from streamdiff_tools import *\ndef law():\n    {statement}\nmain(law)\n")
    environment = os.environ | {"PYTHONPATH": LIBRARY}
    assert subprocess.run([sys.executable, "-B", tmp_path / "program.py"], env=environment).returncode == status
