#!/usr/bin/env python3
"""Pushes and pulls through nginx and HAProxy as people run them before gRPC servers, with timeouts of 2 s. Both keep the
client's connection and end its call alone: when the server behind them is killed and comes back, and when it stands
still for 4 s, the session goes on and both sides are equal at the end. Where a disk takes 5 s nothing is said for as
long, and yet the call is not cut. What a proxy refuses is refused at once.

usage: proxies.py [--rounds N]   (full size: --rounds 20)
       proxies.py --timed        (the slow disks: a busy machine may delay a sign of life until the call is cut)
"""

import argparse
import contextlib
import os
import pathlib
import random
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
import tcp_proxy
from broken_disk_shim import shim
from file_trees import read_tree
from proxy_faults import Hold
from streamdiff_tools import BINARY, DataVerdict, Failure, Server, freeze, main, require, require_data, run, scratch, wait_until

NGINX = """
daemon off;
worker_processes 1;
{user}
pid {work}/pid;
error_log {work}/errors info;
events {{ worker_connections 256; }}
http {{
  log_format calls '$status $uri';
  access_log {work}/calls calls;
  client_body_temp_path {work}/t1; proxy_temp_path {work}/t2; fastcgi_temp_path {work}/t3;
  uwsgi_temp_path {work}/t4; scgi_temp_path {work}/t5;
  client_body_timeout 2s;
  send_timeout 2s;
  server {{
    listen {address} http2;
    {limit}
    location / {{
      grpc_pass grpc://{server};
      grpc_connect_timeout 2s;
      grpc_read_timeout 2s;
      grpc_send_timeout 2s;
    }}
  }}
}}
"""

HAPROXY = """
global
  maxconn 256
  log stdout format raw local0
defaults
  mode http
  log global
  log-format "%ST %HP"
  timeout connect 2s
  timeout client 2s
  timeout server 2s
frontend clients
  bind fd@{descriptor} proto h2
  default_backend servers
backend servers
  server one {server} proto h2
"""


class Proxy:
    """One before `server`, on a port of its own that it gets as an open socket: `address`."""

    def __init__(self, work, server, limit="client_max_body_size 0;"):
        self.work, self.server, self.limit = work, server, limit
        work.mkdir()
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=64)
        self.address = "127.0.0.1:%d" % self.listener.getsockname()[1]
        self.process = None

    def __enter__(self):
        descriptor = self.listener.fileno()
        command, environment = self.prepare(descriptor)
        self.log = open(self.work / "output", "wb")
        self.process = subprocess.Popen(
            command, pass_fds=[descriptor], env={**os.environ, **environment}, stdout=self.log, stderr=subprocess.STDOUT
        )
        return self

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait()
        self.listener.close()
        self.log.close()


class Nginx(Proxy):
    def prepare(self, descriptor):
        user = "user root;" if os.geteuid() == 0 else ""
        text = NGINX.format(work=self.work, user=user, address=self.address, server=self.server.address, limit=self.limit)
        (self.work / "conf").write_text(text)
        # How a new nginx takes over the sockets of the one before.
        return ["nginx", "-p", self.work, "-e", self.work / "errors", "-c", self.work / "conf"], {"NGINX": f"{descriptor};"}

    def calls(self):
        """How calls ended so far, as the proxy has it."""
        return (self.work / "calls").read_text().splitlines()


class Haproxy(Proxy):
    def prepare(self, descriptor):
        (self.work / "conf").write_text(HAPROXY.format(descriptor=descriptor, server=self.server.address))
        return ["haproxy", "-f", self.work / "conf"], {}

    def calls(self):
        return [line for line in (self.work / "output").read_text().splitlines() if "/streamdiff" in line]


def make(root, choice, megabytes):
    """A tree that does not compress."""
    for number in range(megabytes):
        path = root / f"{number % 3}" / f"{number}"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(choice.randbytes(1_000_000))


def killed(server, hold):
    server.kill()
    hold.resume()
    time.sleep(0.3)  # a supervisor's
    server.start()


def still(server, hold):
    freeze(server.pid)
    hold.resume()
    time.sleep(4)
    os.kill(server.pid, signal.SIGCONT)


def transfer(kind, fault, direction, seed, work):
    """One push or pull that meets `fault` in its middle."""
    source, dest = work / "source", work / "dest"
    make(source, random.Random(seed), 6)
    hold = Hold(1_000_000, replies=direction == "pull")
    with Server(work / "data") as server, kind(work / "proxy", server) as proxy, tcp_proxy.Proxy(proxy.address, hold) as front:
        command = [direction, str(source)]
        if direction == "pull":
            run("push", source, server=server)
            command[1] = str(dest)
        client = subprocess.Popen(
            [str(BINARY), *command, "--server", front.address], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
        )
        hold.wait()
        fault(server, hold)
        try:
            errors = client.communicate(timeout=120)[1]
        except subprocess.TimeoutExpired:
            client.kill()
            raise Failure(f"no end in 120 s; calls: {proxy.calls()}")
        require(client.returncode == 0, f"exit {client.returncode}: {errors}; calls: {proxy.calls()}")
        if fault is killed or kind is Nginx:
            # Each is written down when it is over. (HAProxy counts what the client sends as a sign of life.)
            calls = lambda: sum("Sync" in call for call in proxy.calls())
            wait_until(lambda: calls() >= 2, 10, "a second call: none was cut, or this tests nothing")
        run("verify", source, server=server)
        if direction == "pull":
            require_data(read_tree(dest) == read_tree(source), "what was pulled differs")
        require(server.stop() == 0, "the server did not stop cleanly")


