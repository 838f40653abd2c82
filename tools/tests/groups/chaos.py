#!/usr/bin/env python3
"""Ten rounds of tools/bench chaos: three replicas beside kill -9, pauses and partitions are one store, and lose nothing that
was acknowledged.

usage: chaos.py [--rounds N] [--clients N] [--replicas N] [--pause SECONDS] [--seed S]
"""

import pathlib
import sys

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from group_chaos import law
from streamdiff_tools import main

if __name__ == "__main__":
    # On a busy machine calls are few, and each fault still leaves some of every client without a result.
    main(lambda: law(__doc__, rounds=10, clients=8, share=0.5))
