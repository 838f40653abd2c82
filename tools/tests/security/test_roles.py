"""What each role may do, through grpcio and through the commands."""

import random
import re

import grpc
import pytest

from certificates import Authority
from replica_group import Group
from streamdiff_tools import ROOT, Server, run, run_json, wait_until

DENIED = grpc.StatusCode.PERMISSION_DENIED
OK = grpc.StatusCode.OK
OPERATORS = {"operator"}
WRITERS = OPERATORS | {"writer"}
READERS = WRITERS | {"reader", "node"}
ANY_ROLE = READERS | {"scoped"}
CALLERS = ANY_ROLE | {"locked"}

# Who may call each method with an empty request, which names the keyspace "default".
ALLOWED = {
    "Health/Check": ANY_ROLE,
    "Health/Watch": ANY_ROLE,
    "ServerReflection/ServerReflectionInfo": ANY_ROLE,
    "StreamDiff/Sync": ANY_ROLE,  # until its hello
    "KeyValue/Get": READERS,
    "KeyValue/Scan": READERS,
    "KeyValue/Watch": READERS,
    "KeyValue/Put": WRITERS,
    "KeyValue/PutExpiring": WRITERS,
    "KeyValue/Expire": WRITERS | {"scoped"},  # an empty request is invalid
    "KeyValue/ExpireIf": WRITERS | {"scoped"},
    "KeyValue/Delete": WRITERS,
    "Files/Stat": READERS,
    "Files/List": READERS,
    "Files/Read": READERS,
    "Backups/Report": READERS,
    "Backups/Forget": OPERATORS,
    "Tuning/Get": READERS,
    "Tuning/Set": OPERATORS,
    "Group/Status": ANY_ROLE,
    "Group/TransferLeadership": OPERATORS,
    "Group/Verify": OPERATORS,
    "Group/ChangeMembers": OPERATORS,
    "Zones/Drain": OPERATORS,
    "Group/Scrub": OPERATORS,
    "Group/Compact": OPERATORS,
    "Group/Heal": WRITERS,
    "Group/DropKeyspace": OPERATORS,
    "Snapshots/List": ANY_ROLE,
    "Snapshots/Acquire": ANY_ROLE,
    "Snapshots/AcquireView": ANY_ROLE,
    "Snapshots/Renew": ANY_ROLE,
    "Snapshots/Release": ANY_ROLE,
    "Snapshots/Prove": READERS,
    "Snapshots/Create": OPERATORS,
    "Snapshots/Delete": OPERATORS,
    "Snapshots/Reset": OPERATORS,
    "Snapshots/Read": READERS,
    "Snapshots/Leases": OPERATORS,
    "Snapshots/Revoke": OPERATORS,
    "Snapshots/Export": OPERATORS,
    "Versions/Log": READERS,
    "Versions/Diff": READERS,
    "Versions/Revert": WRITERS,
    "Versions/Tag": WRITERS,
    "Versions/Discard": WRITERS,
    "Versions/Move": OPERATORS,
    "Versions/Rollback": OPERATORS,
    "Versions/MoveInBatches": OPERATORS,
    "Versions/Untag": OPERATORS,
    "Versions/Keep": OPERATORS,
    "Versions/Amend": OPERATORS,
    "Rollout/Report": READERS | {"scoped"},  # an empty request is invalid
    "Rollout/Status": READERS,
    "Rollout/Forget": OPERATORS,
    "Rollout/Retry": OPERATORS,
    "Rollout/AwaitRetry": READERS | {"scoped"},  # an empty request is invalid
    "Rollout/Collect": {"node"},
    "Rollout/Share": {"node"},
    "Migration/Start": OPERATORS,
    "Migration/StartWithOptions": OPERATORS,
    "Migration/Status": OPERATORS,
    "Migration/Cutover": OPERATORS,
    "Migration/Rollback": OPERATORS,
    "Migration/Finish": OPERATORS,
    "Mirror/Send": ANY_ROLE,  # until its start
    "Mirror/Receive": ANY_ROLE,  # until its start
    "Mirror/ReceiveAtomically": ANY_ROLE,  # until its start
    "Mirror/ReceiveChannel": ANY_ROLE,  # until its start
    "Mirror/Detach": WRITERS | {"scoped"},  # an empty request is invalid
    "Tokens/Add": {"node"},
    "Tokens/Roles": {"node"},
    "Peer/Exchange": {"node"},
    "Peer/Copy": {"node"},
    "Peer/Patch": {"node"},
    "Peer/Succession": {"node"},
}


