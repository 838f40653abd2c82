"""Describes what scripts and gRPC clients depend on as sets of lines. A compatible version only adds lines."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from google.protobuf import descriptor_pb2
from grpc_tools import protoc

from altered_state import Alteration
from replica_group import Group
from streamdiff_tools import BINARY, ROOT, Server, ndjson, require, run, status, wait_until
from versions import wait_for_success

JSON_TYPES = {bool: "boolean", int: "number", float: "number", str: "string", list: "array", dict: "object"}


def commands() -> set[str]:
    """Commands, flags, their allowed values, and the arguments that may be omitted or repeated."""
    return set(_command(json.loads(run("--experimental-dump-help").stdout)["command"]))


def _command(command: dict[str, Any]) -> Iterator[str]:
    path = " ".join([*command.get("superCommands", []), command["commandName"]])
    yield path
    position = 0
    for argument in command.get("arguments", []):
        names = [("--" if name["kind"] == "long" else "-") + name["name"] for name in argument.get("names", [])]
        if argument["kind"] == "positional":
            position += 1
            names = [f"${position}"]
        traits = [argument["kind"], *(f"accepts {value}" for value in argument.get("allValues", []))]
        traits += [trait for trait in ("optional", "repeating") if argument[f"is{trait.title()}"]]
        yield from (f"{path} {name}: {trait}" for name in names for trait in traits)
    for subcommand in command.get("subcommands", []):
        yield from _command(subcommand)


def protos(work: Path) -> set[str]:
    """RPCs, message fields and enum values, with their numbers and types."""
    output = work / "descriptors"
    files = map(str, ROOT.glob("Protos/streamdiff/**/*.proto"))
    require(protoc.main(["protoc", f"-I{ROOT}/Protos", f"-o{output}", *files]) == 0, "protoc rejected Protos/")
    lines: set[str] = set()
    for file in descriptor_pb2.FileDescriptorSet.FromString(output.read_bytes()).file:
        lines.update(_types(file.package, file.message_type, file.enum_type))
        for service in file.service:
            for method in service.method:
                request = "stream " * method.client_streaming + method.input_type
                response = "stream " * method.server_streaming + method.output_type
                lines.add(f"{file.package}.{service.name}/{method.name}({request}) returns ({response})")
    return lines


def _types(scope: str, messages: Any, enums: Any) -> Iterator[str]:
    for enum in enums:
        yield from (f"{scope}.{enum.name}.{value.name} = {value.number}" for value in enum.value)
    for message in messages:
        for field in message.field:
            label = "repeated " if field.label == field.LABEL_REPEATED else ""
            kind = field.type_name or field.Type.Name(field.type).removeprefix("TYPE_").lower()
            yield f"{scope}.{message.name}.{field.name} = {field.number}: {label}{kind}"
        yield from _types(f"{scope}.{message.name}", message.nested_type, message.enum_type)


class JSONFields:
    """Runs commands, checks their exit codes, and collects the names and types of the fields that they print."""

    def __init__(self) -> None:
        self.lines: set[str] = set()

    def run(self, command: str, *arguments: object, server: Server | Group | None = None, code: int = 0) -> None:
        for line in run(*command.split(), *arguments, "--json", server=server, codes=(code,)).stdout.splitlines():
            self._add(f"{command} $", json.loads(line))

    def _add(self, path: str, value: object) -> None:
        self.lines.add(path)
        if value is not None:
            self.lines.add(f"{path}: {JSON_TYPES[type(value)]}")
        if isinstance(value, dict):
            for name, member in value.items():
                self._add(f"{path}.{name}", member)
        elif isinstance(value, list):
            for element in value:
                self._add(f"{path}[]", element)


def json_fields(work: Path) -> set[str]:
    """The fields of `--json` output, from a single server and from a group."""
    fields = JSONFields()
    with Server(work / "single") as server:
        for scenario in (_keys, _transfers, _session, _damage):
            scenario(fields, server, work)
    with Group(work) as group:
        _members(fields, group)
    return fields.lines


def _keys(fields: JSONFields, server: Server, work: Path) -> None:
    fields.run("put", "key", "value", server=server)
    run("put", "binary", "-", stdin=b"\xff\xfe", text=False, server=server)
    for key, code in (("key", 0), ("binary", 0), ("absent", 1)):
        fields.run("get", key, server=server, code=code)
    fields.run("scan", server=server)
    fields.run("delete", "binary", server=server)
    fields.run("tune", "level-max=6", "--peer", "127.0.0.1", server=server)
    fields.run("tune", server=server)


def _transfers(fields: JSONFields, server: Server, work: Path) -> None:
    tree = work / "tree"
    tree.mkdir()
    for number in range(200):
        (tree / str(number)).write_text("text")
    keyspace = ("--keyspace", "tree")
    fields.run("push --dry-run", tree, *keyspace, server=server)
    fields.run("push", tree, *keyspace, "--trace", work / "trace", server=server)
    fields.run("check --trace", work / "trace")
    fields.run("pull --dry-run", work / "copy", *keyspace, server=server)
    fields.run("pull", work / "copy", *keyspace, server=server)
    fields.run("scan", *keyspace, server=server)
    (tree / "0").write_text("changed")
    fields.run("verify", tree, *keyspace, server=server, code=3)


def _session(fields: JSONFields, server: Server, work: Path) -> None:
    ndjson(work / "slow.ndjson", 10_000)
    push = [str(BINARY), "push", str(work / "slow.ndjson"), "--keyspace", "slow", "--rate-max", "2KiB"]
    with subprocess.Popen([*push, "--server", server.address]) as client:
        try:
            wait_until(lambda: any("reason" in each for each in status(server)["sessions"]), 60, "a report", pause=0.1)
            fields.run("status", server=server)
            fields.run("status --sessions", server=server)
        finally:
            client.kill()


def _damage(fields: JSONFields, server: Server, work: Path) -> None:
    server.stop()
    fields.run("check --data-dir", server.data_dir)
    Alteration(work).alter_value(server, b"key")
    fields.run("check --data-dir", server.data_dir, code=3)
    fields.run("verify --deep", server=server.start(), code=3)
    wait_until(lambda: "last_scrub_seconds_ago" in status(server)["counters"], 60, "a finished scrub", pause=0.1)
    wait_until(lambda: status(server)["alarm"], 60, "an alarm", pause=0.1)
    fields.run("status", server=server)


def _members(fields: JSONFields, group: Group) -> None:
    wait_for_success(group, "put", "key", "value")
    wait_for_success(group, "verify", "--group")
    fields.run("verify --group", server=group)
    fields.run("status", server=group.leader())
    fields.run("member list", server=group)
    wait_for_success(group, "transfer-leader", 1)
    fields.run("transfer-leader", 1, server=group)
    wait_for_success(group, "verify", "--group")
    fields.run("member remove", 3, server=group)
    group.replicas[0].stop()
    fields.run("check --data-dir", group.replicas[0].data_dir)
