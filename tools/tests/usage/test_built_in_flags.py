"""`--version` and `-h` never let a command end with 0 in place of its work."""

import os

import pytest

from streamdiff_tools import run


@pytest.mark.parametrize(
    ("arguments", "advice"),
    [
        (["push", "site", "--version", "1.2.3"], "--tag"),
        (["push", "--version=1.2.3"], "--tag"),
        (["push", "--version", "--", "-site"], "--tag"),
        (["push", os.fsdecode(b"site\xff"), "--version"], "--tag"),
        (["pull", "web", "--version", "v1"], "--at"),
        (["deploy", "site", "web", "--version", "v1"], "--at"),
        (["verify", "--version", "v1"], "--at"),
        (["rollout", "wait", "--version", "v1", "--count", "3"], "--at"),
        (["version", "revert", "--version", ""], "--at"),
        (["snapshot", "restore", "backup", "--version"], "--versions?"),
        (["--version", "push", "site"], "--tag"),
        (["push", "site", "-avh"], "'-avh'"),
        (["put", "level", "-high"], "then --,"),
    ],
)
def test_a_misplaced_flag_is_wrong_usage(arguments, advice):
    done = run(*arguments, codes=(64,))
    assert not done.stdout and advice in done.stderr.splitlines()[0]


def test_the_release_and_the_help_are_still_printed():
    release = run("--version").stdout
    assert release[0].isdigit()
    for command in (["push"], ["rollout", "wait"], ["status", "--json"]):
        assert run(*command, "--version").stdout == release
    for arguments in (["push", "site", "-h"], ["help", "push"], ["push", "-vh", "--help"]):
        assert "USAGE: streamdiff push" in run(*arguments).stdout
