"""tools/bench mirror: lag, the cost of resuming, and the memory of watchers, over loopback.

lag       2,000 puts/s to a group of three. Lag runs from when a put is due until a watcher on the target group's
          leader has it, so it includes both commits. Target: p99 of at most 200 ms.
resume    bytes on both connections, both ways, after 1 % of the 100-byte random values changed while the mirror was
          down. Target: at most 1/20 of `etcdctl make-mirror`, from the log and also by comparison.
watchers  the growth of a server's memory with 1,000 watchers, each on its own connection, after all have received 200
          puts. Target: at most 100 MiB.
"""

import argparse
import base64
import contextlib
import http.client
import json
import random
import resource
import select
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
import raw_http2 as h2
from etcd_group import etcd_program
from mirrors import FollowingMirror, mirror_command
from replica_group import Group
from steady_writer import percentile
from streamdiff_grpc import stubs
from streamdiff_tools import Server, free_port, keyspace, main, require, rss_anon, run, scratch, wait_until
from tcp_proxy import Proxy

Entries = dict[str, str]


def put_steadily(server: Server, rate: int, count: int) -> None:
    """Each value begins with the time at which it was due. Bare frames leave the processors to the servers."""
    headers = h2.plain_block(h2.request(h2.PUT))
    numbers = random.Random(1)
    with h2.dial(server) as link:
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        link.sendall(h2.PREFACE + h2.frame(h2.SETTINGS) + h2.frame(h2.WINDOW_UPDATE, 0, 0, struct.pack(">I", 1 << 30)))
        readable = select.poll()
        readable.register(link, select.POLLIN)
        began = time.monotonic()
        sent = answered = 0
        unread = bytearray()
        while answered < count:
            time.sleep(0.001)
            frames = b""
            while sent < min(count, answered + 400, (time.monotonic() - began) * rate):
                value = struct.pack("d", began + sent / rate) + numbers.randbytes(92)
                body = h2.message(h2.field(2, numbers.randbytes(16)) + h2.field(3, value))
                frames += h2.frame(h2.HEADERS, h2.END_HEADERS, 2 * sent + 1, headers)
                frames += h2.frame(h2.DATA, h2.END_STREAM, 2 * sent + 1, body)
                sent += 1
            if readable.poll(0):
                received = link.recv(1 << 16)
                require(received, "the source closed the connection")
                unread += received
            while len(unread) >= (end := 9 + int.from_bytes(unread[:3])):
                kind, flags = unread[3:5]
                answered += kind == h2.HEADERS and flags & h2.END_STREAM
                if kind in (h2.SETTINGS, h2.PING) and not flags & h2.ACK:
                    frames += h2.frame(kind, h2.ACK, 0, unread[9:end] if kind == h2.PING else b"")
                del unread[:end]
            link.sendall(frames)


def lag(work: Path, options: argparse.Namespace) -> bool:
    messages, service = stubs(work)
    count = options.rate * options.seconds
    lags: list[float] = []
    (work / "target").mkdir()
    with Group(work, election=None) as source, Group(work / "target", election=None) as target:
        run("put", "first", "value", server=source)
        # A new server fills two spare log segments, and here six of them share a disk.
        wait_until(lambda: len(list(work.rglob("spare-*"))) == 12, 60, "the spare segments", pause=0.1)
        with (
            grpc.insecure_channel(target.leader().address, [("grpc.enable_http_proxy", 0)]) as channel,
            FollowingMirror(work, source, target),
            ThreadPoolExecutor(1) as pool,
        ):
            updates = service.KeyValueStub(channel).Watch(messages.WatchRequest(), timeout=options.seconds + 60)
            next(updates)
            writer = pool.submit(put_steadily, source.leader(), options.rate, count)
            while len(lags) < count:
                events = next(updates).events
                lags += [(time.monotonic() - struct.unpack_from("d", event.value)[0]) * 1000 for event in events]
            writer.result()
        require(source.agreed()[0]["root"] == target.agreed()[0]["root"], "the roots differ")
    p50, p99 = percentile(lags, 0.5), percentile(lags, 0.99)
    print(f"lag of {count} puts at {options.rate}/s: p50 {p50:.0f} ms, p99 {p99:.0f} ms, longest {max(lags):.0f} ms")
    return p99 <= 200


