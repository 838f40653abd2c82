#!/usr/bin/env python3
"""One flipped bit in each of many places of the state's tables: data blocks, filters, indexes, properties, footers;
under a server that reads and writes, or before it starts. The server lives; nothing wrong is read, by key, scan or pull;
what is sound is read on; writes go on or are refused with the file's name, which `status` has too; `check` names the
file; and the next start reads likewise, or makes the state anew where a table cannot be opened: the log has everything.

usage: flipped_state.py [--places N] [--seed S]   (the full size: --places 200)
"""

import argparse
import collections
import contextlib
import json
import os
import pathlib
import random
import shutil
import subprocess
import sys
import threading

import grpc

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from streamdiff_grpc import entry_digest, stubs
from streamdiff_tools import Failure, Server, main, require, require_data, run, run_json, scratch, status

KEYS = 3000
WRITERS = 4
# Bytes of a table behind its data, at most: filter, index, properties, footer.
END = 12_000
NOT_APPLIED = ("streamdiff-applied", "no")


class Model:
    """What each key may hold: several values where an outcome is unknown, None where it may be absent."""

    def __init__(self, values=None):
        self.values = dict(values or {})

    def copy(self):
        return Model({key: set(each) for key, each in self.values.items()})

    def may_hold(self, key, value):
        return value in self.values.get(key, {None})


