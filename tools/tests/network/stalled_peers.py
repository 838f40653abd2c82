"""A peer that stops reading costs the other side at most 4 MiB of anonymous memory, and goes on where it stopped.
What counts is RssAnon of a server at rest before and after: at work a heap keeps up to 4 MiB free for what comes next.
A first session costs up to 2 MiB beside that, once.

A client in the middle of a pull: one that gives no more credit, and one whose socket fills; 16 of each, and
beside them others get and put. A server that takes a push and stops reading; one that is stopped and continued.

  --clients N          stalled clients (16)
  --looks N            how often one client alone is looked at; the median counts (3)
  --latency N          also: p99 of N gets and puts beside them, interleaved with as many without (law: < 1.2 x)
  --give-up            also: a server that never goes on; the push ends with exit 4 (about 90 s)
"""

import argparse
import concurrent.futures
import fcntl
import json
import os
import pathlib
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import termios
import threading
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from idle_processes import wait_until_idle
from memory import Sampler
from proxy_faults import Hold
from streamdiff_tools import BINARY, Server, freeze, main, require, rss_anon, run, scratch, status, wait_until
from raw_http2 import EMPTY_ROOT, GET, PUT, SYNC, Peer, StillServer, field, hello, message
from tcp_proxy import Proxy

MOST = 4 << 20
# A first session costs once more than each further one, whatever their number.
ONCE = 2 << 20


def keyspace(path, entries, size):
    """Values that do not compress, so that what is unsent is as large as what is unread."""
    with open(path, "w") as out:
        for index in range(entries):
            out.write(f'{{"key":"user/{index:09d}","value":"{os.urandom(size // 2).hex()}"}}\n')


def start_pull(server, reads_socket):
    """A pull that has begun: either no credit is left of 1 MiB, or nobody reads the socket."""
    if reads_socket:
        peer = Peer(server, window=1 << 20)
    else:
        peer = Peer(server, window=64 << 20, receive_buffer=64 << 10)
        peer.h2.increment_flow_control_window(64 << 20)
    stream = peer.open(SYNC, message(hello(2, root=EMPTY_ROOT, credit=64 << 20)), end=False)
    if reads_socket:
        while peer.h2.remote_flow_control_window(stream):
            require(peer.read(), "the server closed the connection of a pull")
    return peer


def peak_until_idle(pid):
    """The highest memory of a process until it has done all that it can."""
    with Sampler(pid) as memory:
        wait_until_idle(pid)
    return max(memory.peak, rss_anon(pid))


def at_rest(pid):
    """The memory of a process that has given back what it does not use. Its timers do that within 5 s, and nothing reports
    it. Each sample waits until the process is idle, so a process that is starved does not pass for one at rest."""
    samples, since = [rss_anon(pid)], time.monotonic()

    def is_level():
        nonlocal samples, since
        wait_until_idle(pid)
        samples.append(rss_anon(pid))
        if abs(samples[-1] - samples[0]) > 64 << 10:
            samples, since = samples[-1:], time.monotonic()
        # Three timers follow one another.
        return len(samples) > 3 and time.monotonic() - since >= 5

    wait_until(is_level, 120, f"the memory of process {pid} to stop changing", pause=0.25)
    return samples[-1]


def latencies(server, count):
    """Seconds of `count` gets and puts in turn, on one connection."""
    found = []
    with Peer(server) as peer:
        peer.settle()
        for index in range(count):
            path, body = (GET, field(2, b"probe")) if index % 2 else (PUT, field(2, b"probe") + field(3, b"v" * 100))
            started = time.perf_counter()
            answer = peer.until_ended(peer.open(path, message(body)))
            found.append(time.perf_counter() - started)
            require(answer.get("grpc-status") == "0", f"beside stalled clients: {answer}")
    return found


def p99(seconds):
    return statistics.quantiles(seconds, n=100)[98]


def end(peers, server):
    for peer in peers:
        peer.close()
    peers.clear()
    wait_until(lambda: not status(server)["sessions"], 20, "the sessions to end")


