"""Checks for `tools/bench mixed_versions`: replicated grants and revocations beside a release that ignores them."""

import contextlib
import shutil
from pathlib import Path

from background_command import BackgroundCommand
from certificates import Identity
from initialized_server import InitializedServer, command
from invited_member import InvitedMember
from streamdiff_tools import require, run, wait_until
from token_group import RESERVED, admits, copy_setup, forged, key_reads, listed_keys, record_file, stored_records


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


def check_member_keys(work: Path, old: Path) -> None:
    """The old release has invited a member without a record, and its leader ignores the revocation."""
    with contextlib.ExitStack() as running:
        first = running.enter_context(InitializedServer(work))
        older, removed = (running.push(InvitedMember(work / name)) for name in ("older", "removed"))
        older.binary = old
        older.join(first.setup)
        words = ("invite", f"--member=127.0.0.1:{removed.port}", "--json", "--setup", first.setup)
        with BackgroundCommand(work, *words, binary=old) as invite:
            invite.wait_until(invite.lines, "the member's line")
            line = invite.lines()[0]
            removed.accept(line["token"])
            removed.start()
            require(invite.process.wait(120) == 0, invite.stderr.read_text())
        require(listed_keys(first.setup).get(line["name"]) == "in use", "the old invitation is not listed")
        stolen = copy_setup(removed, work / "stolen")
        wait_until(lambda: first.operate("transfer-leader", 2, code=None).returncode == 0, 60, "the old leader")
        first.operate("member", "remove", 3)

        revoked = first.invite("--revoke=member-3", code=2)
        lacking = [each["member"] for each in revoked["lacking"]]
        require(revoked["replicated"] and lacking == [f"node 2 ({older.address})"], f"the outcome is {revoked}")
        require(not key_reads(first, stolen) and key_reads(older, stolen), "the wrong member obeys the revocation")
        require(first.invite("site")["replicated"], "the old leader has refused a token's grant")
        run("invite", "site", "--setup", first.setup, binary=old)
        shutil.copy(first.setup / "roles.conf", older.setup)
        require(first.invite("--check=member-3")["revoked"], "the old `invite` has lost the revocation")
        health = first.operate("health", code=None).stdout
        require("in its tokens" not in health, health)
