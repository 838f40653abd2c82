"""What several benches on links of linklab share: named links, random data, and a push with its trace."""

import json
import os
import pathlib
import random
import shutil
import subprocess
import time

from lab import command, served
from streamdiff_tools import BINARY, Failure, cache_directory, require

# Name: round trip, rate and loss.
LINKS = {
    "rack": ("1ms", "1gbit", "0%"),
    "zones": ("20ms", "100mbit", "0.1%"),
    "continent": ("80ms", "50mbit", "0.5%"),
    "mobile": ("150ms", "5mbit", "2%"),
    "satellite": ("600ms", "10mbit", "1%"),
}


def flags(link):
    round_trip, rate, loss = LINKS[link]
    return ["--rtt", round_trip, "--rate", rate, "--loss", loss]


def random_data(size, step=16 << 20):
    """A directory of random files, of `size` bytes or up to `step` more; kept in the cache."""
    work = cache_directory() / "adapt"
    work.mkdir(exist_ok=True)
    size = int(size) // step * step + step
    made = work / f"random-{size >> 20}"
    if made.exists():
        return made
    partial = work / f"{made.name}.part{os.getpid()}"
    partial.mkdir()
    for number in range(size // (16 << 20)):
        (partial / str(number)).write_bytes(random.Random(number).randbytes(16 << 20))
    partial.rename(made)
    return made


class Run:
    """A push through `lab` to a new server, which is stopped after `seconds`. `steps` are the decisions in its trace.

    `during` is called after the first decision, with the moment when the push was started and the trace's path. It may
    return another moment from which `seconds` count."""

    def __init__(self, lab, work, data, settings, seconds, during):
        work = pathlib.Path(work)
        state, trace = work / "state", work / "trace"
        shutil.rmtree(state, ignore_errors=True)
        trace.unlink(missing_ok=True)
        with served(lab, state) as (_, to):
            started = time.monotonic()
            push = subprocess.Popen(
                command(lab, BINARY, "push", data, *to, "--json", "--trace", trace, *settings),
                stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
            try:
                while push.poll() is None and not (trace.exists() and trace.stat().st_size):
                    if time.monotonic() > started + 120:
                        push.kill()
                        raise Failure("a push made no decision within two minutes")
                    time.sleep(0.01)
                started = during(started, trace) or started
                _, said = push.communicate(timeout=max(0.1, seconds + started - time.monotonic()))
                require(push.returncode == 0, f"push {' '.join(settings)}: exit {push.returncode}: {said}")
            except subprocess.TimeoutExpired:
                push.terminate()  # a shell may have us ignore SIGINT
                push.communicate()
        with open(trace) as lines:
            self.steps = [step for step in map(json.loads, lines) if step["kind"] == "decision"]

    @property
    def last(self):
        return self.steps[-1]
