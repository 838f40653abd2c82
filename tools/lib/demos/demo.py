"""What tools/demo shows once the program is built. With `--fetch`, it only brings its input into the cache."""

import filecmp
import os
import pathlib
import re
import shlex
import subprocess
import sys
import time
from typing import Any, NamedTuple

from background_command import BackgroundCommand
from demo_output import explain_missing_speeds, print_output, readable, speed
from streamdiff_tools import BINARY, Failure, Server, keyspace, require, run, run_json, scratch, trees

OWN_DIRECTORY = """\
export PATH={programs}:"$PATH"
mine=YOUR_DIRECTORY work=$(mktemp -d)
streamdiff serve --data-dir "$work/data" &> "$work/server.log" & server=$!
streamdiff status --wait
streamdiff publish "$mine" site
streamdiff deploy site "$work/machine" &> "$work/machine.log" & machine=$!

# Change a file in your directory, and then:
streamdiff publish "$mine" site
diff -r "$mine" "$work/machine/current"    # finds nothing
streamdiff rollback site
diff -r "$mine" "$work/machine/current"    # shows your change

kill $machine $server; wait $machine $server; rm -rf "$work"
"""


class Step(NamedTuple):
    name: str
    changed: list[int]  # The size of each new or changed file.
    uploaded: str
    downloaded: int
    seconds: float


def say(text):
    print(f"\n== {text}", flush=True)


def describe(tree):
    files = links = size = 0
    for folder, _, names in os.walk(tree):
        for path in (os.path.join(folder, name) for name in names):
            links += os.path.islink(path)
            files += not os.path.islink(path)
            size += os.lstat(path).st_size
    return f"{files:,} files, {links:,} links, {readable(size)}"


def listing(tree):
    """Path -> mode, type included, of everything in the tree."""
    found = {}
    for folder, folders, names in os.walk(tree):
        for name in folders + names:
            path = os.path.join(folder, name)
            found[os.path.relpath(path, tree)] = os.lstat(path).st_mode
    return found


def prove_equal(tree, pulled):
    done = subprocess.run(["diff", "-r", "--no-dereference", tree, pulled], capture_output=True, text=True)
    require(done.returncode == 0, f"diff -r:\n{done.stdout[:2000]}{done.stderr}")
    require(listing(tree) == listing(pulled), "types or modes differ")
    print("diff -r finds nothing; types and modes are equal")


def changed_files(before: pathlib.Path | None, after: pathlib.Path) -> list[int]:
    def is_unchanged(path: pathlib.Path) -> bool:
        former = before and before / path.relative_to(after)
        return bool(former and former.is_file() and filecmp.cmp(former, path, shallow=False))

    files = [path for path in after.rglob("*") if path.is_file() and not path.is_symlink()]
    return [path.stat().st_size for path in files if not is_unchanged(path)]


def table(steps: list[Step]) -> None:
    row = "{:<14} {:>20} {:>11} {:>10} {:>11}" + speed(" {:>8}")
    print(row.format("", "new or changed files", "their size", "uploaded", "downloaded", "seconds"))
    for name, changed, uploaded, downloaded, seconds in steps:
        print(row.format(name, f"{len(changed):,}", readable(sum(changed)), uploaded, readable(downloaded), f"{seconds:.2f}"))


def show(server: Server, *arguments: object) -> str:
    print(f"$ streamdiff {shlex.join(map(str, arguments))}", flush=True)
    printed = run(*arguments, server=server).stdout
    print_output(printed)
    return printed


def uploaded_by(summary: str) -> str:
    sent = re.search(r"([\d.]+ \w*B) sent", summary)
    require(sent, f"publish has not said what it sent: {summary}")
    return sent[1]


def round_of(machine: BackgroundCommand, number: int) -> Any:
    """Waits for the result of the machine's switch with this number."""
    machine.wait_until(lambda: len(machine.lines()) >= number, f"switch {number} of the machine")
    return machine.lines()[number - 1]


def ship(server: Server, old: pathlib.Path, new: pathlib.Path, site: pathlib.Path) -> list[Step]:
    current = site / "current"
    steps: list[Step] = []

    def finish(name: str, before: pathlib.Path | None, after: pathlib.Path, uploaded: str, start: float) -> Any:
        result = round_of(machine, len(steps) + 1)
        seconds = time.monotonic() - start
        steps.append(Step(name, changed_files(before, after), uploaded, result["bytes_received"], seconds))
        print(f"current -> {os.readlink(current)}")
        prove_equal(after, current.resolve())
        return result

    say(f"each command gets --server {server.address}. Publish the old version, and start a machine that follows it")
    start = time.monotonic()
    print(f"$ streamdiff publish {shlex.quote(str(old))} demo", flush=True)
    uploaded = readable(run_json("publish", old, "demo", server=server)["bytes_sent"])
    deploy = ("deploy", "demo", site, "--name", "web-1")
    print(f"$ streamdiff {shlex.join(map(str, deploy))} &", flush=True)
    with BackgroundCommand(site.parent, *deploy, "--json", server=server, stdin=subprocess.DEVNULL) as machine:
        finish("first version", None, old, uploaded, start)
        run("rollout", "wait", "v1", "--count=1", "--keyspace=demo", server=server)

        say("publish the new version")
        start = time.monotonic()
        summary = show(server, "publish", new, "demo")
        require("1 of 1 machine runs v2" in summary, "publish has not reported the machine")
        deployed = finish("new version", old, new, uploaded_by(summary), start)
        for tree in (new, current):
            run("verify", tree, "--keyspace", "demo", server=server)
        require(deployed["root"] == keyspace(server, "demo")["root"], "the machine has another root than the server")
        print(f"root of the source, of the deployed tree and of the server: {deployed['root']}")
        if not deployed["patches"]:
            print("The server needed over five seconds to encode its patch, so the machine compared the versions instead.")

        say("roll back")
        start = time.monotonic()
        require("1 of 1 machine runs v1" in show(server, "rollback", "demo"), "rollback has not reported the machine")
        finish("rollback", new, old, "-", start)
        show(server, "status", "demo")
    return steps


def fetch() -> tuple[pathlib.Path, pathlib.Path, str]:
    return trees("5.2", "5.2.7", "Django")


def demo():
    say("input")
    old, new, name = fetch()
    print(f"{name}, old: {describe(old)}\n{name}, new: {describe(new)}")
    with scratch() as work, Server(pathlib.Path(work, "data")) as server:
        steps = ship(server, old, new, pathlib.Path(work, "site"))
        require(server.stop() == 0, "the server did not end well")
    say("what each step has cost")
    table(steps)
    print("\nDeleted files are not counted. On a link as fast as this one, the controller hardly compresses a first copy.")
    explain_missing_speeds()
    say("try it with a directory of your own")
    print(OWN_DIRECTORY.format(programs=shlex.quote(str(BINARY.parent))), end="")


if __name__ == "__main__":
    try:
        fetch() if sys.argv[1:] == ["--fetch"] else demo()
    except Failure as failure:
        sys.exit(f"FAILED demo: {failure}")
