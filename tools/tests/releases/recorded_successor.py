"""Two hosts of a release after a failover. The forced west has barred the east's key, and the east is fenced.

Their programs believe that it is 2010.
"""

import json

from initialized_server import command
from invited_member import force_new_group
from recorded_growth import hosts, move_setups, token
from recordings import pack
from retries import eventually
from streamdiff_tools import wait_until
from token_group import key_reads

ARCHIVE = "successor.tar.xz"


def record(folder, work):
    """The key `site` says "east" in the former group, and "west" in its successor."""
    operator = token(work, "operator")
    with hosts(work) as (east, west, _):
        (work / "operator.token").touch(0o600)
        (work / "operator.token").write_text(command("init", f"127.0.0.1:{east.port}", "--setup", east.setup).stdout)
        east.start()
        west.join(east.setup)
        eventually("put", "site", "east", operator)
        eventually("verify", "--group", operator)
        keys = west.data_dir / "member-keys"
        wait_until(lambda: keys.exists() and keys.stat().st_size >= 64, 60, "the saved keys")
        assert east.stop() == 0 and west.stop() == 0
        force_new_group(west)
        wait_until(lambda: not key_reads(west, east.setup), 60, "the bar")
        eventually("put", "site", "west", operator, server=west)
        east.start()
        wait_until(lambda: "is fenced" in east.log_text(), 60, "the fence")
        assert east.stop() == 0 and west.stop() == 0
    for log in work.glob("*/data.log"):
        log.unlink()
    pack(folder / ARCHIVE, work, east.setup.name, west.setup.name, "state", "operator.token")


def fence_and_bar(work):
    """Each host starts alone, so it can know of the other only from its disk."""
    move_setups(work)
    operator = token(work, "operator")
    with hosts(work) as (east, west, _):
        east.start()
        read = ("get", "site", operator, "--server", east.address)
        assert "superseded" in command(*read, code=4, XDG_STATE_HOME=work / "newcomer").stderr
        assert east.stop() == 0

        west.start()
        assert eventually("get", "site", operator).stdout == "west", "the client has forgotten the successor"
        assert not key_reads(west, east.setup) and key_reads(west, west.setup)
        command("put", "site", "later", operator)
        assert west.stop() == 0

        successor = json.loads(command("check", "--data-dir", west.data_dir, "--json").stdout)["group"]
        east.arguments += (f"--force-new-group={successor}",)
        east.start()
        assert eventually("get", "site", operator, server=east).stdout == "east", "the undo has lost the east's data"


PARTS = [fence_and_bar]
