"""What connections do on lossy, slow and long links, between hosts of a lab."""

import random
import re
import signal
from types import SimpleNamespace

import pytest

from arrivals import counter, sockets
from background_command import BackgroundCommand
from broken_disk_shim import shim
from host_models import HOSTS
from hosted_group import HostedServer, SplitGroup
from lab import Lab, running_flow, why_not
from link_transfers import relayed
from local_files import write_tree
from streamdiff_tools import ROOT, run, run_json, wait_until

LOSSY = ("--rate", "4mbit", "--rtt", "40ms", "--loss", "3%")


@pytest.fixture(autouse=True)
def needs_lab():
    if reason := why_not():
        pytest.skip(reason)


@pytest.fixture
def source(tmp_path):
    return write_tree(tmp_path / "source", {"noise": random.Random(1).randbytes(12_000_000)})


def serve(tmp_path, lab, source, *flags):
    """A server on the right that has `source`."""
    server = HostedServer(lab.right, tmp_path / "data", 1, *flags)
    server.client_flags = ("--insecure",)
    with server, lab.right.entered():
        run("push", source, server=server)
    return server


def client(tmp_path, lab, server, *arguments):
    return BackgroundCommand(tmp_path, *arguments, "--server", server.address, "--insecure", prefix=lab.left.command())


def uses(control, details):
    return control in details.split()


def busiest(sender, receiver, port):
    """The details of the socket that has sent most."""
    return max(sockets(sender, receiver, port).values(), key=lambda each: counter(each, "bytes_acked"), default="")


@pytest.mark.main_rows("get")
@pytest.mark.parametrize("command", [("get", "noise"), ("snapshot", "export", "backup.sdx")], ids=["get", "export"])
def test_a_connection_without_a_session_chooses_bbr(tmp_path, monkeypatch, source, command):
    monkeypatch.chdir(tmp_path)
    with Lab(*LOSSY) as lab:
        HOSTS["package"].apply(lab)
        with serve(tmp_path, lab, source) as server, client(tmp_path, lab, server, *command) as reader:
            reader.wait_until(lambda: uses("bbr", busiest(lab.right, lab.left, server.port)), "BBR")


def test_the_congestion_setting_holds_for_such_a_connection(tmp_path, source):
    def losses(details):
        return int(found[1]) if (found := re.search(r"retrans:\d+/(\d+)", details)) else 0

    with Lab(*LOSSY) as lab:
        HOSTS["bbr"].apply(lab)
        with (
            serve(tmp_path, lab, source, "--congestion", "cubic") as server,
            client(tmp_path, lab, server, "get", "noise") as reader,
        ):
            reader.wait_until(lambda: losses(busiest(lab.right, lab.left, server.port)) >= 12, "losses")
            assert uses("cubic", busiest(lab.right, lab.left, server.port))


def test_a_relay_chooses_bbr(tmp_path, source):
    with Lab(*LOSSY) as lab:
        HOSTS["package"].apply(lab)
        with relayed(lab, tmp_path, source) as transfer, transfer.start() as push:
            push.wait_until(lambda: uses("bbr", busiest(lab.left, lab.right, transfer.port)), "BBR")


@pytest.mark.parametrize(
    ("command", "in_client", "in_server"), [("pull", "the server", "this server"), ("push", "this machine", "the peer")]
)
def test_a_usual_host_is_told_how_to_get_bbr(tmp_path, source, command, in_client, in_server):
    arguments = (tmp_path / "dest",) if command == "pull" else (source, "--keyspace", "other")
    with Lab(*LOSSY) as lab:
        HOSTS["usual"].apply(lab)
        with serve(tmp_path, lab, source) as server, client(tmp_path, lab, server, command, *arguments) as transfer:
            transfer.wait_until(lambda: "modprobe tcp_bbr" in transfer.stderr.read_text(), "the advice")
            with lab.right.entered():
                (row,) = wait_until(lambda: run_json("status", server=server)["advice"], 60, "advice in the status")
                assert "modprobe tcp_bbr" in run("status", server=server).stdout
                run("health", server=server)
            assert row["setting"] == "bbr" and row["peer"].startswith(lab.left.address)
            assert f"{in_server} does not allow BBR" in row["advice"]
            assert transfer.stderr.read_text().count(f"{in_client} does not allow BBR") == 1
            assert server.messages().count("modprobe tcp_bbr") == 1


def test_a_running_transfer_gets_bbr_once_the_host_allows_it(tmp_path, source):
    def is_refusal_shown():
        with lab.right.entered():
            return "refused BBR" in run("status", "--sessions", server=server).stdout

    library, allowed = shim(tmp_path, ROOT / "tools/tests/shims/refused_congestion.c"), tmp_path / "allowed"
    with Lab(*LOSSY) as lab:
        HOSTS["package"].apply(lab)
        server = serve(tmp_path, lab, source)
        server.environment |= {"LD_PRELOAD": str(library), "REFUSE_CONGESTION": "bbr", "REFUSE_UNTIL": str(allowed)}
        with server, client(tmp_path, lab, server, "pull", tmp_path / "dest") as pull:
            pull.wait_until(is_refusal_shown, "a refusal", pause=0.3)
            allowed.touch()
            pull.wait_until(lambda: uses("bbr", busiest(lab.right, lab.left, server.port)), "BBR")
            pull.wait_until(lambda: not is_refusal_shown(), "a status without the refusal")


