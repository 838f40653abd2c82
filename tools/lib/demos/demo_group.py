"""What tools/demo --group shows: three members, the loss of their leader in the middle of a push, and one that comes back when the
logs no longer have what it lacks."""

import pathlib
import random
import subprocess
import sys
import time

from demo import describe, prove_equal, say
from demo_output import explain_missing_speeds, print_output, readable, speed
from lagging_member import Churn
from replica_group import Group
from streamdiff_tools import BINARY, Failure, require, run, scratch, trees, wait_until


def demo():
    say("input")
    tree, newer, name = trees()
    print(f"{name}: {describe(tree)}")
    with scratch() as work:
        work = pathlib.Path(work)
        with Group(work, election=None) as group:
            leader = group.leader()
            say(f"three members, {group.address}; member {leader.number} leads. A push, and kill -9 of the leader in the middle")
            push = subprocess.Popen([BINARY, "push", tree, "--keyspace", "demo", "--server", group.address], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
            while group.observe(leader)["applied"] < 50 and push.poll() is None:
                time.sleep(0.01)
            leader.kill()
            killed = time.monotonic()
            successor = group.leader()
            print(f"member {successor.number} leads" + speed(f" after {time.monotonic() - killed:.2f} s"))
            print_output(push.communicate()[0])
            require(push.wait() == 0, f"the push ended with {push.returncode}")
            say("proof")
            run("verify", tree, "--keyspace", "demo", server=group)
            run("pull", work / "pulled", "--keyspace", "demo", server=group)
            prove_equal(tree, work / "pulled")
            leader.start()
            print(f"all three members agree on the root {group.agreed()[0]['root']}")
            catch_up(group, work, newer)
    explain_missing_speeds()


def catch_up(group, work, tree):
    absent = next(replica for replica in group.replicas if replica is not group.leader())
    say(f"member {absent.number} is stopped; a newer version is pushed, and the logs are cut behind it")
    for replica in group.replicas:
        run("tune", "log-keep=1MiB", server=replica)
    absent.stop()
    run("push", tree, "--keyspace", "demo", "--delete-anyway", server=group)
    Churn(work, random.Random(1))(group)
    started = time.monotonic()
    absent.start()
    wait_until(lambda: counters(group, absent).get("copies_taken"), 120, "a copy of the state")
    seconds = time.monotonic() - started
    spaces = group.agreed()
    everything = sum(space["bytes"] for space in spaces)
    taken = counters(group, absent)["copy_bytes"]
    rows = [("what member %d received and sent" % absent.number, taken), ("a full copy", everything)]
    for what, size in rows:
        print(f"{what:<32}{readable(size):>12}{100 * size / everything:>8.1f} %")
    print(f"it is whole{speed(f' {seconds:.1f} s after its start')}, and all agree on the root {next(space['root'] for space in spaces if space['name'] == 'demo')}")


def counters(group, replica):
    status = group.observe(replica)
    return status["counters"] if status else {}


if __name__ == "__main__":
    try:
        demo()
    except Failure as failure:
        sys.exit(f"FAILED demo: {failure}")
