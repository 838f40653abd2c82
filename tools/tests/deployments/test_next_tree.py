"""What may happen to a tree between its download and its switch."""

import os

import pytest

from background_command import SMALL_MESSAGES
from deploy_commands import deploying_once
from deployed_machine import Machine, release
from file_trees import read_tree
from local_files import write_tree
from proxy_faults import RandomCuts
from shared_server import own_keyspace
from streamdiff_tools import run, run_json
from tcp_proxy import Proxy
from test_deployment_contract import hold_check, only

server = own_keyspace


@pytest.fixture(params=["single"])
def machine(request, tmp_path, server):
    with Machine(tmp_path, None if request.param == "repository" else server, request.param != "single") as made:
        yield made


def modes(tree):
    return {name: (tree / name).stat().st_mode for name in (".", "lib", "lib/0")}


EDITS = {
    "write": lambda tree: (tree / "lib/0").write_bytes(b"x."),
    "chmod": lambda tree: (tree / "lib/0").chmod(0o666),
    "setuid": lambda tree: (tree / "lib/0").chmod(0o4644),
}


@pytest.mark.main_rows("single-write", "single-setuid")
@pytest.mark.parametrize("edit", EDITS)
def test_an_edit_through_a_hard_link_does_not_go_live(machine, edit):
    machine.deploy(1)
    before = modes(machine.current)
    gate = hold_check(machine, 2)
    EDITS[edit](machine.current)
    gate.unlink()
    assert machine.result(2)["switched"] and machine.ran("check") == [1, 2, 2]
    machine.says("v2 has changed since its verification (edited: lib/0)")
    assert read_tree(machine.current) == release(2) and modes(machine.current) == before


def test_a_check_that_edits_the_tree_holds_the_switch(machine):
    machine.deploy(1)
    machine.publish(2)
    check = '--check=echo >> "$STREAMDIFF_TREE/number"'
    refusal = run(*deploying_once(machine.dest, check), server=machine.server, codes=(1,)).stderr
    assert "changes before each switch (edited: number;" in refusal and read_tree(machine.current) == release(1)


@only("follower")
def test_an_idle_follower_names_changed_modes_and_no_later_tree_has_them(machine, server):
    cached = release(1) | {"lib/__pycache__/m.pyc": bytes(20)}
    machine.deploy(cached)
    before = modes(machine.current)
    (machine.current / "lib/__pycache__/m.pyc").write_bytes(b"rewritten")
    os.utime(machine.current / "lib/1", (1, 1))
    for name, mode in ((".", 0o777), ("lib", 0o700), ("lib/0", 0o4644)):
        (machine.current / name).chmod(mode)
    machine.reports("failed", "pull")
    message = run_json("rollout", "status", server=server)["machines"][0]["failure"]["message"]
    assert "(edited: ./, lib/, lib/0; --shared or --exclude" in message
    machine.deploy(2)
    assert modes(machine.current) == before


@pytest.mark.parametrize("has_exec", [True, False])
def test_a_tree_is_built_on_the_last_one_if_the_link_is_gone(machine, has_exec):
    pull = deploying_once(machine.dest, "--exclude=.env", *(["--exec=true"] if has_exec else []))
    machine.publish(release(1, 300_000))
    run(*pull, server=machine.server)
    write_tree(machine.current, {".env": b"secret"})
    machine.current.unlink()
    second = release(1, 300_000) | {"number": b"2"}
    machine.publish(second)
    assert run_json(*pull, server=machine.server)["bytes_received"] < 50_000
    assert read_tree(machine.current) == second | {".env": b"secret"}


@only("follower")
def test_a_download_with_exclusions_survives_a_link_that_keeps_failing(machine, server):
    machine.flags += ["--exclude=.*", *SMALL_MESSAGES]
    cuts = RandomCuts(seed=1, limit=1000, least=900_000, most=10**9, most_back=1_000_000)
    with Proxy(server.address, cuts) as proxy:
        machine.route = proxy
        machine.deploy(1)
        write_tree(machine.current, {".env": b"secret"})
        machine.deploy(release(2, 2_500_000))
    assert cuts.count >= 2 and read_tree(machine.current) == release(2, 2_500_000) | {".env": b"secret"}


def test_a_failed_check_keeps_its_download_and_gets_the_present_excluded_files(machine):
    machine.flags += ["--exclude=*.env", "--exclude=/built"]
    machine.deploy(1)
    write_tree(machine.current, {"old.env": b"old", "a.env": b"old", "late.env": b"old"})
    fault = machine.mark("fail-check-2")
    machine.publish(release(2, 300_000))
    machine.sync()
    assert machine.pull.process.wait(90) == 1

    for name in ("old.env", "a.env"):
        (machine.current / name).unlink()
    write_tree(machine.current, {"a.env": b"new"})
    fault.unlink()
    gate = machine.mark("wait-check-2")
    machine.sync()
    machine.wait(lambda: machine.ran("check") == [1, 2, 2], "the check")
    checked = machine.dest / "trees/.next"
    assert read_tree(checked) == release(2, 300_000) | {"a.env": b"new", "late.env": b"old"}

    write_tree(checked, {"built": b"by the check"})
    (machine.current / "late.env").unlink()
    write_tree(machine.current, {"conf/b.env": b"late"})
    gate.unlink()
    assert machine.result(2)["bytes_received"] < 50_000
    local = {"a.env": b"new", "conf/b.env": b"late", "built": b"by the check"}
    assert read_tree(machine.current) == release(2, 300_000) | local


@pytest.mark.main_rows("single-False", "follower-True")
@pytest.mark.parametrize("has_tag", [True, False])
@only("single", "follower", "repository")
def test_a_version_that_is_undone_before_its_delay_ends_never_goes_live(machine, has_tag):
    machine.flags = ["--spread=1s", "--name=web-1", "--exec-grace=10m", *([] if has_tag else ["--or-newest"])]
    machine.deploy(1)
    gate = hold_check(machine, 2)
    machine.publish(1)
    gate.unlink()
    assert not machine.result(3)["switched"]
    gate = hold_check(machine, 4)
    machine.publish(5)
    gate.unlink()
    machine.result(5)
    assert machine.ran("exec") == [1, 5]


@only("follower")
def test_a_waiting_follower_fetches_a_newer_version_at_once_and_drops_it_if_the_live_content_returns(machine):
    machine.flags += ["--spread=1000h", "--name=web-1"]
    machine.deploy(1)
    for number in (2, 3):
        machine.publish(number)
        machine.says(f"v{number} is ready; --spread delays the switch")
    machine.says("v2 is not deployed, because a newer version takes its place")
    machine.publish(1)
    assert not machine.result(4)["switched"] and machine.ran("exec") == [1]
