"""A release's detached mirror of three channels, whose receipts say what each site has received from the other.

Without a receipt, a refusal can only say that a site "may have" changed a channel.
"""

from deployed_machine import release
from file_trees import read_tree
from mirrors import mirror_command
from recorded_mirror import KEYSPACE, publish, servers
from recordings import pack, without_reports
from streamdiff_tools import run, run_json

ARCHIVE = "receipts.tar.xz"
CHANNELS = ["stable", "canary", "beta"]


def mirror(source, target, channel):
    return mirror_command(source, target, KEYSPACE, "--atomic", f"--at={channel}")


def record(folder, work):
    """After the detach, the west has moved `stable` and removed `canary`, and the east has moved `beta`."""
    with servers(work) as (east, west):
        for number, channel in enumerate(CHANNELS, 1):
            publish(work, east, number, channel)
            run(*mirror(east, west, channel))
        run("mirror", "--detach", "--to", west.address, KEYSPACE)
        publish(work, west, 4, "stable")
        run("version", "untag", "canary", KEYSPACE, server=west)
        publish(work, east, 5, "beta")
        assert east.stop() == west.stop() == 0
    pack(folder / ARCHIVE, work, *without_reports(work, "east"), *without_reports(work, "west"))


def receipts_decide_the_failback(work):
    with servers(work) as (east, west):
        assert "has removed channel canary" in run(*mirror(east, west, "canary"), codes=(5,)).stderr
        assert "has moved channel beta" in run(*mirror(west, east, "beta"), codes=(5,)).stderr
        assert run_json(*mirror(west, east, "stable"))["moved"]
        for channel, number in (("stable", 4), ("beta", 5)):
            run("pull", work / channel, KEYSPACE, "--at", channel, server=east)
            assert read_tree(work / channel) == release(number)


PARTS = [receipts_decide_the_failback]
