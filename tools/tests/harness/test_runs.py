"""What tools/test runs and reports. A copy of it runs here, with stand-ins that record their calls."""

import os
import shutil
import subprocess

import pytest

from local_files import write_tree
from streamdiff_tools import ROOT

pytestmark = pytest.mark.quick

# A call fails if it matches the pattern FAILING.
RECORD = b'#!/bin/bash\necho "${0##*/} $*" >> .build/calls\n[[ "${0##*/} $*" != $FAILING ]] || exit 2\n'
UNIT_TESTS = RECORD + b"echo Suite/slow; echo 'Test run with 1 test'\n"
PYTEST = RECORD + (
    b'case "$*" in *--collect-only*) printf "file::%s\\n" a b c ;; esac\n'
    b'for word; do [[ $word != --costs=* ]] || echo cost >> "${word#*=}"; done\n'
)
PROGRAMS = dict.fromkeys(("tools/setup", "tools/build", "tools/check", "tools/python"), RECORD) | {
    ".venv-tools/bin/python": PYTEST,
    ".build/debug/streamdiffPackageTests.xctest": UNIT_TESTS,
    ".build/release/streamdiffPackageTests.xctest": UNIT_TESTS,
}
FILES = {
    ".gitignore": b".build\n",
    "Sources/Main.swift": b"",
    **{f"Tests/{target}Tests/Seeded{target}.swift": b"testSize" for target in ("Files", "Service", "Session")},
    "tools/lib/checks/slow_unit_tests.txt": b"Suite/slow\n",
}


class Checkout:
    def __init__(self, root):
        self.root = write_tree(root, PROGRAMS | FILES)
        self.mark = root / ".build/full-test-passed"
        for name in PROGRAMS:
            (root / name).chmod(0o755)
        shutil.copy(ROOT / "tools/test", root / "tools")
        self.git("init")
        self.git("add", ".")
        self.git("-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "--message=first")

    def git(self, *words):
        return subprocess.check_output(["git", *words], cwd=self.root, text=True)

    def test(self, *flags, failing="nothing"):
        command = [self.root / "tools/test", *flags]
        return subprocess.run(command, capture_output=True, text=True, env=os.environ | {"FAILING": failing})

    def calls(self):
        return (self.root / ".build/calls").read_text().splitlines()


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


def test_the_short_run_is_unoptimized_and_counts_what_it_leaves_out(checkout):
    done = checkout.test()
    assert done.returncode == 0 and not checkout.mark.exists(), done.stdout + done.stderr
    expected = {"setup test", "build --debug --whole everything", "check sources", "check layers reference"}
    assert expected <= set(checkout.calls())
    slow, further = done.stdout.splitlines()[-2:]
    assert slow.startswith("left out: 1 slow unit tests") and further.startswith("left out: 2 of the 3 integration")


@pytest.mark.parametrize("failing", ["check layers*", "check sources", "*command_coverage*", "*xctest*--skip*"])
def test_a_step_in_the_background_fails_the_run(checkout, failing):
    done = checkout.test(failing=failing)
    assert done.returncode == 1 and "FAILED" in done.stdout


@pytest.mark.parametrize("flag", ["--full", "--all"])
def test_only_a_passing_run_on_a_clean_tree_leaves_the_mark(checkout, flag):
    assert checkout.test(flag).returncode == 0
    assert checkout.mark.read_text() == checkout.git("rev-parse", "HEAD:Sources")
    assert {"setup full", "build everything"} <= set(checkout.calls())
    assert checkout.test(flag, failing="check layers*").returncode == 1 and not checkout.mark.exists()
    (checkout.root / "Sources/New.swift").touch()
    assert checkout.test(flag).returncode == 0 and not checkout.mark.exists()


def test_all_seeds_run_in_the_targets_that_wait(checkout: Checkout) -> None:
    assert checkout.test("--all").returncode == 0
    assert any(call.endswith("--filter SeededFiles|SeededService|SeededSession") for call in checkout.calls())


@pytest.mark.parametrize("flags", [["--quick"], ["--full", "hints"], ["--release"]])
def test_a_wrong_flag_runs_nothing(checkout, flags):
    done = checkout.test(*flags)
    assert done.returncode == 64 and flags[0] in done.stderr.splitlines()[0]
    assert not (checkout.root / ".build/calls").exists()