class Client:
    """Reads and writes over one connection, and holds every answer against the model."""

    def __init__(self, server, model, modules, where):
        self.messages, services = modules
        self.channel = grpc.insecure_channel(server.address)
        self.stub = services.KeyValueStub(self.channel)
        self.model, self.where = model, where
        self.refused = collections.Counter()
        self.reasons = set()

    def close(self):
        self.channel.close()

    def write(self, key, value, expected=None):
        """- Returns: whether writes are still taken."""
        request = self.messages.PutRequest(key=key, value=value)
        if expected is not None:
            request.expected = expected
        try:
            self.stub.Put(request, timeout=30)
            self.model.values[key] = {value}
            return True
        except grpc.RpcError as error:
            code, said = error.code(), error.details()
            if NOT_APPLIED not in (error.trailing_metadata() or ()):
                require(code == grpc.StatusCode.UNAVAILABLE and "unknown" in said, f"{self.where}: a put: {code} {said}")
                self.model.values[key] = self.model.values.get(key, {None}) | {value}
            self.refused["writes"] += 1
            self.reasons.add(said)
            return False

    def load(self, numbers, count):
        """Writers that overwrite, expect what is there, and add; each has keys of its own."""
        failures = []

        def work(writer, numbers):
            try:
                for number in range(count):
                    key = b"key/%05d" % (numbers.randrange(KEYS // WRITERS) * WRITERS + writer)
                    known = self.model.values[key]
                    expected = entry_digest(key, *known) if len(known) == 1 and number % 3 == 0 else None
                    if number % 7 == 0:
                        key, expected = b"new/%d/%d/%d" % (writer, number, numbers.getrandbits(40)), b""
                    if not self.write(key, b"%0200x" % numbers.getrandbits(800), expected):
                        break
            except Exception as failure:  # told in the main thread
                failures.append(failure)

        threads = [threading.Thread(target=work, args=(writer, random.Random(numbers.random()))) for writer in range(WRITERS)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        if failures:
            raise failures[0]

    def damaged(self, error, what):
        code, said = error.code(), error.details()
        require(code == grpc.StatusCode.DATA_LOSS, f"{self.where}: {what}: {code} {said}")
        self.refused[what] += 1
        self.reasons.add(said)

    def read(self, keys):
        for key in keys:
            try:
                answer = self.stub.Get(self.messages.GetRequest(key=key), timeout=30)
            except grpc.RpcError as error:
                self.damaged(error, "gets")
                continue
            value = answer.value if answer.found else None
            require_data(self.model.may_hold(key, value), f"{self.where}: {key} reads {value!r}, not {self.model.values.get(key)}")

    def scan(self):
        found = set()
        try:
            for page in self.stub.Scan(self.messages.ScanRequest(), timeout=60):
                for entry in page.entries:
                    require_data(self.model.may_hold(entry.key, entry.value), f"{self.where}: a scan has {entry.key}: {entry.value!r}")
                    found.add(entry.key)
        except grpc.RpcError as error:
            return self.damaged(error, "scans")
        missing = [key for key, values in self.model.values.items() if None not in values and key not in found]
        require_data(not missing, f"{self.where}: a scan ends well without {missing[:3]}")


def fill(data, numbers):
    """Tables on several levels; the next that is added has them compacted."""
    model, source = Model(), data.with_suffix(".ndjson")
    for turn in range(6):
        with open(source, "w") as out:
            for number in numbers.sample(range(KEYS), KEYS // 4) if turn else range(KEYS):
                key, value = f"key/{number:05d}", f"{numbers.getrandbits(800):0200x}"
                model.values[key.encode()] = {value.encode()}
                out.write(json.dumps({"key": key, "value": value}) + "\n")
        with Server(data) as server:
            run("push", source, "--no-delete", server=server)
            if turn == 2:
                run("compact", server=server)
            require(server.stop() == 0, "the server did not stop cleanly")
    return model


def positions(data, count, numbers):
    """Half of them before the start; a table's end is small and holds what finds all the rest."""
    tables = sorted(data.glob("state/*.sst"))
    require(len(tables) > 1, f"too few tables: {tables}")
    for number in range(count):
        table = numbers.choice(tables)
        size = table.stat().st_size
        region = ("data", "end", "footer", "data")[number // 2 % 4]
        offset = {
            "data": numbers.randrange(size), "end": size - 1 - numbers.randrange(min(size, END)),
            # The first two hit the magic number, without which a table cannot be opened.
            "footer": size - 1 - numbers.randrange(8 if number < 8 else 53),
        }[region]
        if size - offset <= END and region == "data":
            region = "end"
        yield table.name, region, offset, 1 << numbers.randrange(8), number % 2 == 0


def flip(path, offset, bit):
    """In place, as a disk would: the server may have the file open."""
    with open(path, "r+b") as file:
        byte = os.pread(file.fileno(), 1, offset)[0]
        os.pwrite(file.fileno(), bytes([byte ^ bit]), offset)


def use(server, model, modules, numbers, where, table, count):
    """Reads and writes and reads again. - Returns: what was refused."""
    client = Client(server, model, modules, where)
    keys = sorted(model.values)
    client.read(numbers.sample(keys, 300))
    client.load(numbers, count)
    client.read(numbers.sample(keys, 300))
    client.scan()
    told = status(server)
    require_data(server.process.poll() is None, f"{where}: the server ended: {server.messages()}")
    if client.refused["writes"]:
        require(told["read_only"] and table in told["read_only"], f"{where}: status says {told['read_only']}")
    client.close()
    for reason in client.reasons:
        require(table in reason, f"{where}: the file is not named: {reason}")
    return client.refused


def pull(server, where, table):
    """Goes on for some seconds before it believes that a server's data is lost: not at each position."""
    pulled = server.data_dir.parent / "pulled.ndjson"
    done = run("pull", pulled, server=server, codes=(0, 3))
    require(done.returncode == 0 or table in done.stderr, f"{where}: a pull: {done.stderr}")
    require(done.returncode == 0 or not pulled.exists(), f"{where}: a pull that was refused left a file")
    pulled.unlink(missing_ok=True)


def case(work, base, model, modules, position, numbers, pulls):
    """- Returns: what was refused, and whether the state was made anew."""
    table, region, offset, bit, is_running = position
    where = f"{table} at {offset} ({region}), bit {bit}, {'running' if is_running else 'stopped'}"
    data = work / "data"
    shutil.copytree(base, data, ignore=shutil.ignore_patterns("spare-*", "filling-*"))
    model = model.copy()
    refused = collections.Counter()
    try:
        if not is_running:
            flip(data / "state" / table, offset, bit)
        for turn in range(2):
            server = Server(data)
            server.start()
            if is_running and turn == 0:
                client = Client(server, model, modules, where)
                client.load(numbers, 30)
                client.close()
                # Compaction may have replaced the table by now, and may do so at any moment.
                with contextlib.suppress(FileNotFoundError):
                    flip(data / "state" / table, offset, bit)
            lost = use(server, model, modules, numbers, f"{where}, start {turn}", table, 100)
            refused += lost
            if pulls and turn == 0:
                pull(server, where, table)
            code = server.stop()
            require(code in (0, 3), f"{where}: exit {code}: {server.messages()}")
            found = run("check", "--data-dir", data, codes=(0, 3))
            require(found.returncode == 0 or table in found.stdout, f"{where}: check says {found.stdout}")
            require_data(found.returncode == 3 or not lost, f"{where}: check says sound, and refused were {dict(lost)}")
    except Failure as failure:
        try:
            code = server.process.wait(30 if "UNAVAILABLE" in str(failure) else 0)
        except subprocess.TimeoutExpired:
            raise failure from None
        raise type(failure)(f"{failure}\nthe server ended with {code}: {server.messages()}") from None
    finally:
        server.kill()
        is_remade = (data / "state-damaged-1").exists()
        shutil.rmtree(data)
    return refused, is_remade


def law():
    parser = argparse.ArgumentParser()
    parser.add_argument("--places", type=int, default=20)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    numbers = random.Random(options.seed)
    total, remade, harmless = collections.Counter(), 0, 0
    with scratch() as work:
        work = pathlib.Path(work)
        modules = stubs(work)
        base = work / "base"
        model = fill(base, numbers)
        for number, position in enumerate(positions(base, options.places, numbers)):
            refused, is_remade = case(work, base, model, modules, position, numbers, pulls=number % 9 == 1)
            total += refused
            remade += is_remade
            harmless += not refused and not is_remade
    require(remade > 0, "no table was damaged such that it cannot be opened")
    return f"{options.places} places, {remade} states made anew, {harmless} flips without a trace; refused: {dict(total)}"


if __name__ == "__main__":
    main(law)
