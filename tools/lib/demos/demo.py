"""What tools/demo shows once the program is built."""

import os
import pathlib
import shlex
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

            def show(*arguments):
                print(f"$ streamdiff {shlex.join(map(str, arguments))}", flush=True)
                print(run(*arguments, server=server).stdout, end="")

            def measure(*arguments):
                print(f"$ streamdiff {shlex.join(map(str, arguments))}", flush=True)
                return run_json(*arguments, server=server)

            say(f"a server on {server.address}: publish and deploy the old version, then the new one")
            deploy = ("deploy", "demo", site, "--once")
            results = {
                "publish old": measure("publish", old, "demo"),
                "deploy old": measure(*deploy),
                "publish new": measure("publish", new, "demo"),
                "deploy new": measure(*deploy),
            }
            print(f"current -> {os.readlink(current)}")
            prove_equal(new, current.resolve())
            run("verify", current, "--keyspace", "demo", server=server)
            roots = {results["publish new"]["root"], results["deploy new"]["root"], keyspace(server, "demo")["root"]}
            require(len(roots) == 1, f"roots differ: {sorted(roots)}")
            print(f"root of the source, of the deployed tree and of the server: {roots.pop()}")

            say("roll back to the old version, and deploy that")
            show("rollback", "demo")
            results["deploy rollback"] = measure(*deploy)
            print(f"current -> {os.readlink(current)}")
            prove_equal(old, current.resolve())
            show("version", "log", "--keyspace", "demo")

            table(results)
            up, down = (results[step]["bytes_sent"] + results[step]["bytes_received"] for step in ("publish new", "deploy new"))
            print(
                f"\nThe new version of the {results['publish new']['bytes_logical'] / 1e6:.0f} MB tree took {up / 1e6:.1f} MB to publish.\n"
                f"It took {down / 1e6:.1f} MB to deploy, {PATCHED if results['deploy new']['patches'] else COMPARED}."
            )
            require(server.stop() == 0, "the server did not end well")


if __name__ == "__main__":
    try:
        demo()
    except Failure as failure:
        sys.exit(f"FAILED demo: {failure}")