@contextlib.contextmanager
def running(*command: object) -> Iterator[None]:
    with subprocess.Popen(list(map(str, command)), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()


def etcd_put(address: str, entries: list[tuple[str, str]]) -> int:
    """Returns the revision afterwards, or 0 if etcd is not ready."""
    encoded = [[base64.b64encode(text.encode()).decode() for text in entry] for entry in entries]
    body = {"success": [{"requestPut": {"key": key, "value": value}} for key, value in encoded]}
    with contextlib.closing(http.client.HTTPConnection(address, timeout=30)) as connection:
        with contextlib.suppress(OSError, KeyError):
            connection.request("POST", "/v3/kv/txn", json.dumps(body))
            return int(json.load(connection.getresponse())["header"]["revision"])
    return 0


@contextlib.contextmanager
def etcd_with(entries: Entries, directory: Path) -> Iterator[str]:
    address, peer = f"127.0.0.1:{free_port()}", f"http://127.0.0.1:{free_port()}"
    flags = [f"--{name}-client-urls=http://{address}" for name in ("listen", "advertise")]
    flags += [f"--{name}-peer-urls={peer}" for name in ("listen", "initial-advertise")]
    with running(etcd_program(), "--data-dir", directory, f"--initial-cluster=default={peer}", *flags):
        wait_until(lambda: etcd_put(address, []), 30, "etcd", pause=0.1)
        items = list(entries.items())
        for start in range(0, len(items), 100):
            require(etcd_put(address, items[start : start + 100]), "etcd refused a write")
        yield address


def etcd_resume_bytes(work: Path, old: Entries, new: Entries) -> int:
    """make-mirror stores no position: every start puts every key."""
    with etcd_with(new, work / "etcd-source") as source, etcd_with(old, work / "etcd-target") as target:
        done = etcd_put(target, []) + len(new)
        with Proxy(source) as near, Proxy(target) as far:
            with running("etcdctl", "--endpoints", near.address, "make-mirror", far.address):
                wait_until(lambda: etcd_put(target, []) >= done, 60 + len(new) / 20, "make-mirror", pause=0.2)
            return near.carried + far.carried


def resume_bytes(old: Entries, new: Entries, compares: bool) -> int:
    with scratch() as work, Server(Path(work) / "source") as source, Server(Path(work) / "target") as target:
        for entries in (old, new):
            lines = "".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in entries.items())
            run("push", "-", "--delete", stdin=lines, server=source)
            with Proxy(source.address) as near, Proxy(target.address) as far:
                run(*mirror_command(near, far))
            if compares:
                run("mirror", "--detach", "--to", target.address)
        require(keyspace(source)["root"] == keyspace(target)["root"], "the roots differ")
        return near.carried + far.carried


def resume(work: Path, options: argparse.Namespace) -> bool:
    numbers = random.Random(1)

    def fill(keys: list[str]) -> Entries:
        return {key: base64.b64encode(numbers.randbytes(75)).decode() for key in keys}

    old = fill([f"user/{number:09}" for number in range(options.entries)])
    new = old | fill(numbers.sample(list(old), len(old) // 100))
    theirs = etcd_resume_bytes(work, old, new)
    ours = {"from the log": resume_bytes(old, new, False), "by comparison": resume_bytes(old, new, True)}
    for how, count in ours.items():
        print(f"resume of {len(old)} entries {how}: {count} bytes, 1/{theirs / count:.0f} of make-mirror's {theirs}")
    return max(ours.values()) * 20 <= theirs


def watchers(work: Path, options: argparse.Namespace) -> bool:
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with Server(work / "data") as server, contextlib.ExitStack() as stack:
        put_steadily(server, 200, 200)
        before = rss_anon(server.pid)
        calls = []
        for _ in range(options.watchers):
            peer = stack.enter_context(contextlib.closing(h2.Peer(server)))
            stream = peer.open("/streamdiff.v1.KeyValue/Watch", h2.message(b""))
            read_until(peer, stream, b"\0")
            calls.append((peer, stream))
        put_steadily(server, 200, 199)
        run("put", "the last key", "value", server=server)
        busy = rss_anon(server.pid)
        for peer, stream in calls:
            read_until(peer, stream, b"the last key")
        growth = (max(busy, rss_anon(server.pid)) - before) / (1 << 20)
    print(f"{options.watchers} watchers add {growth:.1f} MiB")
    return growth <= 100


def read_until(peer: h2.Peer, stream: int, wanted: bytes) -> None:
    while wanted not in peer.bodies.get(stream, b""):
        require(not peer.closed and stream not in peer.ended, f"a watch has ended: {peer.heads.get(stream)}")
        peer.read(credit=True)


def bench() -> None:
    parts = {part.__name__: part for part in (lag, resume, watchers)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=parts)
    for flag, default in {"rate": 2000, "seconds": 15, "entries": 20_000, "watchers": 1000}.items():
        parser.add_argument(f"--{flag}", type=int, default=default)
    options = parser.parse_args()
    missed = []
    for name in [options.only] if options.only else parts:
        with scratch() as work:
            if not parts[name](Path(work), options):
                missed.append(name)
    require(not missed, f"missed the target of: {', '.join(missed)}")


if __name__ == "__main__":
    main(bench)
