"""Commands that visit each member do not wait long for a frozen one."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from streamdiff_tools import run, run_json
from test_health import others


@pytest.mark.idle
def test_frozen_member_is_reported_and_the_others_are_visited(group):
    run("put", "k", "v", server=group)
    group.agreed()
    frozen = others(group, group.leader())[0]
    frozen.process.send_signal(signal.SIGSTOP)
    with ThreadPoolExecutor() as pool:
        for result in pool.map(
            lambda each: run_json(*each, server=group, codes=(4,)), [["compact"], ["verify", "--deep"]]
        ):
            failures = {each["address"]: each["failure"] for each in result["replicas"] if "failure" in each}
            assert failures == {frozen.address: "the server has not responded for 5 s"}
            assert len(result["replicas"]) == 3
