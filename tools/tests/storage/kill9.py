"""kill -9 of the server at random moments of a push and of puts: every acknowledged put is there afterwards,
a torn tail is cut, a push again sends only what is missing, and the final root is right.

usage: kill9.py [--kills N] [--entries N] [--tree] [--blobs] [--seed S]   (tools/bench fire kill9: 100)
"""

import argparse
import pathlib
import random
import subprocess
import sys
import threading
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from old_layouts import refuse_packs
from proxy_faults import Hold
from snapshots import write_tree
from streamdiff_tools import BINARY, Server, keyspace, main, ndjson, require, require_data, run, run_json, scratch, wait_until
from tcp_proxy import Proxy


class Writer(threading.Thread):
    """Puts rising numbers one after the other and records what was acknowledged."""

    def __init__(self, server, prefix):
        super().__init__(daemon=True)
        self.server, self.prefix = server, prefix
        self.acknowledged = []
        self.ended = threading.Event()

    def run(self):
        number = 0
        while not self.ended.wait(0.01):
            key = f"{self.prefix}/{number:06d}"
            done = subprocess.run(
                [str(BINARY), "put", key, f"value of {key}", "--keyspace", "acks", "--server", self.server.address],
                capture_output=True,
            )
            if done.returncode == 0:
                self.acknowledged.append(key)
            number += 1


def law():
    parser = argparse.ArgumentParser()
    parser.add_argument("--kills", type=int, default=6)
    parser.add_argument("--entries", type=int, default=100_000)
    parser.add_argument("--tree", action="store_true", help="pushes a directory, with 500 bytes for each of --entries")
    parser.add_argument("--blobs", action="store_true", help="the server cannot create packs, and stores pieces in RocksDB")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    moments = random.Random(options.seed)
    with scratch() as work:
        work = pathlib.Path(work)
        if options.tree:
            source = write_tree(work / "source", options.entries // 200, 100_000)
        else:
            source = work / "source.ndjson"
            ndjson(source, options.entries, options.seed)
        # What an undisturbed push gives.
        with Server(work / "reference") as server:
            whole = run_json("push", source, "--codec", "none", server=server)
            server.stop()
        server = Server(work / "data")
        if options.blobs:
            refuse_packs(work, server)
        server.start()
        acknowledged = []
        kept = []
        for kill in range(options.kills):
            name = f"push-{kill:03d}"
            writer = Writer(server, f"round-{kill:03d}")
            writer.start()
            wait_until(lambda: writer.acknowledged, 60, "a put")
            # The push cannot end, and the server is killed while it works on the bytes that have passed.
            hold = Hold(moments.randrange(int(0.95 * whole["bytes_sent"])))
            with Proxy(server.address, hold) as proxy:
                push = subprocess.Popen(
                    [str(BINARY), "push", str(source), "--keyspace", name, "--codec", "none", "--server", proxy.address],
                    stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
                )
                hold.wait()
                time.sleep(moments.uniform(0, 0.02))
                server.kill()
                push.kill()
                push.wait()
            writer.ended.set()
            server.start()
            writer.join()
            acknowledged += writer.acknowledged
            where = f"seed {options.seed}, kill {kill}"
            for key in acknowledged:
                if key in writer.acknowledged or moments.random() < 0.05:
                    got = run("get", key, "--keyspace", "acks", server=server, codes=(0, 1))
                    require_data(got.returncode == 0, f"{where}: {key} was acknowledged and is gone")
                    require_data(got.stdout == f"value of {key}", f"{where}: {key} reads {got.stdout!r}")
            kept.append(keyspace(server, name)["entries"])
            kept_bytes = keyspace(server, name)["bytes"]
            again = run_json("push", source, "--keyspace", name, server=server)
            require_data(again["root"] == whole["root"], f"{where}: root {again['root']}, undisturbed {whole['root']}")
            missing = whole["entries_total"] - kept[-1]
            if options.tree:  # its entries are files, and the keyspace's are pieces
                missing = whole["bytes_logical"] - kept_bytes
                require(again["bytes_sent"] < 1.05 * missing + 200_000, f"{where}: {missing} bytes missing, {again}")
            else:
                require(again["entries_changed"] == missing, f"{where}: {missing} missing, {again['entries_changed']} sent")
            require_data(keyspace(server, name)["root"] == whole["root"], f"{where}: the server's root differs")
            if options.tree:
                run("verify", "--deep", server=server)  # a root covers digests, and says nothing of the packs
        require(server.stop() == 0, "the server did not stop cleanly")
        has_packs = any(server.data_dir.glob("state/*.pack"))
        require(has_packs == (options.tree and not options.blobs), f"the state has {'some' if has_packs else 'no'} packs")
        # And once more: what was shut down in order opens and reads the same.
        with Server(work / "data") as again:
            require_data(keyspace(again, name)["root"] == whole["root"], "the root changed over a restart")
            again.stop()
    return f"{options.kills} kills, {len(acknowledged)} acknowledged puts kept, entries found after kills: {kept}"


if __name__ == "__main__":
    main(law)
