"""tools/demo --rollout: a broken release stops at the canary, its fix reaches 20 machines, and is moved back."""

import contextlib
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from background_command import BackgroundCommand
from demo import say
from replica_group import Group
from streamdiff_tools import Failure, require, run, scratch

FLEET = 20
CHECK = 'python3 -m json.tool "$STREAMDIFF_TREE/settings.json" >/dev/null'


def build(settings: str) -> None:
    """The site is this project's manual, with one file of settings that the machines check."""
    shutil.copytree(Path(__file__).parents[3] / "Sources/streamdiff/CommandLine.docc", "public", dirs_exist_ok=True)
    Path("public/settings.json").write_text(settings)


def require_settings(machines: list[str], settings: str) -> None:
    found = {Path(name, "current/settings.json").read_text() for name in machines}
    require(found == {settings}, f"the machines have {found}, not {settings}")
    print(f"settings.json on {machines[0]}{f' to {machines[-1]}' if len(machines) > 1 else ''}: {settings}")


def demo(group: Group, stack: contextlib.ExitStack) -> None:
    def show(command: str, code: int = 0) -> None:
        print(f"\n$ streamdiff {command}", flush=True)
        done = run(*shlex.split(command), server=group, codes=(code,))
        print((done.stderr + done.stdout).rstrip() + (f"\n(exit code {code})" if code else ""), flush=True)

    first, broken, fixed = '{"workers": 4}', '{"workers": 8,}', '{"workers": 8}'
    fleet = [f"web-{number}" for number in range(1, FLEET + 1)]
    say(f"v1 runs on a canary and on {FLEET} machines")
    build(first)
    show("publish ./public site")
    show("version tag stable canary --keyspace site")
    print(f"\neach machine runs: streamdiff deploy site:CHANNEL DEST --check '{CHECK}'")
    for name in ["canary-1", *fleet]:
        channel = "stable" if name in fleet else "canary"
        deploy = ("deploy", f"site:{channel}", name, "--name", name, "--check", CHECK)
        stack.enter_context(BackgroundCommand(Path.cwd(), *deploy, server=group, stdin=subprocess.DEVNULL))
    show(f"rollout wait v1 --count {FLEET + 1} --keyspace site")

    say("v2 has a syntax error, and fails the canary's check")
    build(broken)
    show("publish ./public site --via canary", code=1)
    show("rollout status --keyspace site")
    require_settings(["canary-1"], first)
    require_settings(fleet, first)

    say("v3 fixes it, and is promoted")
    build(fixed)
    show("publish ./public site --via canary")
    require_settings(fleet, fixed)

    say("the channel moves back")
    show("rollback site --message 'too many workers'")
    require_settings(fleet, first)
    show("version moves stable --keyspace site")
    show("rollout status --keyspace site")


if __name__ == "__main__":
    try:
        with scratch() as directory, contextlib.chdir(directory), contextlib.ExitStack() as running:
            os.environ["XDG_STATE_HOME"] = directory
            members = running.enter_context(Group(Path(directory), election=None))
            members.leader()
            demo(members, running)
    except Failure as failure:
        sys.exit(f"FAILED demo: {failure}")
