"""What holds for every deployment of a channel: single or following, from a server or from a repository."""

import os
import shutil

import pytest

from background_command import SMALL_MESSAGES
from deployed_machine import Machine, release
from file_trees import read_tree
from local_files import write_tree
from proxy_faults import Hold
from shared_server import own_keyspace
from tcp_proxy import Proxy

server = own_keyspace


@pytest.fixture(params=["single", "follower", "repository"])
def machine(request, tmp_path, server):
    with Machine(tmp_path, None if request.param == "repository" else server, request.param != "single") as made:
        yield made


def only(*kinds):
    return pytest.mark.parametrize("machine", kinds, indirect=True)


def hold_check(machine, number):
    gate = machine.mark(f"wait-check-{number}")
    machine.publish(number)
    machine.sync()
    machine.wait(lambda: number in machine.ran("check"), "the check")
    return gate


@pytest.mark.main_rows("follower", "repository")
def test_a_withdrawn_version_does_not_go_live_but_an_overtaken_one_does(machine):
    machine.flags += ["--exec-grace=10m"]
    machine.deploy(1)
    for number, target in ((2, 1), (4, None)):
        gate = hold_check(machine, number)
        machine.move(target)
        machine.publish(number + 1)
        gate.unlink()
        machine.result(number + 1)
        machine.says(f"v{number} is not deployed")
    gate = hold_check(machine, 6)
    machine.publish(7)
    gate.unlink()
    machine.sync()
    machine.result(7)
    assert machine.ran("exec") == [1, 3, 5, 6, 7]


@only("single")
def test_a_source_that_does_not_answer_does_not_hold_the_switch_of_a_single_pull(machine, server):
    with Proxy(server.address) as proxy:
        machine.route = proxy
        machine.deploy(1)
        gate = hold_check(machine, 2)
    gate.unlink()
    assert machine.result(2)["switched"]


@pytest.mark.main_rows("follower")
@only("single", "follower")
def test_a_withdrawal_stops_the_download(machine, server):
    hold = Hold(200_000, replies=True)
    with Proxy(server.address, hold) as proxy:
        machine.route = proxy
        machine.flags += [*SMALL_MESSAGES, "--rate-max=100kB"]
        machine.deploy(1)
        machine.publish(release(2, 12_000_000))
        machine.sync()
        hold.wait()
        machine.move(1)
        hold.resume()
        machine.says("v2 is not deployed")
        assert proxy.carried < 6_000_000 and machine.ran("check") == [1]


@pytest.mark.main_rows("follower")
def test_a_failed_version_is_rolled_back_and_waits_for_the_tag_to_move(machine):
    machine.flags += ["--keep=1", "--exclude=*.env", "--shared=data"]
    machine.deploy(1)
    write_tree(machine.current, {"old.env": b"old", "a.env": b"old", "stray": b""})
    fault, gate = machine.mark("fail-exec-2"), machine.mark("wait-exec-2")
    machine.publish(release(2) | {"new/page": b"2"})
    machine.sync()
    machine.wait(lambda: machine.ran("exec") == [1, 2], "the command")
    for name in ("old.env", "a.env"):
        (machine.current / name).unlink()
    local = {"a.env": b"new", "new/b.env": b"new"}
    write_tree(machine.current, local | {"data/row": b"migrated"})
    gate.unlink()
    result = machine.result(2)
    assert (result["exec_failure"], result["rolled_back"]) == ("exit code 1", True)
    assert (machine.current / "data/row").read_bytes() == b"migrated"
    assert {name: value for name, value in read_tree(machine.current).items() if name != "data"} == release(
        1
    ) | local | {"stray": b""}

    machine.restart()
    machine.says("switched back to v1 and waits for another version")
    assert machine.follows or machine.pull.process.wait(90) == 1
    if machine.server:
        machine.reports("failed", "exec")
    assert machine.ran("exec") == [1, 2, 1]
    fault.unlink()
    for version in (1, 2):
        machine.move(version)
        machine.sync()
        assert "exec_failure" not in machine.result(version)
    assert machine.ran("exec") == [1, 2, 1, 2]


@pytest.mark.main_rows("single")
def test_a_rollback_needs_no_source_and_survives_a_kill(machine, server):
    with Proxy(server.address) as proxy:
        machine.route = machine.server and proxy
        machine.deploy(1)
        _, failing, returning = map(machine.mark, ("fail-exec-2", "wait-exec-2", "wait-exec-1"))
        machine.publish(2)
        machine.sync()
        machine.wait(lambda: machine.ran("exec") == [1, 2], "the command")
    shutil.rmtree(machine.work / "repo", ignore_errors=True)
    failing.unlink()
    machine.wait(lambda: machine.ran("exec") == [1, 2, 1], "the rollback")
    machine.kill()
    returning.unlink()
    machine.sync()
    assert machine.follows or machine.pull.process.wait(90) in (3, 4)
    machine.wait(lambda: len(machine.ran("exec")) == 4, "the repeated command")
    assert machine.ran("exec") == [1, 2, 1, 1] and read_tree(machine.current) == release(1)


