"""A publisher without a copy of the last release writes a patch from the server's signatures."""

import contextlib
import json
import os
import random
import shutil

import grpc
import pytest

from background_command import BackgroundCommand
from file_trees import read_tree
from local_files import write_tree
from loop_disk import CannotMountError, LoopDisk
from mishaps import weights
from model_releases import WrongLastFrame, pack_bytes
from proxy_faults import Hold
from streamdiff_tools import Server, run, run_json, status, wait_until
from sync_client import generate_stubs
from tcp_proxy import Proxy

SIZE = 12_000_000
# One byte in 5,000 changes. That costs a rough patch about a megabyte, and the server's own a few kilobytes.
ROUGH_BYTES = range(500_000, 2_000_000)
SMALL_BYTES = 100_000
FAST, SLOW = 25_000_000, 2_500_000


@pytest.fixture(scope="module", autouse=True)
def stubs(tmp_path_factory):
    generate_stubs(str(tmp_path_factory.mktemp("stubs")))


@pytest.fixture(autouse=True)
def no_cache(own_cache, monkeypatch):  # noqa: ARG001
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", "")


def release(step, spacing=5000):
    """The model moves with each step. `WrongLastFrame` knows the last file."""
    return {
        "config": b"step %d" % step,
        f"lib-{step}/model": weights(1, SIZE, step, spacing),
        "same": b"the same",
        "zz": random.Random(step).randbytes(20_000),
    }


def report_link(server, rate=FAST):
    """Makes the server believe in a distant link to this host, whatever the speed of the machine."""
    from streamdiff.v1 import streamdiff_pb2 as sync

    hello = sync.Hello(role=sync.SENDER, version=1, keyspace="link", session=os.urandom(16), root=bytes(32))
    hello.compare_only = True
    report = sync.AdaptationReport(link_rate=rate, rtt_us=20_000, min_rtt_us=20_000)
    requests = [sync.StreamDiffRequest(hello=hello), sync.StreamDiffRequest(report=report)]
    with grpc.insecure_channel(server.address) as channel:
        call = channel.stream_stream("/streamdiff.v1.StreamDiff/Sync")
        list(call(iter([each.SerializeToString() for each in requests]), timeout=90))


def publishing(work, step, spacing=5000):
    return ["publish", write_tree(work / f"v{step}", release(step, spacing)), "app", "--no-wait"]


def publish(work, step, server, rate=FAST, spacing=5000):
    report_link(server, rate)
    return run_json(*publishing(work, step, spacing), server=server)


def deploy(work, step, server, name="machine", spacing=5000):
    """Returns the bytes that the machine has received."""
    result = run_json("deploy", "app", work / name, "--once", server=server)
    is_equal = read_tree(work / name / "current") == release(step, spacing)
    assert is_equal
    return result["bytes_received"]


def counter(server, name):
    return status(server)["counters"][name]


def test_a_fast_machine_takes_the_publishers_patch_and_a_slow_one_the_servers(server, tmp_path):
    publish(tmp_path, 0, server)
    for name in ("fast", "slow"):
        deploy(tmp_path, 0, server, name)
    result = publish(tmp_path, 1, server)
    assert result["patched"] and result["bytes_sent"] in ROUGH_BYTES and result["bytes_received"] < SIZE / 30
    assert "patch_fallback" not in result and result["entries_changed"] == 4
    report_link(server, FAST)
    assert deploy(tmp_path, 1, server, "fast") in ROUGH_BYTES and counter(server, "patches_encoded") == 0
    report_link(server, SLOW)
    assert deploy(tmp_path, 1, server, "slow") < SMALL_BYTES and counter(server, "patches_encoded") == 1


def test_the_saved_step_is_the_servers_patch(server, tmp_path):
    publish(tmp_path, 0, server)
    run("version", "keep", "2", "--in", "app", server=server)
    deploy(tmp_path, 0, server)
    assert publish(tmp_path, 1, server)["patched"] and publish(tmp_path, 2, server)["patched"]
    assert 1 not in [each["version"] for each in run_json("version", "log", "--in", "app", server=server)["versions"]]
    report_link(server, FAST)
    assert deploy(tmp_path, 2, server) < 2 * SMALL_BYTES


@pytest.mark.exhaustive
def test_a_later_machine_gets_the_servers_patch(server, tmp_path):
    def cached_bytes():
        return counter(server, "patch_cache_bytes")

    publish(tmp_path, 0, server)
    deploy(tmp_path, 0, server)
    assert publish(tmp_path, 1, server)["patched"]
    wait_until(lambda: cached_bytes() < SMALL_BYTES, 90, "the end of the rough patch")
    report_link(server, FAST)
    assert deploy(tmp_path, 1, server) < SMALL_BYTES


def test_a_patch_that_saves_little_is_not_passed_on(server, tmp_path):
    publish(tmp_path, 0, server, spacing=300)
    deploy(tmp_path, 0, server, spacing=300)
    assert publish(tmp_path, 1, server, spacing=300)["bytes_sent"] > SIZE / 2
    report_link(server, FAST)
    assert deploy(tmp_path, 1, server, spacing=300) < 2 * SMALL_BYTES


def test_a_slow_publisher_sends_deltas(server, tmp_path):
    publish(tmp_path, 0, server)
    assert not publish(tmp_path, 1, server, SLOW)["patched"] and counter(server, "push_patches_decoded") == 0
    deploy(tmp_path, 1, server)


