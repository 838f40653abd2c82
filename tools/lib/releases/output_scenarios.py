"""Runs every command in the states that make it print its optional JSON fields, and scrapes the servers."""

import json
from pathlib import Path
from typing import Any

from altered_state import Alteration
from background_command import BackgroundCommand, held_command
from certificates import Identity
from migration_workload import CUTOVER, ROLLBACK, is_verified, status_when
from monitoring import HTTP_FLAGS
from public_interface import Outputs
from replica_group import Group
from retries import eventually
from stores import Etcd
from streamdiff_tools import Server, free_port, ndjson, run, run_json, status, wait_until
from zoned_group import ZonedGroup


def collect(work: Path) -> Outputs:
    outputs = Outputs()
    with Server(work / "single", *HTTP_FLAGS) as server:
        for scenario in (_keys, _transfers, _refusals, _watch, _session, _snapshots, _mirror, _disk, _damage):
            scenario(outputs, server, work)
    with Server(work / "expiring", *HTTP_FLAGS) as server:
        _deadlines(outputs, server)
    _stores(outputs, work)
    # A slow machine must not degrade a member, which would move leadership.
    with ZonedGroup(work, (*HTTP_FLAGS, "--degraded-latency=10s")) as group:
        _zones(outputs, group)
        _members(outputs, group, work)
    _tls(outputs, work)
    return outputs


def _keys(outputs: Outputs, server: Server, work: Path) -> None:
    outputs.run("put", "key", "value", server=server)
    run("put", "binary", "-", stdin=b"\xff\xfe", text=False, server=server)
    for key, code in (("key", 0), ("binary", 0), ("absent", 1)):
        outputs.run("get", key, server=server, code=code)
    outputs.run("scan", server=server)
    outputs.run("delete", "binary", server=server)
    outputs.run("tune", "level-max=6", "--peer", "127.0.0.1", server=server)
    outputs.run("tune", server=server)
    outputs.run("tune --all", server=server)


def _deadlines(outputs: Outputs, server: Server) -> None:
    keyspace = ("--keyspace", "expiring")
    outputs.run("put", "key", "value", "--ttl=1h", *keyspace, server=server)
    for key, code in (("key", 0), ("absent", 1)):
        outputs.run("expire", key, "2h", *keyspace, server=server, code=code)
    for command in ("get", "get --proof"):
        outputs.run(command, "key", *keyspace, server=server)
    outputs.run("scan", *keyspace, server=server)
    outputs.run("status", server=server)
    outputs.scrape(server, "expiring_keys")


def _transfers(outputs: Outputs, server: Server, work: Path) -> None:
    tree = work / "tree"
    tree.mkdir()
    for number in range(200):
        (tree / str(number)).write_text("text")
    keyspace = ("--keyspace", "tree")
    outputs.run("push --dry-run", tree, *keyspace, server=server)
    outputs.run("push", tree, *keyspace, "--trace", work / "trace", server=server)
    outputs.run("check --trace", work / "trace")
    outputs.run("pull --dry-run", work / "copy", *keyspace, server=server)
    outputs.run("pull", work / "copy", *keyspace, server=server)
    outputs.run("scan", *keyspace, server=server)
    outputs.run("get --proof", "1", *keyspace, server=server)
    (tree / "0").write_text("changed")
    outputs.run("verify", tree, *keyspace, server=server, code=3)


def _refusals(outputs: Outputs, server: Server, work: Path) -> None:
    """Dry runs that the deletion guard would stop, and a trace that does not replay."""
    (work / "small").mkdir()
    (work / "small/file").write_text("text")
    outputs.run("push --dry-run", work / "small", "--keyspace=tree", server=server, code=5)
    run("push", work / "small", "--keyspace=small", server=server)
    outputs.run("pull --dry-run", work / "copy", "--keyspace=small", server=server, code=5)
    (work / "trace").write_text("not a trace\n")
    outputs.run("check --trace", work / "trace", code=3)


