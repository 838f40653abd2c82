"""A second release or a lost link leaves a machine neither with a stopped service nor on a withdrawn version."""

import pytest

from deployed_machine import Machine, release
from file_trees import read_tree
from shared_server import own_keyspace
from tcp_proxy import Fault, Proxy

server = own_keyspace


@pytest.fixture(params=["server"])
def machine(request, tmp_path, server):
    with Machine(tmp_path, server if request.param == "server" else None) as made:
        yield made


both_sources = pytest.mark.parametrize("machine", ["server", "repository"], indirect=True)


def hold(machine, command, number):
    gate = machine.mark(f"wait-{command}-{number}")
    machine.publish(number)
    machine.wait(lambda: number in machine.ran(command), f"--{command}")
    return gate


def await_execs(machine, *numbers):
    machine.wait(lambda: machine.ran("exec") == list(numbers), f"--exec for {numbers}")


@pytest.mark.main_rows("server-fails", "server-is ended by a fix", "repository-succeeds")
@pytest.mark.parametrize("end", ["succeeds", "fails", "is ended by a fix"])
@both_sources
def test_an_ended_command_runs_again_if_the_newer_version_fails_its_check(machine, end):
    machine.flags += ["--exec-grace=100ms"]
    machine.deploy(1)
    gate = hold(machine, "exec", 2)
    machine.mark("fail-check-3")
    machine.publish(3)
    await_execs(machine, 1, 2, 2)
    if end == "is ended by a fix":
        if machine.server:
            machine.reports("failed", "check")
        machine.deploy(4)
        assert machine.ran("exec") == [1, 2, 2, 4]
        return
    if end == "fails":
        machine.mark("fail-exec-2")
    gate.unlink()
    machine.wait(lambda: machine.ran("check").count(3) > 1, "the next round")
    assert machine.ran("exec") == ([1, 2, 2, 1] if end == "fails" else [1, 2, 2])
    assert read_tree(machine.current) == release(machine.ran("exec")[-1])


def test_an_ended_command_runs_again_if_the_newer_version_does_not_fit(machine, small_disk):
    machine.dest = small_disk(1) / "dest"
    machine.flags += ["--exec-grace=100ms"]
    machine.deploy(1)
    hold(machine, "exec", 2)
    machine.publish(release(3, 1_500_000))
    await_execs(machine, 1, 2, 2)
    machine.reports("failed", "pull")


def test_an_ended_command_does_not_wait_for_the_spread_and_gets_its_own_root(machine):
    roots = machine.work / "roots"
    gate = machine.mark("gate")
    command = f'echo "$STREAMDIFF_VERSION $STREAMDIFF_ROOT" >> {roots}; while test -e {gate}; do sleep 0.05; done'
    machine.flags += ["--exec-grace=100ms", "--spread=1000h", "--name=web-1", f"--exec={command}"]
    first = machine.publish(1)
    machine.sync()
    machine.wait(roots.exists, "the command")
    machine.publish(2)
    machine.wait(lambda: roots.read_text().count("\n") == 2, "the second start")
    gate.unlink()
    machine.says("v2 is ready; --spread delays the switch")
    assert roots.read_text().splitlines() == [f"1 {first['root']}"] * 2


def test_the_good_version_serves_while_a_fix_is_slow(machine):
    machine.flags += ["--exec-grace=100ms"]
    machine.deploy(1)
    hold(machine, "exec", 2)
    gate = hold(machine, "check", 3)
    await_execs(machine, 1, 2, 1)
    gate.unlink()
    machine.result(3)
    assert machine.ran("exec") == [1, 2, 1, 3]


@pytest.mark.main_rows("server-True", "repository-False")
@pytest.mark.parametrize("is_withdrawn", [True, False])
@both_sources
def test_a_good_tree_stays_until_the_source_answers(machine, server, is_withdrawn):
    with Proxy(server.address) as proxy:
        link = machine.work / "link"
        link.symlink_to("repo")
        machine.route = machine.server and proxy
        machine.source = [] if machine.server else ["--from", link]
        machine.deploy(1)
        gate = hold(machine, "check", 2)
        link.unlink()
        proxy.target = 1
        proxy.cut()
        if is_withdrawn:
            machine.move(1)
        gate.unlink()
        machine.says("stays as it is until the source confirms v2")
        rounds = len(machine.pull.lines())
        link.symlink_to("repo")
        proxy.target = server.address
        machine.wait(lambda: len(machine.pull.lines()) > rounds, "a round with an answer")
        assert machine.ran("exec") == ([1] if is_withdrawn else [1, 2])


class ForgottenConnections(Fault):
    """Drops all bytes of the first connections, as a firewall does after their idle time."""

    def __init__(self, count):
        self.count = count
        self.dropped = 0

    def filter(self, stream, data):
        if stream.connection.number > self.count:
            return data
        self.dropped += len(data)
        return b""


def test_a_machine_asks_again_on_a_new_connection(machine, server):
    with Proxy(server.address) as proxy:
        machine.route = proxy
        machine.deploy(1)
        gate = hold(machine, "check", 2)
        firewall = ForgottenConnections(proxy.connections)
        proxy.faults.append(firewall)
        machine.move(1)
        gate.unlink()
        machine.says("v2 is not deployed")
        assert firewall.dropped and machine.ran("exec") == [1]
