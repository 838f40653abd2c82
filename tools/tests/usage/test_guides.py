"""Runs the commands of the manual and the README, and compares the output that they show.

One Bash runs a page's `sh` blocks unchanged and in order, in network and PID namespaces of its own. Every command must
succeed, so a page shows a failure as `COMMAND || echo "exit code $?"`. `page_examples` describes the wildcards in
a page's output, and the comments that direct this test.

The shell starts in an empty directory, with the functions of `page_shell.sh`, and its jobs end with the page.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from generated_weights import fine_tuned, numbers
from local_files import write_tree
from manual_pages import MANUAL
from page_examples import Step, matches, steps_of
from streamdiff_tools import BINARY, ROOT

pytestmark = pytest.mark.quick

PAGES = {path.name: path.read_text() for path in sorted(MANUAL.glob("*.md"))}
# The manual's index has the same file name as the project's README.
PAGES |= {"index": PAGES["README.md"], "README.md": (ROOT / "README.md").read_text()}
GUIDES = [name for name, page in PAGES.items() if re.search(r"(?<!-->)\n *```sh\n", page)]

# When the shell ends, the kernel ends every other process in its PID namespace.
ISOLATED = ["unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"]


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
    # A link would leave the virtual environment, which has grpcio.
    (work / "bin/python3").write_text(f'#!/bin/sh\nexec "{sys.executable}" -B "$@"\n')
    (work / "bin/python3").chmod(0o755)
    if any("hf download" in step.commands for step in steps):
        fill_model_cache(work)
    logs = [work / f"step-{number}.log" for number in range(len(steps))]
    script = Path(__file__).with_name("page_shell.sh").read_text()
    script += "".join(f"exec > '{log}' 2>&1\n{step.commands}" for step, log in zip(steps, logs, strict=True))
    environment = {"PATH": f"{work}/bin:{os.environ['PATH']}", "HOME": work, "TMPDIR": work, "LC_ALL": "C.UTF-8"}
    environment |= {"STREAMDIFF_LOG_PREFILL": "off", "STREAMDIFF_SOURCE": ROOT}
    command = [*ISOLATED, "bash", "-c", script]
    try:
        code = subprocess.run(command, cwd=work, env=environment, stdin=subprocess.DEVNULL, timeout=300).returncode
    except subprocess.TimeoutExpired:
        code = "a timeout"
    printed = [log.read_text() for log in logs if log.exists()]
    transcript = "\n".join(step.commands + output for step, output in zip(steps, printed, strict=False))
    assert code == 0, f"the last of these steps ended with {code}:\n{transcript}"
    return printed


@pytest.mark.parametrize("name", GUIDES)
def test_the_commands_work_and_print_what_the_page_shows(name, tmp_path):
    steps = [step for step in steps_of(PAGES[name]) if step.runs_with_page]
    assert any(step.shown for step in steps), "the page has no commands with output"
    if subprocess.run([*ISOLATED, "true"]).returncode:
        pytest.skip("needs the right to create namespaces")
    differences = [
        f"{step.commands}--- the page shows:\n{step.shown}--- the commands print:\n{printed}"
        for step, printed in zip(steps, run_steps(steps, tmp_path), strict=True)
        if step.shown is not None and not matches(step.shown, printed)
    ]
    assert not differences, "\n".join(differences)


@pytest.mark.parametrize("name", PAGES)
def test_each_block_has_a_test_that_reads_its_page(name):
    for step in steps_of(PAGES[name]):
        if step.runner:
            assert name in (ROOT / step.runner).read_text(), f"{step.runner} does not read the page"
        elif step.runs_with_page:
            assert name in GUIDES


def test_comments_direct_the_test():
    page = (
        "```sh\na\n```\n<!-- test: b -->\n```text\nA\n```\n<!-- run by t -->\n```sh\nc\n```\n1.\n  ```sh\n  d\n  ```\n"
    )
    assert steps_of(page) == [Step("a\n", "A\n"), Step("b\n"), Step("c\n", runner="t"), Step("d\n")]


@pytest.mark.parametrize("language", ["", "bash", "console", "text"])
def test_no_block_escapes_unnoticed(language):
    with pytest.raises(ValueError, match="streamdiff status"):
        steps_of(f"```{language}\nstreamdiff status\n```\n")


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
