"""Counts the work of a release, and checks what overlaps, without timing anything."""

import collections
import contextlib
import json
import random
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from broken_disk_shim import shim
from idle_processes import wait_until_idle
from initialized_server import command
from local_files import wait_until_cacheable, write_tree
from mishaps import weights
from proxy_faults import Hold
from streamdiff_tools import BINARY, ROOT, Server, status
from tcp_proxy import Proxy
from verb_fleet import Fleet, ask


@pytest.fixture
def fleet(server, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
    with Fleet(tmp_path) as running:
        yield running


def test_each_process_hashes_a_changed_byte_as_seldom_as_it_can(tmp_path, monkeypatch):
    size = 4_000_000
    library = shim(tmp_path, ROOT / "tools/tests/shims/counted_hashes.c")
    roles = ("publisher", "server", "machine")
    counters = write_tree(tmp_path / "counters", dict.fromkeys(roles, bytes(8)))

    def counted(role):
        return {"LD_PRELOAD": library, "HASHED_BYTES": counters / role, "STREAMDIFF_SHA256": "libcrypto"}

    def release(step):
        source = write_tree(tmp_path / "source", {"model": weights(1, size, step)})
        done = command("publish", source, "app", "--json", **counted("publisher"))
        assert json.loads(done.stdout)["patched"] == (step > 0)
        command("deploy", "app", tmp_path / "machine", "--once", **counted("machine"))
        return [int.from_bytes((counters / role).read_bytes(), sys.byteorder) for role in roles]

    with Server(tmp_path / "data", environment=counted("server")) as server:
        monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
        release(0)
        # The first update also raises the format of the data directory.
        passes = [round((after - before) / size) for before, after in zip(release(1), release(2), strict=True)]
    # The publisher also writes the digests of the frames, which older receivers check.
    assert dict(zip(roles, passes, strict=True)) == {"publisher": 2, "server": 1, "machine": 1}


def test_the_publisher_hashes_few_keys(fleet, tmp_path):
    """Besides the pieces and the frames, at most 8 % of a model's size: the keys of both versions, and their leaves."""
    size = 40_000_000
    counter = write_tree(tmp_path, {"counter": bytes(8)}) / "counter"
    library = shim(tmp_path, ROOT / "tools/tests/shims/counted_hashes.c")

    def hashed(step):
        source = write_tree(tmp_path / "source", {"model": weights(1, size, step)})
        command("publish", source, "app", LD_PRELOAD=library, HASHED_BYTES=counter, STREAMDIFF_SHA256="libcrypto")
        return int.from_bytes(counter.read_bytes(), sys.byteorder)

    first = hashed(0)
    assert 0 < (hashed(1) - first) / size - 2 <= 0.08


def test_the_publisher_reads_a_changed_model_and_its_base_four_times(fleet, tmp_path):
    """Once each for the scan, the patch, its base and the next copy."""
    size = 8_000_000

    def bytes_read(step):
        source = write_tree(tmp_path / "source", {"model": weights(1, size, step)})
        # The counters of a process include those of the children that it has waited for.
        script = '"$0" publish "$1" app --json && grep rchar /proc/$$/io'
        result, counter = subprocess.check_output(["sh", "-c", script, BINARY, source], text=True).splitlines()
        assert json.loads(result)["patched"] == (step > 0)
        return int(counter.split()[1])

    bytes_read(0)
    assert round(bytes_read(1) / size) == 4


def calls(server):
    return status(server)["counters"]["requests"]


def test_a_small_release_makes_few_calls(fleet, server):
    fleet.publish("one")
    first, second = calls(server), calls(server)
    fleet.publish("two", "--no-wait")
    # The role, the channel and at the same time its ignore file, the push, the channel and its reports, and the move.
    assert calls(server) - second - (second - first) <= 7


def test_the_server_holds_the_query_of_a_waiting_publisher(fleet, server):
    fleet.publish("one")
    fleet.deploy("web")
    job = fleet.held_publish("two")
    start, before = time.monotonic(), calls(server)
    time.sleep(3)
    # One query a second, beside the machine's reports and this test's own call.
    assert calls(server) - before <= 2 * (time.monotonic() - start) + 3
    (fleet.work / "hold").unlink()
    assert job.process.wait(90) == 0 and fleet.live("web") == "two"


def test_the_scan_runs_before_the_server_has_answered(fleet, server):
    size = 3_000_000
    (fleet.site / "model").write_bytes(weights(1, size))
    hold = Hold(0, replies=True)
    with Proxy(server.address, hold) as proxy:
        job = fleet.start("publish", fleet.site, "site", "--server", proxy.address)
        counters = Path(f"/proc/{job.process.pid}/io")
        job.wait_until(lambda: hold.is_holding and int(counters.read_text().split()[1]) > size, "the scan")
        hold.resume()
        assert job.process.wait(90) == 0


def test_an_unchanged_release_reads_each_directory_and_the_deploy_file_once(fleet, tmp_path):
    files = {f"d{index % 3}/inner/f{index}": b"%d" % index for index in range(9)}
    source = write_tree(tmp_path / "source", files | {".streamdiffdeploy": b"exec = true\n"})
    wait_until_cacheable()
    command("publish", source, "app")
    tracing = ["strace", "-fy", "-o", tmp_path / "calls", "-e", "trace=getdents64,openat"]
    subprocess.run([*tracing, BINARY, "publish", source, "app"], check=True, stdin=subprocess.DEVNULL)
    trace = (tmp_path / "calls").read_text()
    # A listing takes one call for the names, and one to find their end.
    listed = collections.Counter(re.findall(rf"getdents64\(\d+<{re.escape(str(source))}([^>]*)>", trace))
    assert len(listed) == 7 and set(listed.values()) == {2}
    # The scan cache may open it with O_PATH, to identify its device.
    assert len(re.findall(rf'"{re.escape(str(source))}/.streamdiffdeploy", (?!\S*O_PATH)', trace)) == 1


@contextlib.contextmanager
def held_look(fleet, tmp_path, server, *flags):
    """Starts an update, and yields once it has uploaded a new file while its first look for writers stands still."""
    fleet.publish("one")
    files = {"a-watched": b"watched", "model": random.Random(1).randbytes(20_000_000), "z-late": b"late"}
    write_tree(fleet.site, files)
    gate = tmp_path / "gate"
    gate.touch()
    library = shim(tmp_path, ROOT / "tools/tests/shims/held_look.c")
    prefix = ["env", f"LD_PRELOAD={library}", f"WATCHED_FILE={fleet.site}/a-watched", f"LOOK_GATE={gate}"]
    hold = Hold(1_000_000)
    with (
        Proxy(server.address, hold) as proxy,
        BackgroundCommand(tmp_path, "publish", fleet.site, "site", *flags, server=proxy, prefix=prefix) as job,
    ):
        hold.wait()
        hold.resume()
        wait_until_idle(job.process.pid)
        assert job.process.poll() is None and len(ask("version", "log")["versions"]) == 1
        yield job, gate


@pytest.mark.parametrize("flags", [(), ("--delta=never",)], ids=["patch", "comparison"])
def test_the_upload_runs_beside_the_look_for_writers_and_waits_for_it(fleet, tmp_path, server, flags):
    with held_look(fleet, tmp_path, server, *flags) as (job, gate):
        gate.unlink()
        assert job.process.wait(90) == 0
    assert len(ask("version", "log")["versions"]) == 2


@pytest.mark.parametrize("flags", [(), ("--delta=never",)], ids=["patch", "comparison"])
def test_a_writer_that_the_look_finds_after_the_upload_stops_the_version(fleet, tmp_path, server, flags):
    with held_look(fleet, tmp_path, server, *flags) as (job, gate), open(fleet.site / "z-late", "ab"):
        gate.unlink()
        assert job.process.wait(90) == 5 and "still writing z-late" in job.stderr.read_text()
    assert len(ask("version", "log")["versions"]) == 1


@pytest.mark.parametrize("flags", [(), ("--no-keep-base",)])
def test_a_writer_that_returns_during_the_upload_stops_the_version(fleet, tmp_path, flags):
    fleet.publish("one")
    log = fleet.site / "log"
    log.write_text("first line\n")
    library = shim(tmp_path, ROOT / "tools/tests/shims/returning_writer.c")
    done = command("publish", fleet.site, "site", *flags, code=5, LD_PRELOAD=library, WRITER_FILE=log)
    assert "still writing log" in done.stderr and log.stat().st_size > len("first line\n")
    assert len(ask("version", "log")["versions"]) == 1
    assert "published site v2" in command("publish", fleet.site, "site", *flags).stdout