def _watch(outputs: Outputs, server: Server, work: Path) -> None:
    """Keys that are not UTF-8, a deletion and a file."""
    before = status(server)["applied"]
    (work / "binary.ndjson").write_text('{"key_base64":"/w==","value_base64":"/g=="}\n')
    run("push", work / "binary.ndjson", "--keyspace=binary", server=server)
    run("put", "key", "value", "--keyspace=binary", server=server)
    run("delete", "absent", "--keyspace=binary", server=server)
    outputs.run("scan", "--keyspace=binary", server=server)
    (work / "binary.ndjson").write_text('{"key_base64":"/w==","value":"changed"}\n')
    outputs.run("verify", work / "binary.ndjson", "--keyspace=binary", server=server, code=3)
    outputs.run("pull --dry-run", work / "binary.ndjson", "--keyspace=binary", server=server)
    (work / "small/file").write_text("changed")
    last = outputs.run("push", work / "small", "--keyspace=small", server=server)["index"]
    for keyspace in ("binary", "small"):
        flags = ("--progress", "--after", before, "--keyspace", keyspace)
        with BackgroundCommand(work, "watch", *flags, server=server) as watch:
            watch.wait_until(lambda: any("progress" in e and e["index"] >= last for e in watch.lines()), "progress")
            for event in watch.lines():
                outputs.add("watch", event)


def _session(outputs: Outputs, server: Server, work: Path) -> None:
    """The controller reports on a transfer that is moving, so this one has a rate, at which it would take minutes."""
    ndjson(work / "slow.ndjson", 10_000)
    with BackgroundCommand(work, "push", work / "slow.ndjson", "--keyspace=slow", "--rate-max=2KiB", server=server):
        for command in ("status", "status --sessions"):
            outputs.poll(command, server, lambda printed: any("reason" in each for each in printed["sessions"]))


def _snapshots(outputs: Outputs, server: Server, work: Path) -> None:
    run("push", work / "slow.ndjson", "--keyspace=leased", server=server)
    index = outputs.run("snapshot create", server=server)["index"]
    outputs.run("snapshot list", server=server)
    outputs.run("status", server=server)
    pull = ("pull", work / "leased.ndjson", "--keyspace=leased", "--at", index, "--inflight-max=64KiB")
    with held_command(work, *pull, server=server, after=20_000, replies=True):
        leases = outputs.poll("snapshot leases", server, lambda printed: printed["leases"])["leases"]
        outputs.run("snapshot revoke", leases[0]["id"], server=server)
    outputs.run("snapshot rollback", index, server=server)
    outputs.run("snapshot reset", server=server)
    outputs.run("snapshot export", work / "backup.sdx", server=server)
    outputs.run("snapshot verify", work / "backup.sdx")
    outputs.run("snapshot restore", work / "backup.sdx", "--data-dir", work / "restored")
    outputs.scrape(server)
    outputs.run("snapshot delete", index, server=server)


def _mirror(outputs: Outputs, server: Server, work: Path) -> None:
    with Server(work / "target", *HTTP_FLAGS) as target:
        outputs.run("mirror", "--from", server.address, "--to", target.address)
        outputs.run("status", server=target)
        outputs.scrape(target)
        outputs.run("mirror --detach", "--to", target.address)


def _stores(outputs: Outputs, work: Path) -> None:
    """Transfers and a migration with etcd. A key with a lease cannot be carried over, and a direct write is a stray."""
    with Etcd(work) as store, Server(work / "migrating", *HTTP_FLAGS) as server:
        store.put(b"app/key", b"value")
        store.put_expiring(b"app/lock", b"value")
        outputs.run("push", store.url, "--keyspace=etcd", server=server, code=2)
        outputs.run("verify", store.url, "--keyspace=etcd", server=server, code=2)
        run("put", "app/lock", "other", "--keyspace=etcd", server=server)
        outputs.run("pull", store.url, "--keyspace=etcd", server=server, code=2)
        _migration(outputs, server, store)


def _migration(outputs: Outputs, server: Server, store: Etcd) -> None:
    def migrate(command: str, *flags: str) -> None:
        """Each command prints the status. Only `migrate status` can wait until its optional members are filled."""
        printed = run_json("migrate", *command.split(), *flags, server=server)
        optional = ("group_root", "store_root", "gates", "skipped", "strays", "last_abort", "notes")
        outputs.add(f"migrate {command}", printed | {name: None for name in optional if name in printed})

    start = ("--from", store.url, "--prefix=app/", "--skip=app/skipped/")
    outputs.run("migrate start --dry-run", *start, server=server)
    migrate("start", *start)
    outputs.poll("migrate status", server, lambda now: is_verified(now) and now["skipped"] and now["store_root"])
    store.delete(b"app/lock")
    migrate(*CUTOVER)
    store.put(b"app/stray", b"value")
    outputs.add("migrate status", status_when(server, lambda now: now["strays"]) | {"last_abort": None})
    outputs.poll("status", server, lambda printed: printed["migration_gates"])
    outputs.scrape(server, "migration_lag_seconds")
    migrate(*ROLLBACK)
    migrate("finish", "--window=0s", "--force")


