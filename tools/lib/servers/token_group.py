"""What tests of replicated grants and revocations ask of servers from `init`."""

import base64
import json
import shutil
from pathlib import Path

from initialized_server import InitializedServer, command
from invited_member import InvitedMember
from streamdiff_tools import Server, require

RESERVED = "_streamdiff.access"


def admits(server: Server, invited: dict) -> bool:
    done = command("snapshot", "list", "--server", server.address, code=None, STREAMDIFF_TOKEN=invited["token"])
    require(done.returncode == 0 or "permission denied" in done.stderr, done.stderr)
    return done.returncode == 0


def key_flags(setup: Path) -> list[str]:
    """Makes a client use the key of a member."""
    return [f"--tls-ca={setup}/ca.crt", f"--tls-cert={setup}/node.crt", f"--tls-key={setup}/node.key"]


def key_reads(server: Server, setup: Path) -> bool:
    done = command("snapshot", "list", "--server", server.address, *key_flags(setup), code=None)
    require(done.returncode == 0 or "permission denied" in done.stderr, done.stderr)
    return done.returncode == 0


def listed_keys(setup: Path) -> dict[str, str]:
    keys = json.loads(command("invite", "--list", "--json", "--setup", setup).stdout)["keys"]
    return {key["name"]: "in use" if key["in_use"] else key["state"] for key in keys}


def stored_records(server: InitializedServer) -> dict[str, bytes]:
    entries = map(json.loads, server.operate("scan", "token/", "--keyspace", RESERVED).stdout.splitlines())
    return {entry["key"]: base64.b64decode(entry["value_base64"]) for entry in entries}


def record_file(path: Path, records: dict[str, bytes]) -> Path:
    """Writes records in the format of `push`."""
    entries = [{"key": key, "value_base64": base64.b64encode(value).decode()} for key, value in records.items()]
    path.write_text("".join(json.dumps(entry) + "\n" for entry in entries))
    return path


def forged(grant: bytes) -> bytes:
    """A reader's grant in `site`, turned into an operator's with the same signature."""
    size = int.from_bytes(grant[8:10], "little")
    line = grant[10 : 10 + size].replace(b"reader site", b"operator")
    return grant[:8] + len(line).to_bytes(2, "little") + line + grant[10 + size :]


def copy_setup(server: InitializedServer | InvitedMember, target: Path) -> Path:
    return shutil.copytree(server.setup, target, ignore=shutil.ignore_patterns("data"))
