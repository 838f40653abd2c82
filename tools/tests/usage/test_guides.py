"""Runs the tutorial, the guides and the README's example, and compares the output that they show.

One Bash runs a page's `sh` blocks unchanged and in order, in network and PID namespaces of its own. Every command must
succeed, so a page shows a failure as `COMMAND || echo "exit code $?"`. A `text` block is all that the `sh` block before
it prints; without one, the output is not compared. These parts of a `text` block may differ from the real output:

- `…` on a line of its own stands for any lines, and elsewhere for any text within its line;
- a date, a duration, a rate or a hexadecimal id stands for any other;
- a size is an upper bound, with a margin for headers and retries: a slow machine compresses more, and so sends less;
- spaces stand for any number of spaces, because tables adjust their columns;
- what `INCIDENTAL` matches, such as a progress message, may be present or not.
"""

import os
import re
import subprocess
import sys
from dataclasses import dataclass

import pytest

from generated_weights import fine_tuned, numbers
from local_files import write_tree
from manual_pages import MANUAL, section
from streamdiff_tools import BINARY, ROOT

GUIDES = re.findall(r"\]\((\w+\.md)\)", section((MANUAL / "CommandLine.md").read_text(), "Guides"))
EXAMPLES = {name: (MANUAL / name).read_text() for name in ["Tutorial.md", *GUIDES]}
EXAMPLES["README.md"] = section((ROOT / "README.md").read_text(), "Example")
# `tools/package-check PACKAGE systemd` runs this section, which needs root and systemd.
PRODUCTION = section(EXAMPLES["ShipToFleet.md"], "On real machines")
EXAMPLES["ShipToFleet.md"] = EXAMPLES["ShipToFleet.md"].replace(PRODUCTION, "")

# When the shell ends, the kernel ends every other process in its PID namespace.
ISOLATED = ["unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"]

INCIDENTAL = [
    r"^(streamdiff: )?waiting: .*\n",
    r"^streamdiff: .*; trying again\n",
    r"^warning: the list may be incomplete: the server started .*\n",
    r"^bash: line \d+: +\d+ (Killed|Terminated) .*\n",
    r"^[\d.]+ \w?B as [\d.]+ \w?B, .*\)\n",
    r", reused [\d.]+ \w?B",
]
UNITS = {"B": 1, "kB": 1e3, "MB": 1e6, "GB": 1e9}
SIZE = re.compile(rf"\b([\d.]+) ({'|'.join(UNITS)})\b")
VARYING = {
    "DATE": r"\d{4}-\d\d-\d\dT[\d:.]+Z",
    "RATE": rf"{SIZE.pattern}/s",
    "DURATION": r"\b[\d.]+ (ms|s|min)\b",
    "ID": r"\b[0-9a-f]{8,}\b",
    " ": r" +",
}


@dataclass
class Step:
    commands: str
    shown: str | None = None


def steps_of(page):
    steps = []
    for language, content in re.findall(r"^```(\w*)\n(.*?)^```$", page, flags=re.DOTALL | re.MULTILINE):
        assert language in ("sh", "text", "nginx"), f"this block would not be tested:\n{content}"
        if language == "sh":
            steps.append(Step(content))
        elif language == "text":
            assert steps and steps[-1].shown is None, f"this output has no commands:\n{content}"
            steps[-1].shown = content
    return steps


def fill_model_cache(work):
    """The page's namespace has no network. Its `hf download` finds small generated models, laid out as in the cache."""
    weights = numbers(1, 3_000_000, width=4)
    for name, content in [("", weights), ("-finetuned-sst-2-english", fine_tuned(weights, width=4))]:
        files = {"config.json": name.encode(), "model.safetensors": content, "vocab.txt": b"words"}
        model = write_tree(work / f"hub/distilbert/distilbert-base-uncased{name}/blobs", files).parent
        (model / "snapshots/main").mkdir(parents=True)
        for file in files:
            (model / "snapshots/main" / file).symlink_to(f"../../blobs/{file}")
    (work / "bin/hf").write_text(f'#!/bin/sh\ncd "{work}/hub/$2/snapshots/main" && pwd\n')
    (work / "bin/hf").chmod(0o755)


