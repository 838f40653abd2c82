"""tools/bench routes [--first N] [--seeds N]: runs seeded updates on every route of a transfer, with the guard on.

The routes of a family must give the same exit code and the same files, and a refusal must change nothing.
A release after a rollback or to a new channel must also send about as few bytes as a plain one.
`tools/test --full` runs a few of the seeds.
"""

import argparse
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from release_routes import ReleaseRoutes
from route_updates import Outcome, Routes, disagreements, generate
from streamdiff_tools import Server, main, require, scratch
from verdicts import Failure

# Each command mostly waits for a disk.
SEEDS_AT_ONCE = 4


def run_seed(seed: int) -> tuple[dict[str, dict[str, Outcome]], list[str]]:
    with scratch() as work, Server(Path(work) / "data", environment={"STREAMDIFF_LOG_PREFILL": "off"}) as server:
        try:
            families = Routes(generate(seed), server, Path(work)).run()
            families |= ReleaseRoutes(generate(seed), server, Path(work) / "verbs").run()
        except Failure as failure:
            return {}, [str(failure)]
    return families, disagreements(families)


def bench() -> str:
    parser = argparse.ArgumentParser(prog="tools/bench routes")
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--seeds", type=int, default=200)
    options = parser.parse_args()
    seeds = range(options.first, options.first + options.seeds)
    counts: dict[str, Counter[str]] = {}
    failed = []
    with ThreadPoolExecutor(SEEDS_AT_ONCE) as pool:
        for seed, (families, faults) in zip(seeds, pool.map(run_seed, seeds), strict=True):
            for fault in faults:
                print(f"seed {seed}: {fault}", flush=True)
            failed += [seed] * bool(faults)
            for outcomes in families.values():
                for route, outcome in outcomes.items():
                    result = "refused" if outcome.code else "patched" if outcome.is_patched else "compared"
                    counts.setdefault(route, Counter())[result] += 1
    print("| route | compared | patched | refused |\n|---|---|---|---|")
    for route, count in counts.items():
        print(f"| {route} | {count['compared']} | {count['patched']} | {count['refused']} |")
    require(not failed, f"the routes disagree for the seeds {failed}")
    return f"the routes agree for {len(seeds)} seeds"


if __name__ == "__main__":
    main(bench)
