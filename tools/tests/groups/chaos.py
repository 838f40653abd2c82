#!/usr/bin/env python3
"""Three replicas beside kill -9, pauses and partitions are one store, and lose nothing that was acknowledged.
`tools/bench fire chaos` runs 200 rounds.

usage: chaos.py [--rounds N] [--clients N] [--share S] [--replicas N] [--pause SECONDS] [--seed S]
"""

import pathlib
import sys

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from group_chaos import law
from streamdiff_tools import main

if __name__ == "__main__":
    main(lambda: law(__doc__))
