"""Clients do not wait long for a frozen member."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from background_command import BackgroundCommand
from proxy_faults import OnConnect
from streamdiff_tools import freeze, run, run_json
from tcp_proxy import Fault, Proxy


class Recorder(Fault):
    def __init__(self):
        self.connections = []
        self.has_any = threading.Event()

    def admits(self, connection):
        self.connections.append(connection)
        self.has_any.set()
        return True


@pytest.mark.quick
def test_frozen_member_is_reported_and_the_others_are_visited(group):
    run("put", "k", "v", server=group)
    group.agreed()
    frozen = group.followers()[0]
    freeze(frozen.process.pid)
    with ThreadPoolExecutor() as pool:
        for result in pool.map(
            lambda each: run_json(*each, server=group, codes=(4,)), [["compact"], ["verify", "--deep"]]
        ):
            failures = {each["address"]: each["failure"] for each in result["replicas"] if "failure" in each}
            assert failures == {frozen.address: "the server has not responded for 5 s"}
            assert len(result["replicas"]) == 3


def test_a_client_keeps_no_connection_that_has_lost_its_race(server, tmp_path):
    """It would win the next race at once, even if its member had frozen in the meantime."""
    spare, has_won = Recorder(), threading.Event()
    with (
        Proxy(server.address, OnConnect(lambda: spare.has_any.wait(90))) as first,
        Proxy(server.address, spare, OnConnect(lambda: has_won.wait(90))) as second,
        BackgroundCommand(tmp_path, "watch", "--progress", "--server", f"{first.address},{second.address}") as watch,
    ):
        watch.wait_until(watch.lines, "the watch")
        has_won.set()
        pids = [watch.process.pid]
        watch.wait_until(lambda: spare.connections[0].owner(pids) is None, "the end of the spare connection", pause=0.2)
