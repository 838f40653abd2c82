"""tools/bench zones: how soon leadership and reads leave a zone whose link degrades.

Three members are in three zones, with the leader's behind a link of 2 ms. Clients write throughout, and every
acknowledged write must be there at the end.

  latency   the link goes to 200 ms; fails if leadership or reads stay for 30 s
  loss      the same with 3 % loss
  mild      100 ms and 0.5 % loss for 15 s; fails if leadership moves
  flapping  200 ms for 5 of every 8 s, while leadership is put back by hand; fails above one transfer a minute
"""

import argparse
import itertools
import multiprocessing
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from lab import Lab, why_not
from streamdiff_grpc import stubs
from streamdiff_tools import main, require, run, scratch, wait_until
from zoned_group import ZonedGroup, behind_link, checked_writes

LIMIT = 30


def transfers(group: ZonedGroup) -> int:
    return int(group.replicas[0].log_text().count("transferred leadership"))


def degrade(group: ZonedGroup, lab: Lab, *link: str) -> str:
    lab.set(*link)
    start = time.monotonic()
    wait_until(lambda: group.status(group.replicas[1])["leader"] > 1, LIMIT, "another leader", pause=0.1)
    leadership = time.monotonic() - start
    while True:
        reads = time.monotonic() - start
        require(reads < LIMIT, f"the degraded zone still serves reads after {LIMIT} s")
        if 1 not in group.readers("get", "key", "--zone", "a"):
            break
    times = group.status(group.replicas[0])["last_transfer"]
    require(times, "leadership moved by an election instead of a transfer")
    phases = ", ".join(f"{phase} {times[f'{phase}_ms']:.0f} ms" for phase in ("freeze", "align", "switch"))
    return f"leadership left after {leadership:.1f} s, reads within {reads:.1f} s; {phases}"


def mild(group: ZonedGroup, lab: Lab) -> str:
    lab.set("--rtt", "100ms", "--loss", "0.5%")
    time.sleep(15)
    member = group.members()[0]
    require(member["state"] == "leader", f"leadership has left: {group.replicas[0].messages()}")
    return f"no transfer; weight {member['weight']:.2f}, {member['latency_ms']:.0f} ms, {member['loss']:.1%} loss"


def flapping(group: ZonedGroup, lab: Lab, seconds: float) -> str:
    start = time.monotonic()
    moments: list[float] = []
    while time.monotonic() - start < seconds:
        for rtt, duration in (("200ms", 5), ("2ms", 3)):
            lab.set("--rtt", rtt)
            end = time.monotonic() + duration
            while time.monotonic() < end:
                moments += [time.monotonic() - start] * (transfers(group) - len(moments))
                time.sleep(0.05)
        group.lead_from(1)
    summary = f"transfers at {[round(moment, 1) for moment in moments]} of {time.monotonic() - start:.0f} s"
    # The minute lies between the starts of two transfers, and the log shows their ends.
    require(moments and all(later - earlier > 59 for earlier, later in itertools.pairwise(moments)), summary)
    return summary


def measure(scenario: str, seconds: float, writers: int) -> str:
    with scratch() as work, behind_link(Path(work)) as (group, lab):
        run("put", "key", "value", server=group)
        with checked_writes(group, stubs(work), writers) as acknowledged:
            result = {
                "latency": lambda: degrade(group, lab, "--rtt", "200ms"),
                "loss": lambda: degrade(group, lab, "--loss", "3%"),
                "mild": lambda: mild(group, lab),
                "flapping": lambda: flapping(group, lab, seconds),
            }[scenario]()
        return f"{result}; all {len(acknowledged)} acknowledged writes are stored"


def bench() -> None:
    known = ["latency", "loss", "mild", "flapping"]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--scenarios", nargs="+", choices=known, default=known)
    parser.add_argument("--seconds", type=float, default=66, help="how long the link flaps")
    parser.add_argument("--writers", type=int, default=4)
    options = parser.parse_args()
    reason = why_not()
    require(reason is None, f"no lab on this machine: {reason}")
    for scenario in options.scenarios:
        # The threads of grpcio stay in the network namespace of their start, so each lab needs a new process.
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
            result = process.submit(measure, scenario, options.seconds, options.writers).result()
        print(f"{scenario}: {result}", flush=True)


if __name__ == "__main__":
    main(bench)
