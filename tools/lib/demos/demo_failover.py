"""tools/demo --failover: loses the east, forces the west, releases a hotfix, and fails back, with no visit."""

import json
import sys
from pathlib import Path

from demo import say
from demo_output import print_output
from initialized_server import command
from streamdiff_tools import Failure, require, scratch, wait_until
from two_sites import Result, SiteMember, TwoSites, nodes


def show(words: list[str], result: Result) -> None:
    print(f"$ streamdiff {' '.join(words)}")
    print_output(result.stderr + result.stdout)


def show_log(member: SiteMember, text: str) -> None:
    wait_until(lambda: text in member.log_text(), 60, f"{text!r} in the log of {member.setup.name}")
    line = next(line for line in member.log_text().splitlines() if text in line)
    print(f"{member.setup.name}: {line}")


def release(sites: TwoSites, page: str) -> None:
    sites.publish(page, "--no-wait")
    sites.await_page(page)
    print(f"{', '.join(machine.name for machine in sites.machines)} serve {page!r}")


def demo(sites: TwoSites) -> None:
    say("three voters in the east, and a learner in the west")
    sites.add(sites.east)
    sites.add(sites.east)
    west = sites.add(sites.west, "--learner")
    sites.operate("member", "list")

    say("three machines run the first release")
    sites.add_machines(3)
    release(sites, "Spring prices")
    sites.await_agreement()

    say("the east loses its power, and the operator restarts the west with --force-new-group")
    for member in sites.east:
        member.kill()
    west.force()
    sites.operate("member", "list")

    say("a hotfix")
    release(sites, "Hotfix")

    say("the east returns with its old data, and is fenced")
    for member in sites.east:
        member.start()
    for member in sites.east:
        show_log(member, "is superseded")
    first = sites.east[0]
    stale = command(
        "get", "index.html", "--keyspace=shop", "--server", first.public, code=None, STREAMDIFF_TOKEN=sites.operator
    )
    require(stale.returncode != 0, f"the east serves {stale.stdout!r}")
    print_output(f"a client that knows only the east gets:\n{stale.stderr}")

    say("the east's hosts join the west's group with empty directories")
    for member in sites.east:
        member.empty()
    for member in sites.east:
        sites.invite(member, west)

    say("the west becomes a standby again")
    sites.operate("member", "demote", west.node)
    sites.on_command = lambda words, result: None
    expected = dict.fromkeys(nodes(sites.east), "voter") | {west.node: "learner"}
    require(sites.roles() == expected, f"the roles are not {json.dumps(expected)}")
    sites.on_command = show

    say("the next release needs only the east")
    west.stop()
    release(sites, "Summer prices")
    print("the machines have run throughout, with their first token")


if __name__ == "__main__":
    try:
        with scratch() as directory, TwoSites(Path(directory), election=None, on_command=show) as two_sites:
            demo(two_sites)
    except Failure as failure:
        sys.exit(f"FAILED demo: {failure}")