def test_a_machine_of_another_member_gets_the_servers_patch(group, tmp_path):
    leader, follower = group.leader(), group.followers()[0]
    publish(tmp_path, 0, leader)
    deploy(tmp_path, 0, follower)
    assert publish(tmp_path, 1, leader)["patched"]
    report_link(follower, FAST)
    assert deploy(tmp_path, 1, follower) < SMALL_BYTES
    group.agreed()


def test_the_guard_judges_the_servers_list(server, tmp_path):
    files = {f"page-{number}": random.Random(number).randbytes(12_000) for number in range(100)}
    run("publish", write_tree(tmp_path / "all", files), "app", "--no-wait", server=server)
    few = write_tree(tmp_path / "few", dict(list(files.items())[:45]))
    report_link(server)
    refused = run("publish", few, "app", "--no-wait", server=server, codes=(5,))
    assert "55 of" in refused.stderr and "--delete-anyway" in refused.stderr
    report_link(server)
    result = run_json("publish", few, "app", "--no-wait", "--delete-anyway", server=server)
    assert (result["patched"], result["version"]) == (True, 2)


def test_a_wrong_frame_leads_to_a_comparison(server, tmp_path):
    """A collision of signatures looks the same to the server."""
    publish(tmp_path, 0, server)
    report_link(server)
    fault = WrongLastFrame(1)
    with Proxy(server.address, fault) as proxy:
        result = run_json(*publishing(tmp_path, 1), server=proxy)
    assert fault.has_struck and counter(server, "push_patches_declined") == 1
    assert (result["patched"], result["version"]) == (False, 2)
    deploy(tmp_path, 1, server)


@contextlib.contextmanager
def held(work, server, hold):
    report_link(server)
    with (
        Proxy(server.address, hold) as proxy,
        BackgroundCommand(work, *publishing(work, 1), "--json", "--server", proxy.address) as command,
    ):
        command.wait_until(lambda: hold.is_holding, "the held bytes")
        yield command


def test_another_push_replaces_the_listed_version(server, tmp_path):
    publish(tmp_path, 0, server)
    hold = Hold(at=b"config", replies=True)
    with held(tmp_path, server, hold) as command:
        run("push", write_tree(tmp_path / "other", release(2)), "app", server=server)
        hold.resume()
        assert command.process.wait(90) == 0, command.stderr.read_text()
    assert command.lines()[-1]["version"] == 3
    deploy(tmp_path, 1, server)


@contextlib.contextmanager
def half_written(work, server):
    before, hold = pack_bytes(server), Hold(ROUGH_BYTES.start)
    with held(work, server, hold) as command:
        command.wait_until(lambda: pack_bytes(server) > before + 1_000_000, "a write to a pack")
        yield command, hold


def assert_recovers(work, server):
    deploy(work, 0, server)
    assert publish(work, 1, server)["version"] == 2
    deploy(work, 1, server)
    run("verify", "--deep", server=server)


@pytest.mark.main_rows("publisher")
@pytest.mark.parametrize("victim", ["publisher", "server"])
def test_a_kill_in_the_middle_of_the_patch(server, tmp_path, victim):
    publish(tmp_path, 0, server)
    with half_written(tmp_path, server) as (command, hold):
        if victim == "server":
            server.kill()
        command.process.kill()
        hold.cut()
    assert_recovers(tmp_path, server.start() if victim == "server" else server)


@pytest.mark.exhaustive
def test_a_cut_in_the_middle_of_the_patch(server, tmp_path):
    publish(tmp_path, 0, server)
    with half_written(tmp_path, server) as (command, hold):
        hold.cut()
        assert command.process.wait(90) == 0, command.stderr.read_text()
    assert json.loads(command.stdout.read_text())["version"] == 2
    deploy(tmp_path, 1, server)


@pytest.mark.exhaustive
def test_a_power_cut_in_the_middle_of_the_patch(tmp_path):
    try:
        disk = LoopDisk(tmp_path, "ext4", mebibytes=400)
    except CannotMountError:
        pytest.skip("needs the right to mount a file system")
    with disk, Server(disk.path / "data") as server:
        publish(tmp_path, 0, server)
        with half_written(tmp_path, server):
            image = disk.cut_power()
    with disk.reboot(image) as place, Server(place / "data") as server:
        assert_recovers(tmp_path, server)


@pytest.mark.exhaustive
def test_a_disk_that_fills_in_the_middle_of_the_patch(tmp_path, small_disk):
    def takes_writes():
        return run("put", "k", "v", "--keyspace=k", server=server, codes=None).returncode == 0

    disk = small_disk(400)
    with Server(disk / "data", "--disk-floor", "150MiB") as server:
        publish(tmp_path, 0, server)
        with half_written(tmp_path, server) as (command, hold):
            with (disk / "other").open("wb") as other:
                os.posix_fallocate(other.fileno(), 0, shutil.disk_usage(disk).free - (100 << 20))
            command.wait_until(lambda: not takes_writes(), "a refused write")
            hold.resume()
            assert command.process.wait(90) != 0 and "disk" in command.stderr.read_text()
        (disk / "other").unlink()
        wait_until(takes_writes, 90, "the server to take writes")
        assert_recovers(tmp_path, server)
