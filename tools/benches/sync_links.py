"""tools/bench sync_links [MODE]: first transfers over slow, long and lossy links. `MODE --help` lists its options.

  shares  The default. The share of the link for random bytes, beside `rsync -a`, with the sender's congestion control.
          A share of 1 is all the payload that TCP can carry. `relay` is a push to a follower, with the link between
          that follower and the leader; rsync's direct push stands beside it.
  queue   A pull whose link falls from 50 to 5 Mbit/s, with 40 ms and a queue of 2 s: the delay that it adds to a
          ping, and its share beside one cubic flow.
  tree    The time of a whole first push of a source tree, beside `rsync -az`. What arrived is compared with the source.

The hosts of `shares` and `queue` are modelled in the lab's own network namespaces:

  package  cubic, but a program may choose BBR; socket buffers of up to 64 MiB
  usual    cubic, which a program cannot change; up to 4 MiB to send and 6 MiB to receive
  bbr      BBR from the start; up to 64 MiB

A missed target fails these two modes only with the default window.
"""

import argparse
import sys
from collections.abc import Collection
from pathlib import Path

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
import link_queue
import link_shares
import link_tree
from arrivals import Window
from host_models import HOSTS
from lab import why_not
from streamdiff_tools import main, require


def add_selection(
    parser: argparse.ArgumentParser, flag: str, choices: Collection[str], default: Collection[str] = ()
) -> None:
    text = f"({' '.join(default) or 'all'})"
    parser.add_argument(flag, nargs="+", choices=list(choices), default=list(default or choices), help=text)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tools/bench sync_links", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    modes = parser.add_subparsers(required=True)
    shares, queue, tree = (modes.add_parser(name) for name in ("shares", "queue", "tree"))
    shares.epilog = "; ".join(f"{name}: {link.title}" for name, link in link_shares.LINKS.items())
    add_selection(shares, "--links", link_shares.LINKS)
    add_selection(shares, "--directions", link_shares.DIRECTIONS)
    add_selection(shares, "--tools", link_shares.TOOLS)
    add_selection(shares, "--hosts", HOSTS, ["package"])
    add_selection(queue, "--cases", link_queue.CASES)
    add_selection(queue, "--hosts", HOSTS)
    for mode in (shares, queue):
        mode.add_argument("--skip", type=float, default=Window().skip, help="seconds before the window (%(default)s)")
        mode.add_argument("--seconds", type=float, default=Window().seconds, help="of the window (%(default)s)")
        mode.add_argument("--serial", action="store_true", help="run one lab at a time")
    add_selection(tree, "--links", link_tree.TARGETS)
    tree.add_argument("--repeats", type=int, default=3, help="pairs of pushes, of which the median counts (3)")
    tree.add_argument("--congestion", help="in both namespaces (what they inherit)")
    tree.add_argument("--traces", type=Path, help="a directory to keep our traces in")
    for mode, run in ((shares, link_shares.bench), (queue, link_queue.bench), (tree, link_tree.bench)):
        mode.add_argument("--allow-unsound", action="store_true", help="only warn if the lab itself loses packets")
        mode.set_defaults(run=run)
    arguments = sys.argv[1:]
    if not arguments or arguments[0].startswith("--") and arguments[0] != "--help":
        arguments.insert(0, "shares")
    options = parser.parse_args(arguments)
    if "seconds" in options and (options.skip < 0 or options.seconds < 1):
        parser.error("--skip must be at least 0, and --seconds at least 1")
    if "repeats" in options and options.repeats < 1:
        parser.error("--repeats must be at least 1")
    return options


def bench() -> str:
    options = parse_options()
    reason = why_not()
    require(reason is None, f"no lab on this machine: {reason}")
    return options.run(options)


if __name__ == "__main__":
    main(bench)