def declared_methods():
    for path in sorted((ROOT / "Protos").rglob("*.proto")):
        scope = {}
        for kind, name in re.findall(r"^\s*(package|service|rpc) ([\w.]+)", path.read_text(), re.MULTILINE):
            scope[kind] = name
            if kind == "rpc":
                yield f"/{scope['package']}.{scope['service']}/{name}"


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    authority = Authority(tmp_path_factory.mktemp("certs"))
    authority.node()
    for name in CALLERS - {"node"}:
        authority.client(name, name if name in READERS else "operator")
    authority.roles.write_text("operator photos = scoped\nreader docs = scoped\ndeny = locked\n")
    return authority


@pytest.fixture(scope="module")
def secured(tmp_path_factory, authority):
    with Group(tmp_path_factory.mktemp("group"), arguments=authority["node"].flags) as group:
        group.client_flags = authority["operator"].flags
        run("put", "k", "v", server=group)
        group.agreed()
        yield group


def field(number, value):
    """Encodes a protobuf field that holds a small number or a few bytes."""
    is_number = isinstance(value, int)
    tag = number << 3 | (0 if is_number else 2)
    head = bytes([tag] if tag < 128 else [tag & 127 | 128, tag >> 7])
    return head + (bytes([value]) if is_number else bytes([len(value)]) + value)


def outcome(identity, server, path, *messages, metadata=()):
    """Returns OK if the call yields a message other than a heartbeat, and otherwise its status."""
    with identity.channel(server.address) as channel:
        try:
            next(filter(None, channel.stream_stream(path)(iter(messages), timeout=60, metadata=metadata)), None)
        except grpc.RpcError as error:
            return error.code()
    return OK


def admitted(authority, *call, **options):
    return {name for name in CALLERS if outcome(authority[name], *call, **options) != DENIED}


def test_a_denied_call_is_logged(secured, authority):
    leader, path = secured.leader(), "/streamdiff.v1.Peer/Copy"

    # The server logs 100 refusals in 10 s, and other tests may have used them up.
    def is_logged():
        assert outcome(authority["operator"], leader, path, b"") == DENIED
        return f"operator (operator) needs the role node for {path}" in leader.log_text()

    wait_until(is_logged, 60, "the refusal in the log", pause=0.5)


def test_every_served_method_has_its_roles(secured, authority):
    leader = secured.leader()
    found = {}
    for path in declared_methods():
        if outcome(authority["operator"], leader, path, b"") != grpc.StatusCode.UNIMPLEMENTED:
            name = path.rsplit(".", 1)[1]
            found[name] = admitted(authority, leader, path, b"")
            assert found[name] == ALLOWED.get(name), f"{path} needs the same entry here and in MethodRoles"
    assert found == ALLOWED


def test_a_sync_is_authorized_by_its_hello(secured, authority):
    leader = secured.leader()
    sender, receiver, compares, repairs = field(1, 1), field(1, 2), field(13, 1), field(18, 1)
    for hello, allowed in [
        (receiver, READERS),
        (receiver + field(3, b"docs"), ANY_ROLE),
        (receiver + repairs, {"node"}),
        (sender + compares, READERS),
        (sender, WRITERS),
        (sender + field(3, b"docs"), WRITERS),
        (sender + field(3, b"photos"), WRITERS | {"scoped"}),
        (receiver + field(3, b"docs@deadlines"), ANY_ROLE),
        (sender + field(3, b"docs@deadlines"), WRITERS),
        (sender + field(3, b"photos@deadlines"), WRITERS | {"scoped"}),
        (sender + repairs, set()),
        (sender + field(22, field(3, b"stable")), WRITERS),
        (sender + field(22, field(3, b"stable") + field(7, 1)), OPERATORS),
    ]:
        call = (leader, "/streamdiff.v1.StreamDiff/Sync", b"", field(6, field(2, 1) + hello))
        assert admitted(authority, *call, metadata=[("streamdiff-heartbeat", "yes")]) == allowed, hello


def test_only_an_operator_of_the_keyspace_mirrors_a_channel(secured, authority):
    leader, service = secured.leader(), "/streamdiff.v1.Mirror"
    start = field(1, field(1, b"photos") + field(2, b"sixteen bytes id") + field(10, b"stable"))
    assert admitted(authority, leader, f"{service}/ReceiveChannel", start) == OPERATORS | {"scoped"}
    for method in ("Receive", "ReceiveAtomically"):
        assert outcome(authority["writer"], leader, f"{service}/{method}", start) == grpc.StatusCode.INVALID_ARGUMENT


