"""Finds the lines of a release's lists that the program has lost, although the changelog does not name them.

The changelog names them in backticks, in the first column of the table under `### Removed`:

| list | one thing | everything in |
|---|---|---|
| commands | `serve --packs`, `push --codec=snappy`, `pull $1` | `streamdiff snapshot reset`, `--packs` |
| JSON fields | `status $.members[].zone` | `streamdiff status`, `status $.members`, `.zone` |
| metrics | `streamdiff_errors_total{reason=busy}` | `streamdiff_errors_total` |
| protos | `Hello.zone`, `Files/Read` | `Hello`, `Files` |

A name in the last column excuses its parts only if none of them is left.
"""

import re
from collections.abc import Callable, Iterator, Set

SECTION = re.compile(r"^## \[(\d+\.\d+\.\d+)\].*?(?=^## |\Z)", re.MULTILINE | re.DOTALL)
REMOVED = re.compile(r"^### Removed$.*?(?=^#|\Z)", re.MULTILINE | re.DOTALL)


def announced(changelog: str, release: str) -> set[str]:
    """The names that releases after `release` have removed, each with an upgrade step."""
    names: set[str] = set()
    for section in SECTION.finditer(changelog):
        if _numbers(section[1]) <= _numbers(release):
            continue
        for line in "".join(REMOVED.findall(section[0])).splitlines():
            row = re.fullmatch(r"\|([^|]*)\|(.*)\|\s*", line)
            if row and row[2].strip():
                names.update(re.findall(r"`([^`]+)`", row[1]))
    return names


def unannounced(kind: str, recorded: Set[str], current: Set[str], excused: Set[str]) -> list[str]:
    """Describes each lost line of the list `kind` that no name in `excused` covers."""
    names_of = NAMES[kind]
    remaining = {name for line in current for name in names_of(line)}
    lost = []
    for line in sorted(recorded - current):
        own, *containers = names_of(line)
        names = {own} | (set(containers) - remaining)
        if not names & excused:
            lost.append(f"{kind}: {line} (`{own}`)")
    return lost


def _numbers(release: str) -> list[int]:
    return [int(number) for number in release.split(".")]


def _commands(words: list[str]) -> Iterator[str]:
    """A command, and then those above it."""
    for count in range(len(words), 0, -1):
        yield " ".join(["streamdiff", *words[:count]])


def _command_names(line: str) -> Iterator[str]:
    subject, _, trait = line.partition(": ")
    words = subject.split()[1:]
    if not trait:
        yield subject
    else:
        argument = " ".join(words)
        if trait.startswith("accepts "):
            yield f"{argument}={trait.removeprefix('accepts ')}"
        yield argument
        last = words.pop()
        if last.startswith("-"):
            yield last
    yield from _commands(words)


def _json_names(line: str) -> Iterator[str]:
    command, _, path = line.partition(": ")[0].partition(" $")
    steps = re.findall(r"\.[^.\[]+|\[\]", path)
    for count in range(len(steps), -1, -1):
        yield f"{command} ${''.join(steps[:count])}"
    yield from (step for step in steps if step != "[]")
    yield from _commands(command.partition(" --")[0].split())


def _metric_names(line: str) -> Iterator[str]:
    series = line.partition(": ")[0]
    yield series
    yield re.sub(r"(_bucket|_sum|_count)?\{.*", "", series)
    yield series.partition("{")[0]


def _proto_names(line: str) -> Iterator[str]:
    name = re.split(r"[ (]", line.removeprefix("streamdiff.v1."))[0]
    yield name
    yield from (name[: separator.start()] for separator in re.finditer(r"[./]", name))


# For each list, the names of a line: first its own, and then those of the things that contain it.
NAMES: dict[str, Callable[[str], Iterator[str]]] = {
    "commands.txt": _command_names,
    "json-fields.txt": _json_names,
    "metrics.txt": _metric_names,
    "protos.txt": _proto_names,
}