@pytest.mark.main_rows("True-True-single", "False-True-single", "False-False-single")
@only("single")
@pytest.mark.parametrize("has_seal", [True, False])
@pytest.mark.parametrize("is_edited", [True, False])
def test_a_rollback_has_the_verified_content_with_or_without_a_seal(machine, has_seal, is_edited):
    machine.deploy(1)
    if not has_seal:
        shutil.rmtree(machine.dest / ".streamdiff-atomic/seals")
    if is_edited:
        (machine.current / "weights").write_bytes(bytes(1000))
    machine.mark("fail-exec-2")
    assert machine.deploy(2)["rolled_back"]
    assert read_tree(machine.current) == release(1)
    assert ("has changed" in machine.pull.stderr.read_text()) == is_edited


@only("single")
def test_a_touched_file_is_no_edit(machine):
    """Touching a file is a common way to make a server reload."""
    machine.flags += ["--shared=var/uploads"]
    machine.deploy(release(1, 300_000))
    write_tree(machine.current, {"cache/page": b""})
    os.utime(machine.current / "lib/0", (1, 1))
    machine.mark("fail-exec-2")
    assert machine.deploy(2)["rolled_back"]
    machine.deploy(3)
    os.utime(machine.current / "lib/0", (2, 2))
    machine.move(1)
    machine.sync()
    assert machine.result(1)["bytes_received"] < 20_000


@only("follower")
def test_a_machine_that_skips_a_version_restores_its_link(machine):
    machine.deploy(1)
    machine.mark("fail-exec-2")
    machine.deploy(2)
    machine.says("waits for another version")
    machine.current.unlink()
    machine.wait(lambda: machine.ran("exec") == [1, 2, 1, 1], "the good version")
    assert read_tree(machine.current) == release(1)


@only("follower")
def test_a_command_that_is_ended_causes_no_rollback(machine):
    machine.flags += ["--exec-grace=100ms"]
    machine.deploy(1)
    for number in (2, 3):
        gate = machine.mark(f"wait-exec-{number}")
        machine.publish(number)
        machine.wait(lambda number=number: number in machine.ran("exec"), "the command")
    machine.pull.process.terminate()
    machine.pull.process.wait(90)
    gate.unlink()
    machine.sync()
    machine.result(3)
    assert machine.ran("exec") == [1, 2, 3, 3]


@pytest.mark.main_rows("follower-()", "repository-('--archive',)")
@pytest.mark.parametrize("pushing", [(), ("--archive",)], ids=str)
def test_going_back_to_a_kept_tree_costs_no_download(machine, pushing):
    machine.flags += ["--exclude=.env"]
    machine.deploy(release(1, 300_000), *pushing)
    first = machine.current.resolve()
    machine.deploy(release(2, 300_000) | {f"more/{number}": b"%d+" % number for number in range(20)}, *pushing)
    write_tree(machine.current, {".env": b"secret"})
    (first / "stray").mkdir()
    served = (machine.current / "number").stat().st_mtime_ns
    machine.move(1)
    machine.sync()
    result = machine.result(1)
    assert result["bytes_received"] < 20_000 and (result["switched"], result["entries_deleted"]) == (True, 20)
    assert read_tree(machine.current) == release(1, 300_000) | {".env": b"secret"}
    assert machine.current.resolve() != first and machine.ran("check") == [1, 2, 1]
    assert ((machine.current / "number").stat().st_mtime_ns < served) == bool(pushing)


@pytest.mark.main_rows("True-single")
@only("single")
@pytest.mark.parametrize("hides_time", [True, False])
def test_a_return_to_a_kept_tree_takes_no_edit_and_loses_no_upload(machine, hides_time):
    machine.deploy(1)
    edited = machine.current.resolve() / "weights"
    machine.deploy(2)
    times = edited.stat()
    edited.write_bytes(bytes(times.st_size))
    if hides_time:
        os.utime(edited, ns=(times.st_atime_ns, times.st_mtime_ns))
    uploads = {f"uploads/{number}": b"mine" for number in range(20)}
    write_tree(machine.current, uploads)
    machine.move(1)
    machine.sync()
    machine.result(1)
    assert read_tree(machine.current) == release(1) | uploads


@only("follower")
def test_a_version_that_does_not_fit_waits_for_space(machine, small_disk):
    ballast = write_tree(small_disk(4), {"ballast": bytes(3_000_000)}) / "ballast"
    machine.dest = ballast.parent / "dest"
    machine.deploy(1)
    machine.publish(release(2, 2_000_000))
    machine.says("v2 waits for more disk space")
    machine.reports("failed", "pull")
    ballast.unlink()
    machine.result(2)
    assert read_tree(machine.current) == release(2, 2_000_000)


@pytest.mark.main_rows("follower")
def test_spread_delays_only_the_switch_to_a_newer_version(machine):
    machine.flags += ["--spread=1000h", "--name=web-1"]
    machine.publish(1)
    machine.deploy(2)
    machine.publish(3)
    machine.sync()
    machine.says("v3 is ready; --spread delays the switch")
    machine.move(1)
    machine.result(1)
    assert (machine.ran("check"), machine.ran("exec")) == ([2, 3, 1], [2, 1])


@only("single")
def test_a_delayed_tree_gets_the_excluded_files_that_were_made_after_its_build(machine):
    machine.flags += ["--spread=100ms", "--exclude=.env"]
    machine.deploy(1)
    gate = hold_check(machine, 2)
    write_tree(machine.current, {".env": b"late"})
    gate.unlink()
    machine.result(2)
    assert read_tree(machine.current) == release(2) | {".env": b"late"}
