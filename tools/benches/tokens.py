"""tools/bench tokens: what one `invite` costs a server with many tokens and as many connections.

usage: tokens.py [--count N]

roles.conf grants N tokens, and the group has their records. N light followers are connected with one certificate; the
server checks each connection on its own. Wanted: at most 1 CPU s of the server for an `invite` and for a revocation,
beyond what it uses when idle.
"""

import argparse
import os
import pathlib
import resource
import sys
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))

from certificates import Identity
from initialized_server import InitializedServer
from light_followers import LightFollowers
from local_files import write_tree
from streamdiff_tools import main, processor_seconds, require, run, scratch

ROUNDS = 5


def add_tokens(server: InitializedServer, count: int) -> None:
    """Writes the files that release 0.6.0 would, with one certificate for all, and replicates them."""
    certificate = next((server.setup / "tokens").glob("*.crt"))
    with (server.setup / "roles.conf").open("a") as roles:
        for number in range(count):
            name = f"token-m{number}-{0x10000000 + number:x}"
            os.link(certificate, certificate.with_name(f"{name}.crt"))
            roles.write(f"reader default = CN={name}\n")
    require(server.invite("--check=admin")["replicated"], "the tokens were not replicated")


def client_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def cost(server: InitializedServer, commands: list[list[str]]) -> tuple[float, float]:
    """The mean CPU seconds of the server and of `invite`. The server then idles for as long, which is subtracted."""
    start, before, client = time.monotonic(), processor_seconds(server.pid), client_seconds()
    for words in commands:
        server.invite(*words)
        time.sleep(2)
    busy = processor_seconds(server.pid)
    time.sleep(time.monotonic() - start)
    idle = processor_seconds(server.pid) - busy
    return (busy - before - idle) / len(commands), (client_seconds() - client) / len(commands)


def bench() -> str:
    parser = argparse.ArgumentParser(prog="tools/bench tokens")
    parser.add_argument("--count", type=int, default=10_000, help="tokens, and connections (10000)")
    count = parser.parse_args().count
    with scratch() as path, InitializedServer(pathlib.Path(path)) as server:
        work = pathlib.Path(path)
        server.operate("publish", write_tree(work / "site", {"page": b"one"}), "default")
        add_tokens(server, count)
        run("certs", "client", server.setup, "fleet", "--role=reader")
        identity = Identity(server.setup / "fleet.crt", server.setup / "fleet.key", server.setup / "ca.crt")
        with LightFollowers(work, count, [server.port], identity) as fleet:
            before = fleet.wait_for(1, 300)
            # The server first saves the new reports, which is no cost of `invite`.
            time.sleep(15)
            grant = cost(server, [["default", f"--name=new{number}"] for number in range(ROUNDS)])
            revocation = cost(server, [[f"--revoke=new{number}"] for number in range(ROUNDS)])
            require(fleet.counters()["reconnects"] == before["reconnects"], "followers have lost their connections")
    summary = (
        f"{count} tokens and connections: a grant takes {grant[0]:.2f} CPU s in the server and {grant[1]:.2f} in "
        f"invite, a revocation {revocation[0]:.2f} and {revocation[1]:.2f}"
    )
    require(max(grant[0], revocation[0]) <= 1, f"{summary}; wanted 1 s in the server")
    return summary


if __name__ == "__main__":
    main(bench)
