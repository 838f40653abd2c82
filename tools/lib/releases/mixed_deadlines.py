"""What a release without deadlines does in a group, and with a data directory, that is asked for them."""

from pathlib import Path

import grpc

from expiring_keys import deadlines, put_key, wait_for_deadlines
from retries import eventually
from streamdiff_grpc import stubs
from streamdiff_tools import BINARY, Server, require, run, run_json
from versions import mixed_group


def check_directory(work: Path, old: Path) -> None:
    """It opens a directory until the first deadline, and refuses it afterwards."""
    data = work / "data"
    with Server(data, "--no-packs") as server:
        run("put", "key", "value", server=server)
        server.stop()
    with Server(data, binary=old) as server:
        require(run("get", "key", server=server).stdout == "value", "the old release shows another value")
        server.stop()
    with Server(data) as server:
        run("expire", "key", "1h", server=server)
        server.stop()
    for command in (["serve", "--listen", "127.0.0.1:0"], ["check"]):
        done = run(*command, "--data-dir", data, binary=old, codes=None, timeout=60)
        require(done.returncode != 0 and "data format 7 is newer" in done.stderr, f"an unclear refusal: {done.stderr}")
    run("check", "--data-dir", data)


def check_group(work: Path, old: Path) -> None:
    """Under an old and under a new leader, a deadline is refused and nothing is written."""
    messages, service = stubs(work)
    with mixed_group(work, [old, BINARY, BINARY]) as group:
        eventually("put", "key", "before", server=group)
        for leader in group.replicas[:2]:
            eventually("transfer-leader", leader.number, server=group)
            for command in (["put", "key", "after", "--ttl", "1h"], ["expire", "key", "1h"]):
                refusal = run(*command, server=group, codes=(5,)).stderr
                require("upgrade" in refusal, f"an unclear refusal: {refusal}")
            with grpc.insecure_channel(group.replicas[2].address) as channel:
                request = messages.PutRequest(key=b"key", value=b"after", ttl_ms=3_600_000)
                call = service.KeyValueStub(channel).Put.future(request, timeout=60)
                require("upgrade" in str(call.details()), f"a forwarded put with a TTL got {call.code()}")
            found = run_json("get", "key", server=group)
            require(found["value"] == "before" and "deadline" not in found, f"a refused command wrote {found}")


def check_locks(work: Path, old: Path) -> None:
    """Members of 0.3.0 apply conditional refreshes and counts of held keys, and refuse the condition themselves."""
    with mixed_group(work, [old, BINARY, old]) as group:
        eventually("put", "lock", "value", "--ttl", "1h", server=group)
        eventually("transfer-leader", 1, server=group)
        before = deadlines(group)
        refusal = run("expire", "lock", "2h", "--if-value", "other", server=group, codes=(5,)).stderr
        require("upgrade" in refusal and deadlines(group) == before, f"an unclear refusal: {refusal}")
        eventually("transfer-leader", 2, server=group)
        put_key(group, "brief", "1ms")
        # An old follower refuses the call too, so it goes to the new leader itself.
        refreshed = run_json("expire", "lock", "2h", "--if-value", "value", server=group.replicas[1])["deadline_ms"]
        for member in group.replicas:
            wait_for_deadlines(member, {"lock": refreshed}, "--consistency", "local")
        eventually("transfer-leader", 3, server=group)
        run("delete", "lock", "--if-value", "other", server=group, codes=(5,))
        run("delete", "lock", "--if-value", "value", server=group)
        run("verify", "--group", server=group)
