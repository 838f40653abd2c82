"""Connections are cut at random bytes, and the server is killed, while counters are incremented and a data set is
pushed: no operation is lost or applied twice, and the root is that of the undisturbed run.

usage: exactly_once.py [--cuts N] [--kills N] [--seed S]   (the full size: --cuts 500 --kills 50)
"""

import argparse
import json
import pathlib
import random
import sys
import threading

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from proxy_faults import RandomCuts
from streamdiff_tools import Server, keyspace, main, observe, require, require_data, run, run_json, scratch, status
from sync_client import Counters, SyncClient, generate_stubs, root_of
from tcp_proxy import Proxy


def check_counters(server, name, source, client, sealed, where):
    require_data(sealed.conflicts == 0 and client.conflicts == 0, f"{where}: {sealed.conflicts} conflicts")
    require_data(client.acknowledged == source.operations, f"{where}: acknowledged only {client.acknowledged}")
    expected = root_of(source.content()).hex()
    require_data(sealed.root.hex() == expected, f"{where}: sealed {sealed.root.hex()}, not {expected}")
    require_data(keyspace(server, name)["root"] == expected, f"{where}: the server has another root")


def cut_counters(server, options):
    where = f"seed {options.seed}, {options.cuts} cuts of counters"
    source = Counters(options.cuts * 400, 64)
    before = observe(server)["counters"]["operations_applied"]
    # Few bytes a connection, so that there are more connections than cuts are wanted.
    cuts = RandomCuts(options.seed, options.cuts, 150, 10_000, 1200)
    proxy = Proxy(server.address, cuts)
    client = SyncClient(proxy.address, "cut", source)
    sealed = client.run()
    proxy.close()
    require(cuts.count == options.cuts, f"{where}: only {cuts.count} were made")
    check_counters(server, "cut", source, client, sealed, where)
    applied = observe(server)["counters"]["operations_applied"] - before
    require_data(applied == source.operations, f"{where}: {applied} applied of {source.operations}")
    return f"{cuts.count} cuts over {client.connections} connections of {source.operations} increments"


def killed_counters(server, options):
    where = f"seed {options.seed}, {options.kills} kills"
    moments = random.Random(options.seed)
    source = Counters(options.kills * 6000, 64)
    client = SyncClient(server.address, "killed", source)
    kills, is_over = 0, threading.Event()

    def kill():
        """By progress, not by time: the last kill comes while a part of the operations is still to be sent."""
        nonlocal kills
        while kills < options.kills:
            mark = source.operations * (kills + moments.random()) / (options.kills + 1)
            while client.acknowledged <= mark:
                if is_over.wait(0.005):
                    return
            server.kill()
            kills += 1
            server.start()

    killer = threading.Thread(target=kill)
    killer.start()
    try:
        sealed = client.run()
    finally:
        is_over.set()
        killer.join()
    require(kills == options.kills and client.connections > kills, f"{where}: {kills} cut {client.connections} connections")
    check_counters(server, "killed", source, client, sealed, where)
    return f"{kills} kills over {client.connections} connections of {source.operations} increments"


def cut_push(server, options, work):
    where = f"seed {options.seed}, {options.cuts} cuts of a push"
    source = work / "source.ndjson"
    # Values that do not shrink much: each connection brings at least one whole chunk of 64 KiB, or nothing.
    values = random.Random(options.seed)
    with open(source, "w") as out:
        for number in range(options.cuts * 150):
            out.write(json.dumps({"key": f"user/{number:06d}", "value": values.randbytes(1000).hex()}) + "\n")
    whole = run_json("push", source, "--keyspace", "whole", server=server)
    before = observe(server)["counters"]
    cuts = RandomCuts(options.seed, options.cuts, 500, 300_000, 20_000)
    proxy = Proxy(server.address, cuts)
    report = run_json("push", source, "--keyspace", "pushed", server=proxy)
    proxy.close()
    require(cuts.count >= options.cuts // 2, f"{where}: only {cuts.count} were made")
    require_data(report["root"] == whole["root"], f"{where}: root {report['root']}, undisturbed {whole['root']}")
    require_data(report["conflicts"] == 0, f"{where}: {report['conflicts']} conflicts")
    require_data(keyspace(server, "pushed")["root"] == whole["root"], f"{where}: the server has another root")
    after = status(server)["counters"]
    applied = after["operations_applied"] - before["operations_applied"]
    require_data(applied == whole["entries_total"], f"{where}: {applied} applied of {whole['entries_total']}")
    return f"{cuts.count} cuts of a push of {applied} entries"


def cut_puts(server, options):
    """A put whose answer is lost is sent again, and applied once."""
    where = f"seed {options.seed}, puts"
    before = observe(server)["counters"]
    cuts = RandomCuts(options.seed, options.cuts, 60, 1500, 1500)
    proxy = Proxy(server.address, cuts)
    for number in range(options.cuts):
        done = run("put", f"key {number}", f"value {number}", "--keyspace", "puts", "--json", server=proxy)
        require(json.loads(done.stdout)["outcome"] == "applied", f"{where}: {done.stdout}")
    proxy.close()
    require(cuts.count > 0, f"{where}: nothing was cut")
    after = status(server)["counters"]
    applied, skipped = (after[name] - before[name] for name in ("operations_applied", "operations_skipped"))
    require_data(applied == options.cuts, f"{where}: {applied} applied of {options.cuts}")
    return f"{cuts.count} cuts of {options.cuts} puts ({skipped} sent twice)"


def law():
    parser = argparse.ArgumentParser()
    parser.add_argument("--cuts", type=int, default=30)
    parser.add_argument("--kills", type=int, default=6)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    with scratch() as work:
        work = pathlib.Path(work)
        (work / "stubs").mkdir()
        generate_stubs(str(work / "stubs"))
        with Server(work / "data") as server:
            results = [cut_counters(server, options), cut_push(server, options, work), cut_puts(server, options)]
            results.append(killed_counters(server, options))
            require(server.stop() == 0, "the server did not stop cleanly")
    return "; ".join(results)


if __name__ == "__main__":
    main(law)
