"""Reports what the tests cost, and warns when a run exceeds its budget.

As a pytest plugin, `--costs FILE` appends each test's CPU time to FILE. As a program it prints the report.

usage: budget.py [--total SECONDS] FILE
"""

import argparse
import contextlib
import os
from collections import defaultdict
from collections.abc import Generator
from pathlib import Path

import pytest

from hardware import processor
from selection import programs

# How long a plain tools/test may take from a clean clone, on two cores. Processors without SHA instructions also
# compile more slowly.
MINUTES_WITH_SHA = 20
MINUTES_WITHOUT_SHA = 40
LISTED_FILES = 10


def tree_cpu_seconds(pid: int) -> float:
    """The CPU time of a process and its descendants, whether they still run or have been waited for."""
    seconds = 0.0
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        fields = Path(f"/proc/{pid}/stat").read_bytes().rsplit(b")", 1)[1].split()
        seconds = sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")
        for thread in Path(f"/proc/{pid}/task").iterdir():
            seconds += sum(tree_cpu_seconds(int(child)) for child in (thread / "children").read_text().split())
    return seconds


def source_of(item: pytest.Item) -> Path:
    if item.path.name == "test_programs.py" and isinstance(item, pytest.Function):
        return programs()[str(item.callspec.params["name"])]
    return item.path


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--costs", type=Path, metavar="FILE", help="append each test's CPU time to FILE, for budget.py")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    costs = item.config.getoption("costs")
    if not costs:
        return (yield)
    before = tree_cpu_seconds(os.getpid())
    result = yield
    seconds = max(0, tree_cpu_seconds(os.getpid()) - before)
    source = source_of(item)
    with costs.open("a") as file:
        file.write(f"{seconds:.2f}\t{source.parent.name}/{source.name}\t{item.name}\n")
    return result


def ranking(costs: str) -> list[str]:
    seconds: dict[str, float] = defaultdict(float)
    for line in costs.splitlines():
        cost, source, _ = line.split("\t", 2)
        seconds[source] += float(cost)
    if not seconds:
        return []
    listed = sorted(seconds, key=lambda source: -seconds[source])[:LISTED_FILES]
    title = f"the most expensive test files, of {sum(seconds.values()):.0f} s of CPU time with child processes:"
    return [title, *(f"{seconds[source]:7.1f} s  {source}" for source in listed)]


def verdict(seconds: int) -> list[str]:
    name, features = processor()
    has_sha = "sha_ni" in features or "sha2" in features
    minutes = MINUTES_WITH_SHA if has_sha else MINUTES_WITHOUT_SHA
    kind = "with" if has_sha else "without"
    lines = [
        f"the run took {seconds / 60:.1f} minutes on {len(os.sched_getaffinity(0))} cores of {name}",
        f"the budget is {minutes} minutes on two cores {kind} SHA instructions",
    ]
    if seconds > 60 * minutes:
        lines.append(f'warning: {seconds - 60 * minutes} s over the budget; see "The budget" in tools/README.md')
    return lines


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--total", type=int, default=0, help="the duration of the run, if it began without a build")
    parser.add_argument("file", type=Path)
    options = parser.parse_args()
    for line in ranking(options.file.read_text()) + (verdict(options.total) if options.total else []):
        print(line)


if __name__ == "__main__":
    main()
