"""The program's commands and their arguments, as ArgumentParser describes them."""

import functools
import json
import os
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from builds import chosen_program

BINARY = chosen_program()


@dataclass(frozen=True)
class Argument:
    flags: tuple[str, ...]  # Empty for a positional argument.
    value: str  # Empty for a flag that takes no value.
    help: str
    default: str
    choices: tuple[str, ...]
    is_optional: bool
    is_repeating: bool
    is_shown: bool
    section: str = field(compare=False)


@dataclass(frozen=True)
class Command:
    path: tuple[str, ...]  # Without "streamdiff".
    abstract: str
    discussion: str
    arguments: tuple[Argument, ...]
    subcommands: tuple["Command", ...]

    @property
    def name(self) -> str:
        return " ".join(self.path)

    @property
    def takes_name(self) -> bool:
        """Whether an operand is the NAME of `publish`. Tags, settings and certificates have names too."""
        operands = [each for each in self.arguments if not each.flags]
        return any(each.value.startswith("name") and "keyspace" in each.help for each in operands)

    def walk(self) -> Iterator["Command"]:
        yield self
        for subcommand in self.subcommands:
            yield from subcommand.walk()


@functools.cache
def command_tree() -> Command:
    return _command(json.loads(_output("--experimental-dump-help"))["command"], ())


def command_flags() -> dict[tuple[str, ...], set[str]]:
    """Every flag that each command accepts, including those that ArgumentParser omits from its description."""
    flags = {
        command.path: {"--help-hidden"}.union(*(argument.flags for argument in command.arguments))
        for command in command_tree().walk()
    }
    flags[()].add("--generate-completion-script")
    return flags


def command_groups() -> dict[str, list[Command]]:
    """The top-level commands by their heading in `streamdiff --help`. The JSON description has no groups."""
    commands = {command.name: command for command in command_tree().subcommands}
    return {
        title.capitalize(): [commands[name] for name in re.findall(r"^  (\S+)", entries, re.MULTILINE)]
        for title, entries in re.findall(r"^(.+) SUBCOMMANDS:\n((?:.+\n)+)", _output("--help"), re.MULTILINE)
    }


def _output(flag: str) -> str:
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("STREAMDIFF_", "OTEL_"))}
    done = subprocess.run([BINARY, flag], capture_output=True, encoding="utf-8", env=environment | {"COLUMNS": "80"})
    if done.returncode != 0:
        raise RuntimeError(f"{BINARY} {flag} exited with {done.returncode}: {done.stderr.strip()}")
    return done.stdout


def _command(described: dict[str, Any], path: tuple[str, ...]) -> Command:
    return Command(
        path=path,
        abstract=described.get("abstract", ""),
        discussion=described.get("discussion", ""),
        arguments=tuple(map(_argument, described.get("arguments", []))),
        subcommands=tuple(_command(each, (*path, each["commandName"])) for each in described.get("subcommands", [])),
    )


def _argument(described: dict[str, Any]) -> Argument:
    flags = [("--" if name["kind"] == "long" else "-") + name["name"] for name in described.get("names", [])]
    return Argument(
        flags=tuple(sorted(flags, key=len)),
        value="" if described["kind"] == "flag" else described["valueName"],
        help=f"{described.get('abstract', '')} {described.get('discussion', '')}".strip(),
        default=described.get("defaultValue", ""),
        choices=tuple(described.get("allValues", [])),
        is_optional=described["isOptional"],
        is_repeating=described["isRepeating"],
        is_shown=described["shouldDisplay"],
        section=described.get("sectionTitle", ""),
    )
