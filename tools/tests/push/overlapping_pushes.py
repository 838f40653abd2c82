"""Two and three pushes of differently edited trees overlap, as cron jobs do; some are killed, and names change between
file, link and directory. Pulls into empty directories run beside every push and after every round: each succeeds, and
each path is one of the versions that were pushed, whole. A push that waits reads its SOURCE again when its turn comes.

usage: overlapping_pushes.py [--rounds N] [--pulls N] [--seed S]   (full size: --rounds 200 --pulls 10)
"""

import argparse
import concurrent.futures
import os
import pathlib
import random
import shutil
import signal
import stat
import subprocess
import sys
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from file_trees import read_entries
from proxy_faults import Hold
from streamdiff_tools import BINARY, Server, main, require, require_data, run, run_json, scratch, wait_until
from tcp_proxy import Proxy


def read(root):
    """path: what it is, as bytes of it are compared."""
    return {name: (stat.S_IFMT(entry.mode), entry.content) for name, entry in read_entries(root).items()}


def fill(path, choice, depth=0):
    """Something new under a name: a file of one or many pieces, a link, or a directory of such."""
    kind = choice.random()
    if kind < 0.25 and depth < 3:
        path.mkdir()
        for name in choice.sample(["a", "a-b", "b", "c"], choice.randint(0, 4)):
            fill(path / name, choice, depth + 1)
    elif kind < 0.32:
        path.symlink_to(f"to-{choice.random()}")
    else:
        path.write_bytes(choice.randbytes(choice.choice([0, 200, 40_000, 1_500_000])))


def edit(tree, choice):
    """Replaces some names by something else, and changes large files in the middle."""
    names = sorted(tree.rglob("*"))
    for path in choice.sample(names, min(len(names), choice.randint(2, 8))):
        if not os.path.lexists(path):
            continue
        if path.is_file() and not path.is_symlink() and path.stat().st_size > 100_000 and choice.random() < 0.6:
            with open(path, "r+b") as file:
                file.seek(choice.randrange(100_000))
                file.write(choice.randbytes(200_000))
            continue
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
        if choice.random() < 0.85:
            fill(path, choice, len(path.relative_to(tree).parts))


def start_push(tree, keyspace, server, *flags):
    command = [BINARY, "push", tree, "--keyspace", keyspace, "--server", server.address, *flags]
    return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)


