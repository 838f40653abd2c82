"""tools/check refuses I/O, tasks, clocks and unseeded numbers in the folders `Machines`."""

from pathlib import Path

import pytest

import steps
from folder_order import MACHINES

pytestmark = pytest.mark.quick

SOURCES = {
    "Core/Base/Bytes.swift": "package func readable(bytes: Int) {}",
    "Session/Base/Date.swift": "package func readable(unixTime: Int) {}",
    "Replica/Node.swift": "package struct Node {}",
    "Wire/Frame.swift": "public enum Frame {}",
    "Transport/Waiting.swift": "package func withDeadline<Value>() {}",
    "Session/Base/OpenFile.swift": "package final class OpenFile {}\npackage var sizeLimit: UInt { 1 }\nenum Inner {}",
    "Files/Trees/Scan.swift": "@usableFromInline package struct Scan {\n  package enum Step {}\n}",
    "Files/Machines/Route.swift": "package struct Route {}",
    "Deploy/Machines/Machine.swift": "struct Machine {\n  enum Frame {}\n}",
    "Deploy/Rounds/Driver.swift": "func drive() {}",
    "Publish/Machines/Plan.swift": "struct Plan {}",
}
DEPLOY = "Sources/StreamDiffDeploy/Machines"


def faults(root: Path, folder: str, code: str) -> list[str]:
    files = {f"Sources/StreamDiff{path}": text for path, text in SOURCES.items()} | {f"{folder}/New.swift": code}
    for path, text in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text)
    return steps.check(root)


@pytest.mark.parametrize("folder", MACHINES)
def test_a_machine_may_not_use_io_time_or_chance(tmp_path: Path, folder: str) -> None:
    uses = ["OpenFile()", "Frame.data", "Scan()", "withDeadline { }", "sizeLimit", "StreamDiffSession.OpenFile()"]
    for use in (*uses, "print(1)", "Task { }", "ContinuousClock()", "Bool.random()"):
        [fault] = faults(tmp_path, folder, f"// {use}\nlet value = {use}\n")
        assert fault.startswith(f"{folder}/New.swift:2: ")


def test_a_machine_may_not_call_a_function_of_its_driver(tmp_path: Path) -> None:
    [fault] = faults(tmp_path, DEPLOY, "let value = drive()")
    assert fault.endswith("may not use drive of StreamDiffDeploy")


def test_other_machines_and_equal_names_are_allowed(tmp_path: Path) -> None:
    code = "extension Machine {\n  func step(sizeLimit: Route) -> (Frame, Inner, Step) { self.withDeadline() }\n}\n"
    assert faults(tmp_path, DEPLOY, code + "let text = readable(bytes: 1)\n") == []
