"""Finds the examples on a page of the manual, and compares the output that they show with real output.

A `text` block is all that the `sh` block before it prints. These parts of it may differ from the real output:

- `…` on a line of its own stands for any lines, and elsewhere for any text within its line;
- a date, a duration, a rate or a hexadecimal id stands for any other;
- a size is an upper bound, with a margin for headers and retries: a slow machine compresses more, and so sends less;
- spaces stand for any number of spaces, because tables adjust their columns;
- what `INCIDENTAL` matches, such as a progress message, may be present or not.

HTML comments direct the tests:

- `<!-- test: COMMANDS -->` runs hidden commands, which set the page up, wait for an event or cause a fault;
- `<!-- run by PATH -->` names another test, which extracts the next block and runs it;
- `<!-- not run: REASON -->` says why no test can run the next block.
"""

import re
import textwrap
from dataclasses import dataclass

# Blocks in these languages hold no commands.
LISTINGS = {"dockerfile", "ini", "json", "log", "nginx", "plain", "proto", "python", "swift", "yaml"}
BLOCK = re.compile(
    r"^ *<!-- test:(?P<hidden>.*?)-->$"
    r"|^(?: *<!-- (?:run by (?P<runner>\S+)|not run: (?P<excuse>[^\n]+)) -->\n+)?"
    r" *```(?P<language>\w*)\n(?P<content>.*?)^ *```$",
    flags=re.DOTALL | re.MULTILINE,
)

INCIDENTAL = [
    r"^(streamdiff: )?waiting: .*\n",
    r"^streamdiff: rollout of .*batch \d+ of \d+.*\n",
    r"^streamdiff: .*; trying again\n",
    r"^warning: the list may be incomplete: the server started .*\n",
    r"^bash: line \d+: +\d+ (Killed|Terminated) .*\n",
    r"^(streamdiff: )?[\d.]+ \w?B as [\d.]+ \w?B, .*\)\n",
    r"^streamdiff: the scan took .*\n",
    r", reused [\d.]+ \w?B",
]
UNITS = {"B": 1, "kB": 1e3, "MB": 1e6, "GB": 1e9}
SIZE = re.compile(rf"\b([\d.]+) ({'|'.join(UNITS)})\b")
VARYING = {
    "DATE": r"\d{4}-\d\d-\d\d(T[\d:.]+Z)?",
    "RATE": rf"{SIZE.pattern}/s",
    "DURATION": r"\b[\d.]+ (ms|s|min)\b",
    "ID": r"\b[0-9a-f]{8,}\b",
    " ": r" +",
}


@dataclass
class Step:
    commands: str
    shown: str | None = None
    runner: str | None = None
    excuse: str | None = None

    @property
    def runs_with_page(self) -> bool:
        return not (self.runner or self.excuse)


def steps_of(page: str) -> list[Step]:
    """Raises `ValueError` for a block that would escape the tests unnoticed."""
    steps = []
    last_visible = None
    for block in BLOCK.finditer(page):
        if block["hidden"] is not None:
            steps.append(Step(textwrap.dedent(block["hidden"]).strip() + "\n"))
            continue
        content = textwrap.dedent(block["content"])
        if block["language"] == "sh" or block["runner"] or block["excuse"]:
            last_visible = Step(content, runner=block["runner"], excuse=block["excuse"])
            steps.append(last_visible)
        elif block["language"] == "text":
            if last_visible is None or last_visible.shown is not None:
                raise ValueError(f"this output has no commands:\n{content}")
            last_visible.shown = content
        elif block["language"] not in LISTINGS:
            raise ValueError(f"this block would not be tested:\n{content}")
    return steps


def matches(shown: str, printed: str) -> bool:
    lines = _normalized(shown)
    found = re.fullmatch("".join(map(_pattern, lines)), "".join(f"{line}\n" for line in _normalized(printed)))
    if not found:
        return False
    expected = [float(number) * UNITS[unit] for number, unit in SIZE.findall("\n".join(lines))]
    real = [float(number) * UNITS[unit] for number, unit in zip(found.groups()[::2], found.groups()[1::2], strict=True)]
    return all(other <= 2 * size + 5000 for size, other in zip(expected, real, strict=True))


def _normalized(output: str) -> list[str]:
    output = re.sub("|".join(INCIDENTAL), "", output, flags=re.MULTILINE)
    for name, pattern in VARYING.items():
        output = re.sub(pattern, name, output)
    return [line.strip() for line in output.splitlines()]


def _pattern(line: str) -> str:
    if line == "…":
        return r"(?:.*\n)*?"
    return SIZE.pattern.join(re.escape(part).replace("…", ".*?") for part in SIZE.split(line)[::3]) + r"\n"
