"""tools/demo --repo: backs a group up to a directory, destroys the group, and restores it from the backup."""

import contextlib
import json
import os
import shutil
import sys
from pathlib import Path

from demo import describe, prove_equal, say
from demo_output import explain_missing_speeds, print_output
from replica_group import Group
from streamdiff_tools import Failure, Server, ndjson, require, run, scratch, status, trees


def show(*arguments: object, server: Group | Server | None = None) -> None:
    say(f"streamdiff {' '.join(map(str, arguments))}")
    done = run(*arguments, server=server)
    print_output(done.stderr + done.stdout)


def roots(server: Server) -> dict[str, str]:
    return {each["name"]: each["root"] for each in status(server)["keyspaces"]}


def demo(old: Path, new: Path) -> None:
    show("repo", "keygen", "backup.key")
    key = ("--sign-key", "backup.key")
    show("repo", "init", "backups", *key)

    Path("group").mkdir()
    with Group(Path("group").resolve(), election=None) as group:
        say(f"a group of three, with a tree ({describe(old)}) and 100,000 keys")
        group.leader()
        ndjson("users.ndjson", 100_000)
        run("push", old, "--keyspace", "tree", server=group)
        run("push", "users.ndjson", "--keyspace", "users", server=group)
        show("repo", "backup", "backups", "--all", *key, server=group)

        say("a new release of the tree, and one changed key")
        run("push", new, "--keyspace", "tree", server=group)
        run("put", "user/000000007", "changed after the first backup", "--keyspace", "users", server=group)
        show("repo", "backup", "backups", "--all", *key, server=group)
        expected = roots(group.leader())

    say("all three members are killed, and their data directories deleted")
    shutil.rmtree("group")
    show("repo", "log", "backups", *key)
    show("repo", "verify", "backups", *key)
    show("repo", "restore", "backups", "--data-dir", "restored", *key)

    with Server(Path("restored").resolve()) as server:
        say("the restored server, which `member add` can grow into a group")
        found = roots(server)
        require(found == expected, f"the roots differ: {json.dumps(found)}, not {json.dumps(expected)}")
        print(f"the roots of {' and '.join(sorted(found))} are those of the lost group")
        show("get", "user/000000007", "--keyspace", "users", server=server)
        show("pull", "copy", "--keyspace", "tree", server=server)
        prove_equal(new, Path("copy"))
    explain_missing_speeds()


if __name__ == "__main__":
    try:
        first, second, _ = trees()
        with scratch() as directory, contextlib.chdir(directory):
            os.environ["XDG_STATE_HOME"] = directory
            demo(first, second)
    except Failure as failure:
        sys.exit(f"FAILED demo: {failure}")
