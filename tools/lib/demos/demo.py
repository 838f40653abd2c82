"""What tools/demo shows once the program is built."""

import os
import pathlib
import subprocess
import sys

from streamdiff_tools import Failure, Server, keyspace, require, run, run_json, scratch, trees

PATCHED = "as a patch that the server encodes once for all clients"
COMPARED = "by a comparison, because this machine needed over five seconds to encode the patch"


def say(text):
    print(f"\n== {text}", flush=True)


def describe(tree):
    files = links = size = 0
    for folder, _, names in os.walk(tree):
        for path in (os.path.join(folder, name) for name in names):
            links += os.path.islink(path)
            files += not os.path.islink(path)
            size += os.lstat(path).st_size
    return f"{files:,} files, {links:,} links, {size / 1e6:.0f} MB"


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


def table(results):
    row = "{:<15} {:>15} {:>13} {:>12} {:>12} {:>8} {:>8}"
    print("\n" + row.format("", "entries changed", "logical B", "sent B", "received B", "seconds", "MB/s"))
    for step, result in results.items():
        rate = result["bytes_logical"] / 1e6 / max(result["seconds"], 1e-6)
        numbers = [result[name] for name in ("entries_changed", "bytes_logical", "bytes_sent", "bytes_received")]
        seconds = f"{result['seconds']:.3f}"
        print(row.format(step, *(f"{number:,}" for number in numbers), seconds, f"{rate:.1f}"))


def demo():
    say("input")
    old, new, name = trees()
    print(f"{name}, old: {describe(old)}\n{name}, new: {describe(new)}")
    with scratch() as work:
        work = pathlib.Path(work)
        with Server(work / "data") as server:
            site, current = work / "site", work / "site/current"

            def transfer(*arguments):
                return run_json(*arguments, "--atomic", "--keyspace", "demo", server=server)

            def version(*arguments):
                print(run("version", *arguments, "--keyspace", "demo", server=server).stdout, end="")

            say(f"a server on {server.address}: publish and deploy the old version, then the new one")
            # On loopback, the controller would choose neither deltas nor compression.
            as_on_slow_link = ("--delta", "always", "--policy", "fixed", "--level", "6")
            results = {
                "push old": transfer("push", old, "--tag", "old"),
                "pull old": transfer("pull", site),
                "push new": transfer("push", new, "--tag", "new", *as_on_slow_link),
                "pull new": transfer("pull", site, "--delta", "always"),
            }
            print(f"current -> {os.readlink(current)}")
            prove_equal(new, current.resolve())
            run("verify", current, "--keyspace", "demo", server=server)
            roots = {results["push new"]["root"], results["pull new"]["root"], keyspace(server, "demo")["root"]}
            require(len(roots) == 1, f"roots differ: {sorted(roots)}")
            print(f"root of the push, of what was pulled and of the server: {roots.pop()}")

            say("revert to the old version, and deploy that")
            version("revert", "old")
            results["pull reverted"] = transfer("pull", site, "--delta", "always")
            print(f"current -> {os.readlink(current)}")
            prove_equal(old, current.resolve())
            version("log")

            table(results)
            push, pull = (results[step]["bytes_sent"] + results[step]["bytes_received"] for step in ("push new", "pull new"))
            print(
                f"\nThe new version of the {results['push new']['bytes_logical'] / 1e6:.0f} MB tree took {push / 1e6:.1f} MB"
                f" to push, with {' '.join(as_on_slow_link)}.\n"
                f"It took {pull / 1e6:.1f} MB to pull, {PATCHED if results['pull new']['patches'] else COMPARED}."
            )
            require(server.stop() == 0, "the server did not end well")


if __name__ == "__main__":
    try:
        demo()
    except Failure as failure:
        sys.exit(f"FAILED demo: {failure}")