def run_steps(steps, work):
    """Returns what each step has printed."""
    (work / "bin").mkdir()
    (work / "bin/streamdiff").symlink_to(BINARY.resolve())
    (work / "bin/python3").symlink_to(sys.executable)
    if any("hf download" in step.commands for step in steps):
        fill_model_cache(work)
    logs = [work / f"step-{number}.log" for number in range(len(steps))]
    script = "set -e -o pipefail\numask 022\nip link set lo up\n"
    script += "".join(f"exec > '{log}' 2>&1\n{step.commands}" for step, log in zip(steps, logs, strict=True))
    script += 'test -z "$(jobs -r)" || { echo "The page leaves these running:"; jobs -r; exit 1; }\n'
    environment = {"PATH": f"{work}/bin:{os.environ['PATH']}", "HOME": work, "TMPDIR": work, "LC_ALL": "C.UTF-8"}
    environment["STREAMDIFF_LOG_PREFILL"] = "off"
    command = [*ISOLATED, "bash", "-c", script]
    try:
        code = subprocess.run(command, cwd=work, env=environment, stdin=subprocess.DEVNULL, timeout=180).returncode
    except subprocess.TimeoutExpired:
        code = "a timeout"
    printed = [log.read_text() for log in logs if log.exists()]
    transcript = "\n".join(step.commands + output for step, output in zip(steps, printed, strict=False))
    assert code == 0, f"the last of these steps ended with {code}:\n{transcript}"
    return printed


def normalized(output):
    output = re.sub("|".join(INCIDENTAL), "", output, flags=re.MULTILINE)
    for name, pattern in VARYING.items():
        output = re.sub(pattern, name, output)
    return [line.strip() for line in output.splitlines()]


def matches(shown, printed):
    def pattern_of(line):
        if line == "…":
            return r"(?:.*\n)*?"
        return SIZE.pattern.join(re.escape(part).replace("…", ".*?") for part in SIZE.split(line)[::3]) + r"\n"

    lines = normalized(shown)
    found = re.fullmatch("".join(map(pattern_of, lines)), "".join(f"{line}\n" for line in normalized(printed)))
    if not found:
        return False
    expected = [float(number) * UNITS[unit] for number, unit in SIZE.findall("\n".join(lines))]
    real = [float(number) * UNITS[unit] for number, unit in zip(found.groups()[::2], found.groups()[1::2], strict=True)]
    return all(other <= 2 * size + 5000 for size, other in zip(expected, real, strict=True))


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.quick] if name == "Tutorial.md" else []) for name in EXAMPLES]
)
def test_the_commands_work_and_print_what_the_page_shows(name, tmp_path):
    steps = steps_of(EXAMPLES[name])
    assert any(step.shown for step in steps), "the page has no commands with output"
    if subprocess.run([*ISOLATED, "true"]).returncode:
        pytest.skip("needs the right to create namespaces")
    differences = [
        f"{step.commands}--- the page shows:\n{step.shown}--- the commands print:\n{printed}"
        for step, printed in zip(steps, run_steps(steps, tmp_path), strict=True)
        if step.shown is not None and not matches(step.shown, printed)
    ]
    assert not differences, "\n".join(differences)


def test_the_systemd_check_names_every_production_step() -> None:
    check = (ROOT / "tools/packaging/check-systemd").read_text()
    assert set(re.findall(r'\bstep "([A-Z].*?)"', check)) == set(re.findall(r"\n### (.*)", PRODUCTION))


def test_the_index_lists_guides():
    assert GUIDES


@pytest.mark.parametrize(
    ("printed", "expected"),
    [
        ("pushed site: 1 changed\nsent 900 B in 12 ms (1.0 MB/s)\nroot 0123abcd\npublished   v2\n", True),
        ("pushed site: 1 changed\nsent 1.3 kB in 0.39 s (9 kB/s)\npublished v2\n", True),
        ("pushed site: 2 changed\nsent 1.3 kB in 0.39 s (9 kB/s)\npublished v2\n", False),
        ("pushed site: 1 changed\nsent 1.3 MB in 0.39 s (9 kB/s)\npublished v2\n", False),
        ("pushed site: 1 changed\nsent 1.3 kB in 0.39 s (9 kB/s)\npublished v2\nwarning\n", False),
        ("pushed\nsite: 1 changed\nsent 1.3 kB in 0.39 s (9 kB/s)\npublished v2\n", False),
    ],
)
def test_only_the_varying_parts_may_differ(printed, expected):
    assert matches("pushed …: 1 changed\nsent 1.3 kB in 0.39 s (9 kB/s)\n…\npublished v2\n", printed) == expected
