"""Records and continues a release's single server, and a push as the messages that its client has sent."""

import json
import pathlib
import stat
import tarfile

import hpack

from atomic_pushes import data_format
from file_trees import extract_tar, read_entries
from proxy_faults import Rewrite
from raw_http2 import DATA, END_STREAM, HEADERS, PREFACE, SYNC, Peer
from streamdiff_tools import ROOT, Server, keyspace, require, require_data, run, scratch
from tcp_proxy import Proxy

FIXTURES = ROOT / "Tests/Fixtures"
DIRECTORY, PUSH, EXPECTED = "data.tar.xz", "push.grpc", "expected.json"
NEWEST_FORMAT = 12


def entries(count, name):
    """Some values that compress, and some that do not."""
    for index in range(count):
        seed = (index * 2654435761) % (1 << 32)
        value = f"value {index} of {name}" if index % 3 else "".join(f"{(seed * step) % 65521:04x}" for step in range(1, 60))
        yield f"{name}/{index:04d}", value


def write_lines(path, count, name):
    path.write_text("".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in entries(count, name)))


def tree(path):
    """A directory with each kind of entry that a keyspace holds."""
    (path / "empty").mkdir(parents=True)
    (path / "docs").mkdir()
    (path / "docs/text.txt").write_text("".join(f"line {index} of a text\n" for index in range(6000)))
    (path / "docs/none").write_bytes(b"")
    (path / "run").write_text("#!/bin/sh\n")
    (path / "run").chmod(0o755)
    (path / "link").symlink_to("docs/text.txt")


def same_tree(one, other):
    """Of the permissions it compares only the owner's, because the others depend on the umask of the recording."""
    first, second = (
        {name: (entry.mode & ~(stat.S_IRWXG | stat.S_IRWXO), entry.content) for name, entry in read_entries(root).items()}
        for root in (one, other)
    )
    differing = sorted({name for name, _ in first.items() ^ second.items()})
    require_data(not differing, f"the tree came back changed: {differing}")


def pulled(server, name, path):
    run("pull", path, "--keyspace", name, server=server)
    return {json.loads(line)["key"]: json.loads(line)["value"] for line in path.read_text().splitlines()}


# MARK: Recording


def recorded_push(server, *arguments):
    """Pushes, and returns the gRPC messages of the one session that brought chunks."""
    blocks = []

    def keep(block):
        blocks.append(block)
        return block

    with Proxy(server.address, Rewrite(keep)) as proxy:
        run("push", *arguments, server=proxy)
    said = b"".join(blocks)
    require(proxy.connections == 1, f"the client made {proxy.connections} connections, whose bytes are mixed")
    require(said.startswith(PREFACE), "the client began without a preface")
    decoder, paths, data, position = hpack.Decoder(), {}, {}, len(PREFACE)
    while position + 9 <= len(said):
        length = int.from_bytes(said[position : position + 3], "big")
        kind, stream = said[position + 3], int.from_bytes(said[position + 5 : position + 9], "big")
        payload = said[position + 9 : position + 9 + length]
        position += 9 + length
        if kind == HEADERS:
            paths[stream] = dict(decoder.decode(payload)).get(":path")
        if kind == DATA:
            data[stream] = data.get(stream, b"") + payload
    return max((data[stream] for stream in data if paths[stream] == SYNC), key=len)


def record(folder):
    require(not any(folder.glob("*.*")), f"{folder} already holds a recording: remove its files to record again")
    folder.mkdir(parents=True, exist_ok=True)  # it may hold API
    with scratch() as work:
        work = pathlib.Path(work)
        tree(work / "tree")
        write_lines(work / "first.ndjson", 300, "first")
        write_lines(work / "pushed.ndjson", 400, "pushed")
        with Server(work / "other") as server:
            (folder / PUSH).write_bytes(recorded_push(server, work / "pushed.ndjson", "--keyspace", "pushed"))
            root = keyspace(server, "pushed")["root"]
        with Server(work / "data") as server:
            run("push", work / "first.ndjson", server=server)
            run("push", work / "tree", "--keyspace", "tree", server=server)
            server.stop()
            server.start()
            # What only the log has: the process is killed.
            run("put", "late", "written last", server=server)
            run("delete", "first/0007", server=server)
            roots = {name: keyspace(server, name)["root"] for name in ("default", "tree")} | {"pushed": root}
            server.kill()
        (folder / EXPECTED).write_text(json.dumps(roots, indent=2) + "\n")
        with tarfile.open(folder / DIRECTORY, "w:xz", preset=9) as archive:
            archive.add(work / "data", "data")


# MARK: The law


def split(stream):
    while stream:
        end = 5 + int.from_bytes(stream[1:5], "big")
        yield stream[:end]
        stream = stream[end:]


def old_directory(folder, work):
    expected = json.loads((folder / EXPECTED).read_text())
    extract_tar(folder / DIRECTORY, work)
    report = run("check", "--data-dir", work / "data", "--json")
    require(json.loads(report.stdout)["sound"], f"check of the old directory: {report.stdout}")
    with Server(work / "data") as server:
        require(data_format(server) == NEWEST_FORMAT, "the start did not raise the format")
        for name in ("default", "tree"):
            require(keyspace(server, name)["root"] == expected[name], f"{name} has another root than it had")
        content = dict(entries(300, "first"))
        content["late"] = "written last"
        del content["first/0007"]
        require(pulled(server, "default", work / "default.ndjson") == content, "the old entries came back changed")
        tree(work / "tree")
        run("pull", work / "back", "--keyspace", "tree", server=server)
        same_tree(work / "tree", work / "back")
        (work / "tree/docs/text.txt").write_text("new\n")
        run("push", work / "tree", "--keyspace", "tree", server=server)
        run("verify", work / "tree", "--keyspace", "tree", server=server)
        require(server.stop() == 0, "the server did not stop well")
        server.start()
        run("verify", work / "tree", "--keyspace", "tree", server=server)


def old_client(folder, work):
    expected = json.loads((folder / EXPECTED).read_text())
    with Server(work / "new") as server, Peer(server) as peer:
        messages = list(split((folder / PUSH).read_bytes()))
        stream = peer.open(SYNC, messages[0], end=False)
        for each in messages[1:]:
            peer.send(stream, each)
        peer.send(stream, b"", end=True)
        answer = peer.until_ended(stream)
        require(answer.get("grpc-status") == "0", f"a push of the old client: {answer}")
        require(keyspace(server, "pushed")["root"] == expected["pushed"], "its keyspace has another root")
        require(pulled(server, "pushed", work / "pushed.ndjson") == dict(entries(400, "pushed")), "its entries changed")
