"""Describes what scripts and gRPC clients depend on as sets of lines. `removals` judges the lost ones."""

import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from google.protobuf import descriptor_pb2
from grpc_tools import protoc

from monitoring import fetch
from replica_group import Group
from streamdiff_tools import ROOT, Server, require, run, run_json, wait_until

JSON_TYPES = {bool: "boolean", int: "number", float: "number", str: "string", list: "array", dict: "object"}
# Labels whose values are not a fixed set of words.
OPEN_LABELS = {"keyspace", "le", "member", "method", "version", "zone"}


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


class Outputs:
    """Collects the names and types of the JSON fields that commands print, and of the metrics that servers export."""

    def __init__(self) -> None:
        self.json: set[str] = set()
        self.metrics: set[str] = set()

    def run(self, command: str, *arguments: object, server: Server | Group | None = None, code: int = 0) -> Any:
        """Runs a command with `--json`, checks its exit code, and returns what it printed."""
        printed = json.loads(run(*command.split(), *arguments, "--json", server=server, codes=(code,)).stdout)
        self.add(command, printed)
        return printed

    def poll(self, command: str, server: Server | Group, condition: Callable[[Any], object]) -> Any:
        """Collects only the first output that meets the condition, so that the result does not depend on timing."""
        printed = None

        def is_met() -> object:
            nonlocal printed
            printed = run_json(*command.split(), server=server)
            return condition(printed)

        wait_until(is_met, 90, f"the expected output of {command}", pause=0.05)
        self.add(command, printed)
        return printed

    def add(self, command: str, value: object) -> None:
        self.json.update(_fields(f"{command} $", value))

    def scrape(self, server: Server, *awaited: str) -> None:
        """Collects a server's metrics once it exports the awaited ones."""
        text = ""

        def has_all() -> bool:
            nonlocal text
            text = fetch(server, "/metrics").text
            return all(f"# TYPE streamdiff_{name} " in text for name in awaited)

        wait_until(has_all, 90, f"the metrics {awaited}", pause=0.05)
        self.metrics.update(_metrics(text))


def _fields(path: str, value: object) -> Iterator[str]:
    yield path
    if value is not None:
        yield f"{path}: {JSON_TYPES[type(value)]}"
    if isinstance(value, dict):
        for name, member in value.items():
            yield from _fields(f"{path}.{name}", member)
    elif isinstance(value, list):
        for element in value:
            yield from _fields(f"{path}[]", element)


def _metrics(text: str) -> Iterator[str]:
    yield from (f"{name}: {kind}" for name, kind in re.findall(r"^# TYPE (\w+) (\w+)$", text, re.MULTILINE))
    for name, labels in re.findall(r"^(\w+)\{(.*)\} ", text, re.MULTILINE):
        for label, value in re.findall(r'(\w+)="([^"]*)"', labels):
            yield f"{name}{{{label}}}" if label in OPEN_LABELS else f"{name}{{{label}={value}}}"