def test_only_a_node_forwards_an_identity_and_the_call_has_its_rights(secured, authority):
    leader = secured.leader()
    put = ("/streamdiff.v1.KeyValue/Put", field(2, b"k") + field(3, b"v"))
    for forwarded, allowed in [
        (b"writer\nCN=carol", {"node"}),
        (b"reader\nCN=carol", set()),
        (b"operator\nCN=locked", set()),
        (b"cleartext", set()),
        (b"\xff", set()),
    ]:
        assert admitted(authority, leader, *put, metadata=[("streamdiff-caller-bin", forwarded)]) == allowed
    for replica in secured.replicas:
        assert admitted(authority, replica, *put) == WRITERS
        wait_until(lambda r=replica: outcome(authority["writer"], r, *put) == OK, 20, "a put through each member")


def test_commands_exit_with_5_without_their_role(secured, authority, tmp_path):
    def command(name, *arguments, code=0):
        return run(*arguments, "--server", secured.address, *authority[name].flags, codes=(code,))

    source, copy = tmp_path / "source", tmp_path / "copy"
    source.mkdir()
    content = random.Random(1).randbytes(3 << 20)
    (source / "file").write_bytes(content)
    command("writer", "put", "k", "v")
    command("writer", "push", source, "--keyspace=docs")
    command("reader", "pull", copy, "--keyspace=docs")
    (copy / "extra").write_text("the guard compares before this is deleted")
    command("scoped", "pull", copy, "--delete", "--keyspace=docs")
    assert (copy / "file").read_bytes() == content
    command("reader", "verify", copy, "--keyspace=docs")
    (source / "file").write_text("changed")
    command("reader", "push", source, "--keyspace=docs", "--dry-run")
    command("scoped", "push", source, "--keyspace=photos")
    command("scoped", "rollout", "retry", "--keyspace=photos")

    before = secured.agreed()
    for name, role, *arguments in [
        ("reader", "writer", "put", "k", "other"),
        ("reader", "writer", "delete", "k"),
        ("reader", "writer", "expire", "k", "1h"),
        ("scoped", "writer", "expire", "k", "1h", "--keyspace=docs"),
        ("scoped", "writer", "put", "k", "other", "--ttl=1h", "--keyspace=docs"),
        ("reader", "writer", "push", source, "--keyspace=docs"),
        ("scoped", "writer", "push", source, "--keyspace=docs"),
        ("scoped", "reader", "pull", tmp_path / "out.ndjson"),
        ("scoped", "reader", "verify", source),
        ("scoped", "reader", "scan"),
        ("writer", "operator", "member", "remove", "3"),
        ("writer", "operator", "compact"),
        ("writer", "operator", "version", "tag", "v1", "stable", "--move", "--allow=withdrawn", "--keyspace=docs"),
        ("writer", "operator", "rollout", "retry"),
        ("scoped", "operator", "rollout", "retry", "--keyspace=docs"),
        ("writer", "operator", "verify", "--deep"),
        ("writer", "operator", "verify", "--group"),
    ]:
        done = command(name, *arguments, code=5)
        assert f"needs the role {role}" in done.stdout + done.stderr
    refusal = command("writer", "publish", source, "docs", code=5).stderr
    assert "use the role operator" in refusal and "--move" not in refusal
    assert [each["root"] for each in secured.agreed()] == [each["root"] for each in before]
    status = run_json("status", "--server", secured.address, *authority["scoped"].flags)
    assert {each["name"] for each in status["keyspaces"]} == {"docs", "photos"}


def test_an_unknown_keyspace_lists_only_those_of_the_caller(tmp_path, authority):
    with Server(tmp_path / "data", *authority["node"].flags) as server:
        for name in ("docs", "payroll"):
            run("put", "k", "v", "--keyspace", name, *authority["writer"].flags, server=server)
        listing = ("ls", *authority["scoped"].flags, "--keyspace")
        assert "(available: docs)" in run(*listing, "photos", server=server, codes=(1,)).stderr
        assert "payroll" not in run(*listing, "pay", server=server, codes=(5,)).stderr


def test_operator_requests_are_logged_with_the_name(secured, authority):
    leader = secured.leader()
    run("transfer-leader", leader.number, *authority.client("olga").flags, server=leader)
    assert f"operator request by olga from 127.0.0.1: transfer-leader {leader.number}" in leader.log_text()
