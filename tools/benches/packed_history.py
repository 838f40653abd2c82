"""tools/bench packed_history: the simulations of old versions in packs, under power cuts, collections and damage.

Runs single states whose commits race collections and healings, and then groups of mixed formats. Fails when a run
breaks a rule, or when one of the counted events never happens.
"""

import argparse
import pathlib
import sys

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from simulate import workload
from streamdiff_tools import main


def run_all() -> str:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=2000, help="of single states")
    parser.add_argument("--groups", type=int, default=500, help="seeds of groups, of 60 virtual seconds each")
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    options = parser.parse_args()
    workload("packed-versions", options.first, options.seeds, "states had the entries and roots of one without packs")
    workload("packs", options.first, options.groups, "groups with packs lost nothing, and their writes resumed")
    return f"{options.seeds} states and {options.groups} groups"


if __name__ == "__main__":
    main(run_all)
