"""Transfers over a link of linklab for the benches of the adaptive controller: links, data, one run and its goodput."""

import json
import os
import pathlib
import random
import resource
import shutil
import subprocess
import time

from lab import command, served
from memory import Sampler
from streamdiff_tools import BINARY, Failure, cache_directory, require, trees

# Name: round trip, rate, loss, and the rate in bytes a second.
LINKS = {
    "loopback": None,
    "rack": ("1ms", "1gbit", "0%", 125e6),
    "metro": ("5ms", "300mbit", "0%", 37.5e6),
    "zones": ("20ms", "100mbit", "0.1%", 12.5e6),
    "continent": ("80ms", "50mbit", "0.5%", 6.25e6),
    "mobile": ("150ms", "5mbit", "2%", 0.625e6),
    "satellite": ("600ms", "10mbit", "1%", 1.25e6),
}
KINDS = ("json", "entries", "libraries", "random")
# Plain over wire, at most, about: how much data a run needs.
RATIOS = {"json": 14, "entries": 5, "libraries": 4.5, "random": 1}
# What a push brings through on two cores, about: in bytes a second, and of short entries.
MOST_PLAIN = 160e6
MOST_ENTRIES = 15e6


def rtt(link):
    return 0.0001 if LINKS[link] is None else float(LINKS[link][0].removesuffix("ms")) / 1000


def flags(link):
    round_trip, rate, loss, _ = LINKS[link]
    return ["--rtt", round_trip, "--rate", rate, "--loss", loss]


def _copies(work, name, files, size):
    """A directory of hard links to `files`, again and again until they come to `size`."""
    target = work / name
    total = number = 0
    while total < size:
        for index, path in enumerate(files):
            copy = target / f"{number}" / f"{index // 500}" / f"{index}-{path.name}"
            copy.parent.mkdir(parents=True, exist_ok=True)
            try:
                os.link(path, copy)
            except OSError:
                shutil.copyfile(path, copy)
            total += path.stat().st_size
            if total >= size:
                break
        number += 1
    return target


def source(kind, size, step=16 << 20):
    """Something to push, of `size` plain bytes or up to `step` more; kept in the cache."""
    work = cache_directory() / "adapt"
    work.mkdir(exist_ok=True)
    size = int(size) // step * step + step
    made = work / f"{kind}-{size >> 20}"
    if made.exists():
        return made
    partial = f"{made.name}.part{os.getpid()}"
    if kind == "entries":
        generator = random.Random(7)
        with open(work / partial, "w") as out:
            while out.tell() < size:
                number = generator.getrandbits(40)
                value = f"{generator.choice('abcdef')}{number % 97} visits {number % 1000} {generator.getrandbits(64):x}"
                out.write(json.dumps({"key": f"user/{number:012}", "value": value}) + "\n")
        path = work / partial
    elif kind == "json":
        files = [path for path in sorted(trees()[1].rglob("*")) if path.is_file() and not path.is_symlink()]
        path = _copies(work, partial, files, size)
    elif kind == "libraries":
        found = [path for path in sorted(pathlib.Path("/usr/lib").rglob("*.so*")) if path.is_file() and not path.is_symlink()]
        path = _copies(work, partial, [each for each in found if each.stat().st_size < 64 << 20], size)
    else:
        path = work / partial
        path.mkdir()
        for number in range(size // (16 << 20)):
            with open(path / str(number), "wb") as out:
                out.write(random.Random(number).randbytes(16 << 20))
    path.rename(made)
    return made


def size_for(link, kind, seconds):
    most = MOST_ENTRIES if kind == "entries" else MOST_PLAIN
    plain = most if LINKS[link] is None else min(most, LINKS[link][3] * RATIOS[kind])
    return plain * seconds


class Run:
    """A push through `lab` (or on loopback) to a fresh server, for `seconds` at most from its first decision: it sorts a file
    before. What it came to is in a trace.

    `during` is called with the moment when the push was started and the trace's path; it may return another moment from
    which `seconds` count."""

    def __init__(self, lab, work, kind, data, settings, seconds, during=None):
        work = pathlib.Path(work)
        state, trace = work / "state", work / "trace"
        shutil.rmtree(state, ignore_errors=True)
        trace.unlink(missing_ok=True)
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        with served(lab, state) as (server, to):
            started = time.monotonic()
            push = subprocess.Popen(
                command(lab, BINARY, "push", data, *to, "--json", "--trace", trace, *settings),
                stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
            with Sampler(push.pid) as pushing, Sampler(server.pid) as serving:
                try:
                    while push.poll() is None and not (trace.exists() and trace.stat().st_size):
                        if time.monotonic() > started + 120:
                            push.kill()
                            raise Failure("a push made no decision within two minutes")
                        time.sleep(0.01)
                    if not during:
                        started = time.monotonic()
                    else:
                        started = during(started, trace) or started
                    out, said = push.communicate(timeout=max(0.1, seconds + started - time.monotonic()))
                    require(push.returncode == 0, f"push {' '.join(settings)}: exit {push.returncode}: {said}")
                    self.whole = json.loads(out)["seconds"]
                except subprocess.TimeoutExpired:
                    push.terminate()  # a shell may have us ignore SIGINT
                    push.communicate()
                    self.whole = None
            # The peaks of both, in bytes of anonymous memory.
            self.memory = (pushing.peak, serving.peak)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        # Of both, in seconds.
        self.processor = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
        with open(trace) as lines:
            self.steps = [step for step in map(json.loads, lines) if step["kind"] == "decision"]

    def goodput(self, start, end=None):
        """Plain bytes a second that were acknowledged between two moments of the session, in seconds."""
        sending = [step for step in self.steps if step["source_wait_ns"] < 45e6]
        require(sending, "nothing was sent")
        last = min(end or 1e9, sending[-1]["time_ns"] / 1e9)
        count = sum(step["acknowledged_bytes"] for step in self.steps if start < step["time_ns"] / 1e9 <= last)
        require(last > start, f"the transfer was over after {last:.1f} s, before it was looked at ({start:.1f} s)")
        return count / (last - start)

    @property
    def last(self):
        return self.steps[-1]
