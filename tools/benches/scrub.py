"""tools/bench scrub: how fast a replica reads everything that it holds, and that it finds what is altered or gone.

usage: scrub.py [--bytes N] [--value N] [--damages N]

Fills a state with values that do not compress, 1 GiB by default; has it read twice (`verify --deep`), of which the second time counts
where the first had to wait for the disk; then alters some values and removes some entries while it does not run, and has each found.
"""

import argparse
import json
import pathlib
import random
import sys

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from altered_state import Alteration
from streamdiff_tools import Server, cache_directory, main, require, run, run_json, scratch, status


def fill(path, count, size, numbers):
    with open(path, "w") as out:
        for number in range(count):
            # Half a byte of chance in each.
            value = f"{numbers.getrandbits(4 * size):0{size}x}"
            out.write(json.dumps({"key": f"entry/{number:09}", "value": value}) + "\n")


def read(server, code=0):
    (replica,) = run_json("verify", "--deep", server=server, codes=(code,))["replicas"]
    rate = replica["bytes_per_second"] / 1e6
    print(f"  {replica['bytes'] / 1e6:.0f} MB in {replica['seconds']:.2f} s: {rate:.0f} MB/s", file=sys.stderr, flush=True)
    return replica, rate


def bench():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bytes", type=int, default=1 << 30)
    parser.add_argument("--value", type=int, default=4096, help="bytes of each value")
    parser.add_argument("--damages", type=int, default=10, help="of each kind")
    options = parser.parse_args()
    numbers, count = random.Random(1), options.bytes // options.value
    with scratch(directory=cache_directory()) as work:
        work = pathlib.Path(work)
        source = work / "source.ndjson"
        fill(source, count, options.value, numbers)
        with Server(work / "data") as server:
            run("push", source, server=server, timeout=3600)
            source.unlink()
            rates = [read(server)[1] for _ in range(2)]
            status(server)
            require(server.stop() == 0, "the server did not stop cleanly")
            alter = Alteration(work)
            # Far enough from each other for a leaf each.
            chosen = [f"entry/{number:09}" for number in sorted(numbers.sample(range(0, count, 128), 2 * options.damages))]
            altered, gone = set(chosen[::2]), set(chosen[1::2])
            for key in altered:
                alter.alter_value(server, key.encode())
            for key in gone:
                alter.remove_entry(server, key.encode())
            server.start()
            replica, rate = read(server, 3)
            rates.append(rate)
            require(replica["entries"] == count - len(gone), f"{replica['entries']} entries of {count} were read")
            found = {damage["key"] for damage in replica["damages"] if "its value of" in damage["detail"]}
            ranges = [damage for damage in replica["damages"] if "entries, its range has" in damage["detail"]]
            require(found == altered, f"altered: {sorted(altered)}, found: {sorted(found)}")
            require(len(ranges) == len(gone) == replica["damage_count"] - len(found), f"gone: {sorted(gone)}, found: {ranges}")
            server.stop()
    return (
        f"{count} entries, {options.bytes >> 20} MiB: read at {', '.join(f'{rate:.0f}' for rate in rates)} MB/s; {len(found)} altered and "
        f"{len(ranges)} vanished entries found, and nothing else")


if __name__ == "__main__":
    main(bench)
