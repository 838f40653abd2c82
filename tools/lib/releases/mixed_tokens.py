"""Checks for `tools/bench mixed_versions`: replicated grants and revocations beside a release that ignores them."""

import contextlib
import shutil
from pathlib import Path

from certificates import Identity
from initialized_server import InitializedServer, command
from invited_member import InvitedMember
from streamdiff_tools import require, run, wait_until
from token_group import RESERVED, admits, forged, record_file, stored_records


def check_old_member(work: Path, old: Path) -> None:
    """An old leader lets any writer change the records, and takes no new ones."""
    with contextlib.ExitStack() as running:
        first = running.enter_context(InitializedServer(work))
        newer, older = (running.push(InvitedMember(work / name)) for name in ("newer", "older"))
        newer.join(first.setup)
        older.join(first.setup)
        kept, stolen = first.invite("site"), first.invite("site", "--name=stolen")
        earlier = stored_records(first)
        first.invite("--revoke=stolen")
        older.stop()
        older.binary = old
        shutil.copy(first.setup / "roles.conf", older.setup)
        older.start()
        wait_until(lambda: first.operate("transfer-leader", 3, code=None).returncode == 0, 60, "the old leader")

        run("certs", "client", first.setup, "bob", "--role=writer")
        writer = Identity(first.setup / "bob.crt", first.setup / "bob.key", first.setup / "ca.crt")
        grant = next(value for key, value in earlier.items() if kept["name"] in key)
        replay = record_file(work / "replay.ndjson", earlier | {"token/forged": forged(grant)})
        run("push", replay, "--keyspace", RESERVED, "--delete-anyway", *writer.flags, server=older, binary=old)
        require(not any(key.endswith("/revoked") for key in stored_records(first)), "the revocation is still there")
        wait_until(lambda: "no trusted CA has signed" in newer.log_text(), 60, "the forgery in the log")
        newer.kill()
        newer.start()
        require(admits(newer, kept) and not admits(newer, stolen), "the writer has changed a token's rights")
        command("compact", "--server", newer.address, code=5, STREAMDIFF_TOKEN=kept["token"])

        late = first.invite("site", code=2)
        require(not late["replicated"] and len(late["lacking"]) == 2, f"the old leader has taken a grant: {late}")
        older.stop()
        older.binary = newer.binary
        older.start()
        require(first.invite("--check", late["name"])["replicated"], "the grant was not replicated later")
