"""tools/demo --rollout: a broken release stops at the canary, its fix reaches 20 machines, and is moved back."""

import contextlib
import os
import shlex
import shutil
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
    shutil.copytree(Path(__file__).parents[3] / "Sources/streamdiff/CommandLine.docc", "site", dirs_exist_ok=True)
    Path("site/settings.json").write_text(settings)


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
    show("push site --atomic --tag stable")
    show("version tag stable canary")
    print(f"\neach machine runs: streamdiff pull DEST --atomic --follow --at CHANNEL --check '{CHECK}'")
    for name in ["canary-1", *fleet]:
        channel = "stable" if name in fleet else "canary"
        pull = ("pull", name, "--atomic", "--follow", "--at", channel, "--name", name, "--check", CHECK)
        stack.enter_context(BackgroundCommand(Path.cwd(), *pull, server=group))
    show(f"rollout wait v1 --count {FLEET + 1}")

    say("v2 has a syntax error, and fails the canary's check")
    build(broken)
    show("push site --tag canary --move")
    show("rollout wait v2 --channel canary --count 1", code=1)
    show("rollout status")
    require_settings(["canary-1"], first)

    say("v3 fixes it, and is promoted")
    build(fixed)
    show("push site --tag canary --move")
    show("rollout wait v3 --channel canary --count 1")
    show("version tag v3 stable --move --if-version v1")
    show(f"rollout wait v3 --channel stable --count {FLEET}")
    require_settings(fleet, fixed)

    say("the channel moves back")
    show("version rollback stable --message 'too many workers'")
    show(f"rollout wait stable --count {FLEET}")
    require_settings(fleet, first)
    show("version moves stable")
    show("rollout status")


if __name__ == "__main__":
    try:
        with scratch() as directory, contextlib.chdir(directory), contextlib.ExitStack() as running:
            os.environ["XDG_STATE_HOME"] = directory
            members = running.enter_context(Group(Path(directory), election=None))
            members.leader()
            demo(members, running)
    except Failure as failure:
        sys.exit(f"FAILED demo: {failure}")
