"""Commands that visit each member do not wait long for a frozen one."""

from concurrent.futures import ThreadPoolExecutor

from streamdiff_tools import freeze, run, run_json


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
