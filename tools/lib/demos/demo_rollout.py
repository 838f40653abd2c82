"""tools/demo --rollout: a broken release stops at the canary, its fix reaches 20 machines, and is moved back.

Then three services behind haproxy take good and broken releases in batches, and no request fails.
"""

import contextlib
import functools
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from background_command import BackgroundCommand
from balanced_shop import BalancedShop
from demo import say
from replica_group import Group
from streamdiff_tools import Failure, require, run, scratch

FLEET = 20
CHECK = 'python3 -m json.tool "$STREAMDIFF_TREE/settings.json" >/dev/null'


def build(settings: str) -> None:
    """The site is this project's manual, with one file of settings that the machines check."""
    shutil.copytree(Path(__file__).parents[3] / "Sources/Documentation", "public", dirs_exist_ok=True)
    Path("public/settings.json").write_text(settings)


def require_settings(machines: list[str], settings: str) -> None:
    found = {Path(name, "current/settings.json").read_text() for name in machines}
    require(found == {settings}, f"the machines have {found}, not {settings}")
    print(f"settings.json on {machines[0]}{f' to {machines[-1]}' if len(machines) > 1 else ''}: {settings}")


def show_command(group: Group, command: str, code: int = 0) -> None:
    print(f"\n$ streamdiff {command}", flush=True)
    done = run(*shlex.split(command), server=group, codes=(code,))
    print((done.stderr + done.stdout).rstrip() + (f"\n(exit code {code})" if code else ""), flush=True)


def demo(group: Group, stack: contextlib.ExitStack) -> None:
    show = functools.partial(show_command, group)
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


def demo_batches(group: Group, shop: BalancedShop) -> None:
    def show(command: str, page: str, code: int = 0) -> None:
        show_command(group, command, code)
        require(shop.pages() == {page}, f"not all machines serve {page}")
        require(not shop.failures, f"requests have failed: {shop.failures}")
        print(f"all three serve {page}; none of {len(shop.answers)} requests has failed")

    publish = "publish ./build shop --batch 1 --bake 1s"
    say("three HTTP services run behind haproxy, and a client keeps sending requests")
    print("each machine runs: streamdiff deploy shop DEST --exec RESTART --health 'curl -fs URL'", flush=True)
    shop.open("v1")

    say("v2 does not start")
    shop.build("v2", "exits")
    show(publish, "v1", code=1)

    say("v3 crashes in its bake")
    shop.build("v3", "crashes")
    show(publish, "v1", code=1)

    say("v4 is good, but the publisher and the leader are killed halfway")
    shop.build("v4")
    print(f"\n$ streamdiff {publish}", flush=True)
    with shop.holding(2) as is_held, shop.start(*publish.split()) as publisher:
        publisher.wait_until(is_held, "the second batch")
        leader = group.leader()
        leader.kill()
    print(f"(killed with member {leader.number}, while the second machine restarts)")
    show(publish, "v4")

    say("the machines go back, one at a time")
    show("rollback shop --batch 1", "v1")


if __name__ == "__main__":
    try:
        with scratch() as directory, contextlib.chdir(directory), contextlib.ExitStack() as running:
            os.environ["XDG_STATE_HOME"] = directory
            members = running.enter_context(Group(Path(directory), election=None))
            members.leader()
            with contextlib.ExitStack() as machines:
                demo(members, machines)
            demo_batches(members, running.enter_context(BalancedShop(Path(directory), members)))
    except Failure as failure:
        sys.exit(f"FAILED demo: {failure}")