def cost(server, clients, reads_socket, peers):
    """Bytes that each of so many stalled clients adds to a server at rest; they are left in `peers`."""
    base = at_rest(server.pid)
    peers += [start_pull(server, reads_socket) for _ in range(clients)]
    wait_until(lambda: len(status(server)["sessions"]) == clients, 60, "the sessions to begin")
    return (at_rest(server.pid) - base) / clients


def stalled_pulls(server, reads_socket, clients, looks, probes):
    figures = []
    name = "without credit" if reads_socket else "unread sockets"
    run("pull", server.data_dir.with_suffix(".ndjson"), server=server)  # buffers and caches have their size
    peers = []
    try:
        for count, times in ((1, looks), (clients, 1)):
            grown = []
            for _ in range(times):
                end(peers, server)
                grown.append(cost(server, count, reads_socket, peers))
            each = statistics.median(grown)
            mib = ", ".join(f"{one / (1 << 20):.2f}" for one in sorted(grown))
            require(count * each <= count * MOST + ONCE, f"{count} {name}: {mib} MiB each")
            figures.append(f"{count} {name} {each / (1 << 20):.2f} MiB each" + (f" ({mib})" if times > 1 else ""))
        require(len(status(server)["sessions"]) == clients, "the sessions are not all open")
        latencies(server, 100)
        if probes:
            figures.append(compared(server, peers, reads_socket, probes))
    finally:
        end(peers, server)
    return figures


def compared(server, peers, reads_socket, probes):
    """p99 with stalled clients over p99 without, in turn; the median of the ratios."""
    ratios = []
    for _ in range(7):
        wait_until_idle(server.pid)  # a pull that still fills its queues is at work, not stalled
        beside = p99(latencies(server, probes))
        count = len(peers)
        end(peers, server)
        wait_until_idle(server.pid)
        alone = p99(latencies(server, probes))
        peers += [start_pull(server, reads_socket) for _ in range(count)]
        ratios.append(beside / alone)
    ratio = statistics.median(ratios)
    require(ratio < 1.2, f"p99 beside stalled clients rose by {ratio:.2f}: {ratios}")
    return f"p99 x {ratio:.2f}"


def read_so_far(pid):
    """Bytes that a process has read by system calls, and how often it called."""
    lines = dict(line.split(": ") for line in pathlib.Path(f"/proc/{pid}/io").read_text().splitlines())
    return int(lines["rchar"])


def read_while_blocked(pid, link):
    """Bytes that a sender reads in a second after its queues have filled. A second in which the kernel finds space for more in
    the receiver's socket does not count."""

    def queued():
        return fcntl.ioctl(link, termios.FIONREAD, bytes(4))

    while True:
        before = queued()
        wait_until_idle(pid)
        start = read_so_far(pid)
        time.sleep(1)
        wait_until_idle(pid)
        read = read_so_far(pid) - start
        if queued() == before:
            return read


