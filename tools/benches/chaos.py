"""tools/bench chaos: real replicas beside kill -9, pauses and partitions: clients cannot tell them from one, and nothing acknowledged is lost.

usage: chaos.py [--rounds N] [--clients N] [--replicas N] [--seed S]
"""

import pathlib
import sys

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from group_chaos import law
from streamdiff_tools import main

if __name__ == "__main__":
    main(lambda: law(__doc__, rounds=200, clients=16, share=0.95))
