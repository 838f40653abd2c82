"""The commands that the documentation mentions in its prose and tables have the flags that it gives them."""

import re

import pytest

from command_tree import command_flags
from manual_pages import manual_pages
from streamdiff_tools import ROOT


def unknown_flags(page):
    flags = command_flags()
    prose = re.sub(r"```.*?```", "", page, flags=re.DOTALL)
    mentions = re.findall(r"`([^`]+)`", prose) + re.findall(r"^streamdiff .*", page, flags=re.MULTILINE)
    for mention in mentions:
        unquoted = re.sub(r"""'[^']*'|"[^"]*"|\$\(.*?\)""", "", mention)
        words = re.split(r"[|;&#]", unquoted)[0].removeprefix("sudo ").removeprefix("streamdiff ").split()
        command = max((path for path in flags if tuple(words[: len(path)]) == path), key=len)
        if command:
            known = set().union(*(each for path, each in flags.items() if path[: len(command)] == command))
            given = re.findall(r"(?<= )--[a-z][\w-]*", " ".join(words))
            yield from (f"{' '.join(command)} {flag}" for flag in given if flag not in known)


def test_every_mentioned_flag_belongs_to_its_command():
    pages = {path: content.decode() for path, content in manual_pages().items() if path.suffix == ".md"}
    pages["README.md"] = (ROOT / "README.md").read_text()
    wrong = [f"{path}: {flag}" for path, page in pages.items() for flag in unknown_flags(page)]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("page", ["Run `version log\n--json --via x`.", "```sh\nstreamdiff version log --via=x\n```"])
def test_the_flag_of_another_command_is_found(page):
    assert list(unknown_flags(page)) == ["version log --via"]
