"""Repeats a few failed integration tests once, and lists those that then pass as flaky.

As a pytest plugin, it fails a test during which a Swift process has crashed. With `--failures FILE` it also appends
each failure to FILE. As a program it reads that file, and exits with 0 if every failure was flaky.

usage: reruns.py [--strict] FILE
"""

import argparse
import dataclasses
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Generator
from pathlib import Path

import pytest

from builds import runtime_directory
from verdicts import is_repeatable

# More failures than this are not chance.
LIMIT = 3


@dataclasses.dataclass(frozen=True)
class FailedTest:
    name: str  # as an argument of pytest
    is_repeatable: bool
    report: str
    cause: str  # one line


def cause_of(report: pytest.TestReport) -> str:
    """The failed statement's place and the start of its message."""
    crash = getattr(report.longrepr, "reprcrash", None)
    if crash is None:
        return "a process has crashed" if "a process has crashed" in report.longreprtext else "see its report"
    return f"{Path(crash.path).name}:{crash.lineno}: {' '.join(crash.message.split())[:300]}"


class Recorder:
    def __init__(self, config: pytest.Config) -> None:
        self._root = config.rootpath
        self._file: Path | None = None if hasattr(config, "workerinput") else config.getoption("failures")
        # Swift's runtime writes a report here when a process crashes, whichever test code has started it.
        self._crashes = tempfile.TemporaryDirectory(prefix="streamdiff-crashes-")
        os.chmod(self._crashes.name, 0o1777)
        # A static runtime cannot find the toolchain's reporter by itself.
        reporter = runtime_directory().parents[1] / "libexec/swift/linux/swift-backtrace"
        settings = f"swift-backtrace={reporter},symbolicate=fast,threads=crashed"
        os.environ["SWIFT_BACKTRACE"] = f"{settings},output-to={self._crashes.name}"
        config.add_cleanup(self._crashes.cleanup)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, call: pytest.CallInfo[None]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        crashes = self._take_crashes()
        if crashes:
            report.outcome = "failed"
            report.longrepr = f"{report.longreprtext}\na process has crashed:\n{crashes}"
        elif report.failed and call.excinfo and is_repeatable(call.excinfo.value):
            report.user_properties.append(("repeatable", True))
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed and self._file:
            text = f"{report.longreprtext}\n{report.capstderr[-4000:]}".strip()
            is_repeated = "repeatable" in dict(report.user_properties)
            failure = FailedTest(f"{self._root}/{report.nodeid}", is_repeated, text, cause_of(report))
            with self._file.open("a") as file:
                print(json.dumps(dataclasses.asdict(failure)), file=file)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        # With -x some tests never ran, and a rerun of the failed ones must not hide that.
        if session.shouldfail:
            session.exitstatus = pytest.ExitCode.INTERRUPTED

    def _take_crashes(self) -> str:
        text = ""
        for path in sorted(Path(self._crashes.name).iterdir()):
            text += f"{path.name}\n{path.read_text(errors='replace')}"
            path.unlink()
        return text


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--failures", type=Path, metavar="FILE", help="append each failure to FILE, for reruns.py")


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Recorder(config))


def refusal(failures: list[FailedTest], is_strict: bool) -> str | None:
    """Why no test is repeated."""
    if not failures:
        return "pytest failed outside a test"
    if is_strict:
        return "--strict"
    if verdicts := [each.name for each in failures if not each.is_repeatable]:
        return f"a crash, or a possible verdict about data, in {', '.join(dict.fromkeys(verdicts))}"
    if len({each.name for each in failures}) > LIMIT:
        return f"more than {LIMIT} tests failed"
    return None


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--strict", action="store_true")
    parser.add_argument("file", type=Path)
    options = parser.parse_args()
    failures = [FailedTest(**json.loads(line)) for line in options.file.read_text().splitlines()]
    if reason := refusal(failures, options.strict):
        # The summary repeats these lines, for a CI service that shows only parts of a long log.
        for failure in failures[:10]:
            print(f"CAUSE {failure.name.rpartition('::')[2]}: {failure.cause}")
        print(f"nothing is repeated: {reason}")
        return 1
    names = list(dict.fromkeys(each.name for each in failures))
    # The first failure goes last, where the end of a CI log shows it.
    status = subprocess.run([sys.executable, "-B", "-m", "pytest", "-q", *names]).returncode
    for failure in failures if status == 0 else []:
        print(f"\nFLAKY {failure.name}\npassed when it ran again, alone. Its first failure:\n{failure.report}")
    return status


if __name__ == "__main__":
    sys.exit(main())
