"""First copies of one tree to new machines that start together, with StreamDiff, rsync, or nginx and a `.tar.zst`."""

import contextlib
import os
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from follower_bytes import link_bytes
from lab import Lab
from process_usage import precise_cpu, settle
from rsync import Rsync
from shipping import KEYSPACE, Pipeline, require_equal
from streamdiff_tools import require, wait_until

NGINX_PORT = 8080
NGINX = """
daemon off;
master_process off;
user root;
pid pid;
events {{}}
http {{ access_log off; sendfile on; server {{ listen {port}; root "{root}"; }} }}
"""


class Arrival(NamedTuple):
    # Until the last machine has its files on the disk.
    seconds: float
    server_cpu: float
    # For each machine, with packet headers.
    link_bytes: float


def arrive(lab: Lab, commands: Sequence[Sequence[object]], server_cpu: Callable[[], float]) -> Arrival:
    """Runs the machines' commands at once, and then `sync`."""
    os.sync()
    cpu, carried, start = server_cpu(), link_bytes(lab), time.monotonic()
    running = [
        subprocess.Popen(list(map(str, line)), stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) for line in commands
    ]
    codes = [each.wait() for each in running]
    os.sync()
    seconds = time.monotonic() - start
    require(not any(codes), f"{commands[0]}: the machines exited with {codes}")
    return Arrival(seconds, server_cpu() - cpu, (link_bytes(lab) - carried) / len(commands))


def with_streamdiff(work: Path, tree: Path, lab: Lab, waves: Sequence[int], binary: Path) -> list[Arrival]:
    """Each wave is a number of machines, and starts when the server is idle."""
    with Pipeline(work, (tree, tree), lab, 0, binary) as pipeline:
        pipeline.start()
        pid = pipeline.server.process.pid

        def cpu_when_idle() -> float:
            settle([pid])
            return precise_cpu(pid)

        arrivals = []
        for wave, machines in enumerate(waves):
            dests = [work / f"dest-{wave}-{number}" for number in range(machines)]
            commands = [
                [*pipeline.prefix("follower", dest.name), binary, "deploy", KEYSPACE, dest, "--once", "--json"]
                for dest in dests
            ]
            arrivals.append(arrive(lab, commands, cpu_when_idle))
            for dest in dests:
                require_equal(tree, dest / "current")
        return arrivals


def with_rsync(work: Path, tree: Path, lab: Lab, machines: int) -> Arrival:
    daemon = Rsync(work, lab.right.address, lab.right.command, lab.left.command)
    dests = [work / f"dest-{number}" for number in range(machines)]
    try:
        subprocess.run(["cp", "-aT", tree, daemon.target], check=True)
        commands = [lab.left.command("rsync", "-az", "--zc=zstd", daemon.url, str(dest)) for dest in dests]
        arrival = arrive(lab, commands, daemon.processor_seconds)
    finally:
        daemon.stop()
    for dest in dests:
        require_equal(tree, dest)
    return arrival


def with_nginx(work: Path, tree: Path, lab: Lab, machines: int) -> Arrival:
    """The archive has zstd's level 9, and is packed before the clock starts."""
    (work / "www").mkdir()
    pack = 'tar -C "$0" -c . | zstd -q -9 -o "$1"'
    subprocess.run(["bash", "-o", "pipefail", "-c", pack, tree, work / "www/app.tar.zst"], check=True)
    (work / "conf").write_text(NGINX.format(port=NGINX_PORT, root=work / "www"))
    url = f"http://{lab.right.address}:{NGINX_PORT}/app.tar.zst"
    unpack = 'mkdir "$1" && curl -fsS --noproxy "*" "$0" | zstd -q -d | tar -C "$1" -x'
    dests = [work / f"dest-{number}" for number in range(machines)]
    commands = [lab.left.command("bash", "-o", "pipefail", "-c", unpack, url, str(dest)) for dest in dests]
    with contextlib.ExitStack() as stack:
        serving = lab.right.command("nginx", "-p", str(work), "-e", str(work / "errors"), "-c", str(work / "conf"))
        nginx = stack.enter_context(subprocess.Popen(serving))
        stack.callback(nginx.terminate)
        wait_until((work / "pid").exists, 10, "nginx")
        arrival = arrive(lab, commands, lambda: precise_cpu(nginx.pid))
    for dest in dests:
        require_equal(tree, dest)
    return arrival
