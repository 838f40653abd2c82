"""A release's group whose members have shared reports, a retry and a forgotten machine."""

from background_command import BackgroundCommand
from local_files import write_tree
from recordings import PORTS, century_ahead, pack, recorded_ports
from replica_group import Group
from retries import eventually
from streamdiff_tools import run, run_json, wait_until

ARCHIVE = "reports.tar.xz"
# For each machine, the stage of its failure and whether it must try again.
BEFORE_ORDERS = {"web": ("check", False), "single": (None, False), "retired": (None, False)}
AFTER_ORDERS = {"web": ("check", True), "single": (None, False)}


def machines(member):
    listed = run_json("rollout", "status", server=member)["machines"]
    return {each["name"]: (each["failure"] and each["failure"]["stage"], each["retrying"]) for each in listed}


def record(folder, work):
    """Every machine reports to member 3, which then misses both orders."""
    group = Group(work, ports=PORTS)
    first, second, third = group.replicas
    variables = century_ahead(work) | {"STREAMDIFF_LOG_PREFILL": "off"}
    for member in group.replicas:
        member.environment |= variables
    with recorded_ports(), group:
        eventually("publish", write_tree(work / "site", {"page": b"1"}), "default", "--no-wait", server=group)
        group.agreed()
        for name in ("single", "retired"):
            run("deploy", "default", work / name, "--once", "--name", name, server=third)
        with BackgroundCommand(work, "deploy", "default", work / "web", "--name=web", "--check=false", server=third):
            wait_until(lambda: machines(first) == BEFORE_ORDERS, 90, "the reports", 0.5)
        wait_until(lambda: run_json("rollout", "status", server=first)["complete"], 90, "a complete list", 1)
        assert third.stop() == 0
        group.leader()
        run("rollout", "forget", "retired", server=first)
        run("rollout", "retry", "web", server=first)
        assert machines(first) == AFTER_ORDERS
        for member in (first, second):
            assert member.stop() == 0
    pack(folder / ARCHIVE, work, first.data_dir.name, third.data_dir.name)


def copies_and_orders(work):
    first, _, third = Group(work, ports=PORTS).replicas
    with recorded_ports():
        with third:
            assert machines(third) == BEFORE_ORDERS
        with first:
            assert machines(first) == AFTER_ORDERS
            with third:
                wait_until(lambda: machines(third) == AFTER_ORDERS, 60, "the orders to reach member 3")


PARTS = [copies_and_orders]