class Rounds:
    def __init__(self, server, work, choice, pulls):
        self.server, self.work, self.choice, self.pulls = server, work, choice, pulls
        self.versions = {}  # path: what was pushed under it
        self.readers = concurrent.futures.ThreadPoolExecutor(pulls)
        self.killed = self.beside = self.waited = 0

    def know(self, tree):
        for path, node in read(tree).items():
            self.versions.setdefault(path, set()).add(node)

    def pull(self, name):
        """A pull into an empty directory."""
        dest = self.work / name
        done = run("pull", dest, "--keyspace", "site", "--accept-loss", "--wait=0s", server=self.server, codes=None)
        require(done.returncode == 0, f"a pull ended with {done.returncode}: {done.stderr}")
        for path, node in read(dest).items():
            require_data(node in self.versions.get(path, ()), f"{path} was pulled as nobody pushed it: {str(node)[:80]}")
        shutil.rmtree(dest)

    def round(self, number, trees):
        for tree in trees:
            (tree / "fresh").unlink(missing_ok=True)
            edit(tree, self.choice)
            (tree / "fresh").write_bytes(self.choice.randbytes(400_000))
            self.know(tree)
        # The first push stands half done while the others meet it. Its `fresh` file alone has more bytes than pass.
        hold = Hold(self.choice.randrange(100_000, 400_000))
        with Proxy(self.server.address, hold) as proxy:
            pushes = [start_push(trees[0], "site", proxy, "--delete-anyway")]
            hold.wait()
            pushes += [start_push(tree, "site", self.server, "--delete-anyway") for tree in trees[1:]]
            pulls = [self.readers.submit(self.pull, f"beside-{number}-0")]
            for push in pushes[1:]:
                said = push.stderr.readline()
                require("is being written by" in said, f"a push beside another said {said!r}")
                self.waited += 1
            # SIGTERM lets a push end its turn; what a kill leaves is taken over after a few seconds.
            victim = pushes[number // 2 % len(pushes)] if number % 2 == 0 else None
            if victim:
                victim.send_signal(signal.SIGTERM)
            hold.resume()
            while len(pulls) < self.pulls and any(push.poll() is None for push in pushes):
                pulls.append(self.readers.submit(self.pull, f"beside-{number}-{len(pulls)}"))
                time.sleep(self.choice.random() * 0.1)
            for push in pushes:
                said = push.communicate(timeout=120)[1]
                self.killed += push.returncode == -signal.SIGTERM
                require(push.returncode == 0 or push is victim, f"a push ended with {push.returncode}: {said}")
        for pull in pulls:
            pull.result()
        self.beside += len(pulls)
        self.pull(f"after-{number}")


def killed(server, work, choice):
    """After kill -9 a waiting push gets its turn, and reads its SOURCE again; a pull meanwhile succeeds."""
    tree = work / "slow"
    tree.mkdir()
    for number in range(12):
        (tree / str(number)).write_bytes(choice.randbytes(300_000))
    proxy = Proxy(server.address, Hold(2_000_000))
    push = start_push(tree, "slow", proxy)
    wait_until(lambda: any(k["name"] == "slow" for k in run_json("status", server=server)["keyspaces"]), 30, "a push")
    refused = run("push", tree, "--keyspace", "slow", "--wait", "0s", server=server, codes=(1,))
    require(f"process {push.pid}" in refused.stderr, f"the writer is not named: {refused.stderr}")
    run("pull", work / "slow-back", "--keyspace", "slow", "--accept-loss", "--wait=0s", server=server)
    waiting = start_push(tree, "slow", server, "--wait", "60s")
    wait_until(lambda: "waiting" in waiting.stderr.readline(), 30, "a push that says that it waits")
    # What is written while it waits is pushed too.
    (tree / "late").write_text("written while the push waited")
    push.kill()
    push.communicate()
    proxy.close()
    said = waiting.communicate(timeout=120)[1]
    require(waiting.returncode == 0, f"the next push ended with {waiting.returncode}: {said}")
    run("verify", tree, "--keyspace", "slow", server=server)


def law():
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=12)
    parser.add_argument("--pulls", type=int, default=4, help="started while a round's pushes run")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    choice = random.Random(options.seed)
    with scratch() as work:
        work = pathlib.Path(work)
        with Server(work / "data") as server:
            trees = [work / f"tree-{n}" for n in range(3)]
            trees[0].mkdir()
            for name in "abcdefgh":
                fill(trees[0] / name, choice)
            (trees[0] / "large").write_bytes(choice.randbytes(3_000_000))
            for tree in trees[1:]:
                shutil.copytree(trees[0], tree, symlinks=True)
            run("push", trees[0], "--keyspace", "site", server=server)
            rounds = Rounds(server, work, choice, options.pulls)
            rounds.know(trees[0])
            # The killed writer has its own keyspace, so the rounds run while its turn expires.
            with concurrent.futures.ThreadPoolExecutor(1) as pool:
                takeover = pool.submit(killed, server, work, random.Random(options.seed))
                for number in range(options.rounds):
                    rounds.round(number, trees[: choice.randint(2, 3)])
                takeover.result()
            require(server.stop() == 0, "the server did not stop well")
        run("check", "--data-dir", work / "data")
    require(rounds.waited > 0, "no two pushes met")
    require(rounds.killed > 0, "no push was ended by a signal")
    return (
        f"{options.rounds} rounds, {rounds.waited} pushes waited for another, {rounds.killed} ended by a signal, "
        f"{rounds.beside} pulls beside them, each path a whole version"
    )


if __name__ == "__main__":
    main(law)