def test_a_leader_gets_advice_for_a_member_that_it_has_dialed(tmp_path, source):
    def leads():
        run("transfer-leader", leader.number, server=leader, codes=None)
        return (group.observe(leader) or {}).get("leader") == leader.number

    with Lab(*LOSSY) as lab:
        HOSTS["usual"].apply(lab)
        with SplitGroup(tmp_path, lab, ("--election", "2s")) as group, lab.right.entered():
            # The greater node id dials.
            far, _, leader = group.replicas
            leader.client_flags = group.client_flags
            wait_until(leads, 90, "node 3 to lead", pause=0.5)
            run("push", source, server=leader)
            (row,) = wait_until(lambda: run_json("status", server=leader)["advice"], 60, "advice", pause=0.3)
            assert (row["setting"], row["peer"]) == ("bbr", far.address)


def test_a_host_with_a_small_send_buffer_is_told_to_enlarge_it(tmp_path, source):
    with Lab("--rate", "50mbit", "--rtt", "400ms") as lab:
        HOSTS["package"]._replace(send_buffer=128 << 10).apply(lab)
        with serve(tmp_path, lab, source) as server, client(tmp_path, lab, server, "pull", tmp_path / "dest") as pull:
            pull.wait_until(lambda: "on the server: sysctl -w net.ipv4.tcp_wmem" in pull.stderr.read_text(), "advice")
            assert "modprobe" not in pull.stderr.read_text()


def test_cubic_is_paced_when_it_fills_a_deep_queue(tmp_path, source):
    def is_paced_near_the_link_rate():
        found = re.search(r"pacing_rate \d+bps/(\d+)bps", busiest(lab.right, lab.left, server.port))
        return found and int(found[1]) < 1_300_000

    with Lab("--rate", "1mbit", "--rtt", "20ms", "--queue", "500KB") as lab:
        HOSTS["usual"].apply(lab)
        with serve(tmp_path, lab, source) as server, client(tmp_path, lab, server, "pull", tmp_path / "dest") as pull:
            pull.wait_until(is_paced_near_the_link_rate, "a pacing limit")


def test_bbr_gives_way_to_cubic_beside_a_flow_that_fills_the_queue(tmp_path, source):
    with Lab("--rate", "2mbit", "--rtt", "20ms", "--queue", "200KB") as lab:
        HOSTS["bbr"].apply(lab)
        with serve(tmp_path, lab, source) as server, client(tmp_path, lab, server, "pull", tmp_path / "dest") as pull:
            pull.wait_until(lambda: counter(busiest(lab.right, lab.left, server.port), "bytes_acked") > 500_000, "data")
            assert uses("bbr", busiest(lab.right, lab.left, server.port))
            HOSTS["bbr"].allow_cubic_flows(lab)
            with running_flow(lab.right, lab.left):
                pull.wait_until(lambda: uses("cubic", busiest(lab.right, lab.left, server.port)), "cubic")


def test_a_push_counts_only_what_has_arrived(tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_PROGRESS_INTERVAL", "100ms")
    # All of it fits into the sender's queues at once.
    source = write_tree(tmp_path / "source", {"noise": random.Random(1).randbytes(400_000)})
    with (
        Lab("--rate", "64kbit", "--rtt", "20ms") as lab,
        HostedServer(lab.right, tmp_path / "data", 1) as server,
        client(tmp_path, lab, server, "push", source) as push,
    ):
        push.wait_until(lambda: push.stderr.read_text().count("sending: ") >= 20, "progress")
        assert "waiting for the server" not in push.stderr.read_text()


@pytest.mark.exhaustive
def test_a_push_leaves_a_frozen_server_whose_kernel_still_takes_data(tmp_path, source):
    with (
        Lab("--rate", "128kbit", "--rtt", "20ms", "--queue", "4KB") as lab,
        HostedServer(lab.right, tmp_path / "data", 1) as server,
        client(tmp_path, lab, server, "push", source) as push,
    ):
        push.wait_until(lambda: counter(busiest(lab.left, lab.right, server.port), "bytes_acked") > 30_000, "data")
        server.process.send_signal(signal.SIGSTOP)
        try:
            # The frozen server's receive buffer takes minutes to fill.
            assert push.process.wait(180) == 4
            assert "PING was not acknowledged" in push.stderr.read_text()
        finally:
            server.process.send_signal(signal.SIGCONT)


@pytest.mark.exhaustive
def test_a_message_that_takes_over_a_minute_is_no_silence(tmp_path):
    content = random.Random(1).randbytes(127_000)
    with (
        Lab("--rate", "15kbit", "--rtt", "20ms", "--queue", "8KB") as lab,
        serve(tmp_path, lab, write_tree(tmp_path / "source", {"noise": content})) as server,
        client(tmp_path, lab, server, "snapshot", "export", tmp_path / "backup.sdx") as export,
    ):
        assert export.process.wait(240) == 0, export.stderr.read_text()
    assert (tmp_path / "backup.sdx").stat().st_size > len(content)


def test_a_write_waits_for_a_round_trip_of_over_five_seconds(tmp_path):
    with Lab("--rtt", "5200ms") as lab, HostedServer(lab.right, tmp_path / "data", 1) as server:
        with lab.left.entered():
            run("put", "k", "v", "--insecure", server=server)
        with lab.right.entered():
            assert run("get", "k", "--insecure", server=server).stdout.strip() == "v"


def test_a_round_trip_of_over_two_seconds_is_no_failure(tmp_path):
    with Lab("--rtt", "2200ms") as lab, SplitGroup(tmp_path, lab, ("--election", "2s")) as group:
        far, *near = group.replicas
        addresses = [member.address for member in near] + [f"{lab.right.address}:1"]
        # The first election can take longer than a client waits for a leader.
        with lab.right.entered():
            wait_until(lambda: any((group.observe(m) or {}).get("role") == "leader" for m in near), 90, "a leader")
        with lab.left.entered():
            run("put", "k", "v", server=SimpleNamespace(address=",".join(addresses), client_flags=("--insecure",)))
            wait_until(lambda: (group.observe(far) or {}).get("applied"), 90, "the distant member to get entries")
