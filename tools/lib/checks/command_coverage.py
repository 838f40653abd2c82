"""Finds the commands of the program that no integration test has run.

As a pytest plugin, `--commands FILE` appends the first words of each command that a test starts from Python to FILE.
As a program it reads that file, and fails if a command is missing.

usage: command_coverage.py FILE
"""

import os
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

from command_tree import BINARY, command_tree

DEEPEST_COMMAND = 3


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--commands", type=Path, metavar="FILE", help="append the commands that tests run to FILE")


def pytest_configure(config: pytest.Config) -> None:
    file: Path | None = config.getoption("commands")
    program = str(BINARY)
    seen: set[str] = set()

    def note(event: str, arguments: tuple[Any, ...]) -> None:
        if event != "subprocess.Popen" or not isinstance(arguments[1], list):
            return
        words = [os.fsdecode(word) for word in arguments[1]]
        if program not in words or {"--help", "-h"} & set(words):
            return
        line = " ".join(word for word in words[words.index(program) + 1 :][:DEEPEST_COMMAND] if word.isascii())
        if line not in seen and file:
            seen.add(line)
            with file.open("a") as lines:
                print(line, file=lines)

    if file:
        sys.addaudithook(note)


def missing(commands: Iterable[tuple[str, ...]], lines: Iterable[str]) -> list[str]:
    run = {tuple(line.split()[:length]) for line in lines for length in range(1, DEEPEST_COMMAND + 1)}
    return [" ".join(command) for command in commands if command not in run]


def main() -> None:
    commands = [each.path for each in command_tree().walk() if not each.subcommands and each.path != ("help",)]
    if absent := missing(commands, Path(sys.argv[1]).read_text().splitlines()):
        sys.exit(f"no test with the marker `quick` runs these commands: {', '.join(absent)}")
    print(f"the tests have run all {len(commands)} commands")


if __name__ == "__main__":
    main()