def silence(kind, direction, seed, work):
    """A disk that takes 5 s: the server's log in a push, the file pulled into in a pull."""
    source = work / "source.ndjson"
    source.write_text("".join(f'{{"key":"{number}","value":"{seed}"}}\n' for number in range(100)))
    delay = {"LD_PRELOAD": shim(work), "BREAK_DELAY": 5000, "BREAK_TIMES": 1, "BREAK_WHILE": work / "slow"}
    if direction == "push":
        environment, client = {**delay, "BREAK_CALL": "fdatasync", "BREAK_PATH": "/wal/log-"}, {}
    else:
        environment, client = {}, {**delay, "BREAK_CALL": "fsync", "BREAK_PATH": "streamdiff"}
    with Server(work / "data", environment=environment) as server, kind(work / "proxy", server) as proxy:
        target = source
        if direction == "pull":
            run("push", source, server=server)
            target = work / "dest.ndjson"
        (work / "slow").touch()
        start = time.monotonic()
        done = subprocess.run(
            [str(BINARY), direction, target, "--server", proxy.address], capture_output=True, text=True, timeout=120,
            env={**os.environ, **{name: str(value) for name, value in client.items()}},
        )  # fmt: skip
        took = time.monotonic() - start
        require(done.returncode == 0, f"exit {done.returncode}: {done.stderr}; calls: {proxy.calls()}")
        require(took > 5, f"no disk was slow: {took:.1f} s")
        (work / "slow").unlink()
        run("verify", target, server=server)
        sessions = wait_until(lambda: [call for call in proxy.calls() if "Sync" in call], 10, "the proxy's log of the call")
        require(len(sessions) == 1, f"the silent call was cut: {sessions}")
        require(server.stop() == 0, "the server did not stop cleanly")


def limited(work):
    """nginx takes 1 MiB of a request where nobody says otherwise: it refuses a put that is longer, and cuts a push, whose
    answer has begun, each time: that gets on, and says what to set."""
    make(work / "source", random.Random(0), 12)
    with Server(work / "data") as server, Nginx(work / "proxy", server, limit="") as proxy:
        done = run("put", "key", "-", "--keyspace", "plain", stdin="v" * (1 << 20), server=proxy, codes=(5,))
        require("client_max_body_size" in done.stderr, f"{done.stderr}")
        wait_until(proxy.calls, 10, "nginx's log of a call")
        require(len(proxy.calls()) == 1, f"tried again in vain: {proxy.calls()}")
        done = run("push", work / "source", server=proxy)
        require(done.stderr.count("client_max_body_size") == 1, f"{done.stderr}")
        run("verify", work / "source", server=server)


def side_by_side(cases):
    """Each waits most of its time."""
    faults = []

    def alone(name, law, *arguments):
        try:
            with scratch() as work:
                law(*arguments, pathlib.Path(work))
        except (Failure, OSError, subprocess.SubprocessError) as fault:
            faults.append((name, fault))

    threads = [threading.Thread(target=alone, args=case) for case in cases]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    said = "\n".join(f"{name}: {fault}" for name, fault in faults)
    require_data(not any(isinstance(fault, DataVerdict) for _, fault in faults), said)
    require(not faults, said)


def law():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--timed", action="store_true")
    options = parser.parse_args()
    rounds = options.rounds
    for program in ("nginx", "haproxy"):
        require(shutil.which(program, path=os.environ["PATH"] + ":/usr/sbin"), f"no {program}: tools/setup installs it")
    os.environ["PATH"] += ":/usr/sbin"
    if options.timed:
        kinds = [(kind, direction) for kind in (Nginx, Haproxy) for direction in ("push", "pull")]
        side_by_side([(f"{kind.__name__}, {way}, slow disk", silence, kind, way, 1) for kind, way in kinds])
        return "4 silent transfers were not cut"
    for number in range(rounds):
        for kind in (Nginx, Haproxy):
            name = kind.__name__
            side_by_side(
                (f"{name}, {direction}, server {fault.__name__}, round {number}", transfer, kind, fault, direction, number)
                for direction in ("push", "pull")
                for fault in (killed, still)
            )
        print(f"round {number + 1} of {rounds}: 8 transfers ended well", flush=True)
    side_by_side([("limit", limited)])
    return f"{8 * rounds} transfers through 2 proxies went on after their call was cut"


if __name__ == "__main__":
    main(law)