def push(source, address, keyspace, *more):
    return subprocess.Popen(
        [str(BINARY), "push", str(source), "--keyspace", keyspace, "--json", "--server", address, *more],
        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def unread_push(source):
    """A server that takes some MiB of a push and reads no more: the client holds, and so does its reader."""
    with StillServer() as still:
        # The kernel could otherwise grow this buffer until it holds the whole push.
        still.listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
        # As much as the credit allows on the way, whatever is acknowledged.
        client = push(source, still.address, "default", "--policy", "fixed")
        try:
            still.await_hello()  # the source is scanned, nothing is sent
            base = peak_until_idle(client.pid)
            still.say_hello()
            try:
                still.take(8 << 20)
            except ConnectionError as error:
                require(False, f"{error}: {client.communicate()}")
            wait_until(still.has_data, 10, "more of the push")
            before = rss_anon(client.pid)
            whole = peak_until_idle(client.pid) - base
            grown = whole + base - before
            require(read_while_blocked(client.pid, still.link) < 64 << 10, "the client reads on while nothing is taken")
            if client.poll() is not None:
                require(False, f"the client gave up at once: {client.communicate()}")
            # A client that has read everything is idle too.
            read = read_so_far(client.pid)
            still.link.settimeout(60)
            still.take(MOST)
            wait_until_idle(client.pid)
            require(read_so_far(client.pid) - read > 1 << 20, "the client had read ahead instead of waiting")
        finally:
            client.kill()
            client.communicate()
    require(grown <= MOST, f"a server that does not read costs its client {grown / (1 << 20):.2f} MiB")
    return f"a pushing client {grown / (1 << 20):.2f} MiB ({whole / (1 << 20):.2f} since its hello)"


def stopped_server(server, source, gives_up):
    """SIGSTOP in the middle of a push, SIGCONT: it ends well. Without SIGCONT: exit 4 in bounded time."""
    hold = Hold(4 << 20)
    proxy = Proxy(server.address, hold)
    client = push(source, proxy.address, "stopped")
    hold.wait()
    freeze(server.pid)
    hold.resume()
    try:
        before = rss_anon(client.pid)
        # Levels that are being tried have contexts of their own, which go when they are idle: the highest moment
        # may have as much again.
        with Sampler(client.pid) as memory:
            grown = at_rest(client.pid) - before
        highest = memory.peak - before
    finally:
        os.kill(server.pid, signal.SIGCONT)
    out, err = client.communicate(timeout=60)
    proxy.close()
    require(client.returncode == 0, f"the push after SIGCONT: exit {client.returncode} {err}")
    require(grown <= MOST, f"a stopped server costs its client {grown / (1 << 20):.2f} MiB")
    require(highest <= 2 * MOST, f"a stopped server costs its client {highest / (1 << 20):.2f} MiB for a moment")
    require(json.loads(out)["conflicts"] == 0, f"conflicts: {out}")
    figures = [f"beside a stopped server {grown / (1 << 20):.2f} MiB"]
    if gives_up:
        freeze(server.pid)
        started = time.monotonic()
        try:
            done = run("push", source, "--keyspace", "never", server=server, codes=(4,), timeout=150)
        finally:
            os.kill(server.pid, signal.SIGCONT)
        figures.append(f"gave up after {time.monotonic() - started:.0f} s: {done.stderr.strip()}")
    return figures


def stalled_pushes(server, source, gives_up):
    return [unread_push(source), *stopped_server(server, source, gives_up)]


def on_copy(data, name, part, *arguments):
    """Runs `part` against a new server on a copy of `data`. Its heap is as small as it gets: what a stalled peer takes shows."""
    with Server(shutil.copytree(data, data.with_name(name))) as server:
        figures = part(server, *arguments)
        require(server.process.poll() is None, "the server has ended")
        require(server.stop() == 0, "it did not stop well")
    return figures


def law():
    parser = argparse.ArgumentParser()
    parser.add_argument("--clients", type=int, default=16)
    parser.add_argument("--looks", type=int, default=3)
    parser.add_argument("--entries", type=int, default=40_000)
    parser.add_argument("--size", type=int, default=2000)
    parser.add_argument("--latency", type=int, default=0)
    parser.add_argument("--give-up", action="store_true")
    options = parser.parse_args()
    with scratch() as work:
        work = pathlib.Path(work)
        source = work / "source.ndjson"
        keyspace(source, options.entries, options.size)
        with Server(work / "data", "--snapshot-profile", "off") as server:
            run("push", source, server=server)
            server.stop()
        sizes = (options.clients, options.looks, options.latency)
        parts = [
            ("credit", stalled_pulls, True, *sizes),
            ("sockets", stalled_pulls, False, *sizes),
            ("pushes", stalled_pushes, source, options.give_up),
        ]
        # The parts mostly wait for memory to settle, so they overlap unless latency is measured.
        with concurrent.futures.ThreadPoolExecutor(1 if options.latency else len(parts)) as pool:
            results = [pool.submit(on_copy, work / "data", *part) for part in parts]
    return "; ".join(figure for result in results for figure in result.result())


if __name__ == "__main__":
    main(law)