def _disk(outputs: Outputs, server: Server, work: Path) -> None:
    outputs.run("drop", "leased", "--yes", server=server)
    with_absent_member = ("--server", f"{server.address},127.0.0.1:{free_port()}")
    outputs.run("compact", *with_absent_member, code=4)
    outputs.run("verify --deep", *with_absent_member, code=4)
    ndjson(work / "repair.ndjson", 1)
    outputs.run("push --repair", work / "repair.ndjson", *with_absent_member, code=4)


def _damage(outputs: Outputs, server: Server, work: Path) -> None:
    server.stop()
    outputs.run("check --data-dir", server.data_dir)
    Alteration(work).alter_value(server, b"key")
    outputs.run("check --data-dir", server.data_dir, code=3)
    outputs.run("verify --deep", server=server.start(), code=3)
    outputs.poll("status", server, lambda now: now["alarm"] and "last_scrub_seconds_ago" in now["counters"])
    outputs.scrape(server)


def _zones(outputs: Outputs, group: ZonedGroup) -> None:
    def has_transferred() -> bool:
        """A leader abandons a transfer that a slow machine delays."""
        group.lead_from(1)
        transfer = run("transfer-leader", 2, "--json", server=group, codes=None)
        printed = json.loads(transfer.stdout) if transfer.returncode == 0 else {}
        outputs.add("transfer-leader", printed)
        return bool(printed.get("times"))

    group.leader()
    group.wait_until_healthy()
    wait_until(has_transferred, 90, "a leadership transfer")
    outputs.poll("status", group.replicas[0], lambda printed: printed["last_transfer"])
    outputs.scrape(group.replicas[0], "leadership_transfer_seconds", "member_weight", "quorum_latency_seconds")
    outputs.run("member drain", "--zone=c", server=group)
    outputs.run("member undrain", "--zone=c", server=group)


def _is_measured(leader: Any) -> bool:
    has_weights = any(row["weight"] is not None for row in leader["weights"])
    return bool(has_weights and leader["compared_index"] and any("reason" in each for each in leader["sessions"]))


def _members(outputs: Outputs, group: Group, work: Path) -> None:
    eventually("put", "key", "value", server=group)
    outputs.add("verify --group", json.loads(eventually("verify", "--group", "--json", server=group).stdout))
    outputs.poll("status", group.leader(), _is_measured)
    outputs.scrape(group.leader(), "member_rtt_seconds")
    outputs.run("member list", server=group)
    outputs.add("health", json.loads(eventually("health", "--json", server=group).stdout))
    eventually("transfer-leader", 1, server=group)
    outputs.run("transfer-leader", 1, server=group)
    eventually("verify", "--group", server=group)
    with Server(work / "node-4", "--join", "--node-id=4") as joining:
        outputs.run("member add", f"4={joining.address}", server=group)
        outputs.run("member promote", 4, server=group)
        outputs.run("member demote", 4, server=group)
        outputs.run("member remove", 4, server=group)
    group.replicas[0].stop()
    outputs.run("check --data-dir", group.replicas[0].data_dir)


def _tls(outputs: Outputs, work: Path) -> None:
    """Certificates, and a server with TLS, tracing and JSON logs."""
    directory = work / "certs"
    outputs.run("certs init", directory)
    outputs.run("certs node", directory, "127.0.0.1", "--name", "node")
    outputs.run("certs client", directory, "operator", "--role", "operator")
    (directory / "broken.crt").write_text("not a certificate")
    outputs.run("certs show", directory)
    identity = Identity(directory / "node.crt", directory / "node.key", directory / "ca.crt")
    flags = (*identity.flags, *HTTP_FLAGS, "--tls=optional", "--log=json")
    tracing = {"OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{free_port()}"}
    with Server(work / "tls", *flags, environment=tracing) as server:
        outputs.run("status", server=server)
        outputs.scrape(server)
        # The members of `fields` belong to each message, and are not part of the interface.
        for event in map(json.loads, server.log_text().splitlines()):
            outputs.add("serve --log json", event | {"fields": {}} if "fields" in event else event)
