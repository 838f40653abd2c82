"""tools/check refuses a reference from a module's folder to one that it may not use."""

import shutil
from pathlib import Path

import compiled_layers
import folder_order
from folder_order import ARCHITECTURE, CORE, EXPORTS, FILES, LAYERS, in_layers, misplaced
from streamdiff_tools import ROOT

DECLARED = {
    "Content/Tree.swift": "public struct Tree {\n  enum Command {}\n}\n",
    "State/Command.swift": "public enum Command {}\n",
}


def faults(path, code):
    return misplaced(DECLARED | {path: code}, in_layers(LAYERS))


def test_raft_may_not_name_a_type_of_a_higher_layer():
    code = "// Command\nlet entry: Command\n"
    assert faults("Raft/New.swift", code) == ["Raft/New.swift:2: Raft may not use Command of State"]
    assert faults("Group/Members/New.swift", code) == []


def test_an_earlier_layer_is_not_usable_unless_it_is_listed():
    assert faults("Raft/New.swift", "let tree: Tree") == ["Raft/New.swift:1: Raft may not use Tree of Content"]


def test_a_nested_type_hides_one_of_a_higher_layer():
    assert faults("Content/New.swift", "extension Tree {\n  func run() -> Command {}\n}\n") == []


def test_a_file_outside_the_layers_is_refused():
    [fault] = faults("Helpers/New.swift", "")
    assert "lies in none of the folders" in fault


def test_the_check_reads_core_its_tests_and_the_architecture_page(tmp_path):
    for folder in ("Sources/Documentation/Design", f"{CORE}/Raft", f"{CORE}/State/Commands"):
        shutil.copytree(ROOT / folder, tmp_path / folder)
    (tmp_path / "Tests/CoreTests/Raft").mkdir(parents=True)
    assert folder_order.check(tmp_path) == []

    (tmp_path / CORE / "Raft/New.swift").write_text("let noop = Command.noop\n")
    (tmp_path / "Tests/CoreTests/Merkle").mkdir()
    page = tmp_path / ARCHITECTURE
    page.write_text(page.read_text().replace("| `Raft` | |", "| `Raft` | State |"))
    assert folder_order.check(tmp_path) == [
        f"{ARCHITECTURE}: the table of layers differs from LAYERS in tools/lib/checks/folder_order.py",
        "Tests/CoreTests/Merkle: is no layer of Core",
        f"{CORE}/Raft/New.swift:1: Raft may not use Command of State",
    ]


def compiler_faults(root, target, folders, path, code):
    """Copies some folders of a target, and type-checks the one that gets the new file."""
    for folder in folders:
        shutil.copytree(ROOT / target / folder, root / target / folder)
    for exports in (ROOT / target).glob(EXPORTS):
        shutil.copy(exports, root / target)
    (root / target / path).write_text(code)
    folder = folder_order.folder_of(path, compiled_layers.usable_folders(target))
    return compiled_layers.folder_faults(root, target, folder, compiled_layers.built_modules())


def test_the_compiler_finds_a_member_that_a_higher_layer_adds(tmp_path):
    code = "func places(of entry: LogEntry) { _ = entry.encoded.places }\n"
    [fault] = compiler_faults(tmp_path, CORE, ["Base", "Raft", "State"], "Raft/New.swift", code)
    assert fault.startswith("Raft does not compile with only Base, Raft: ")
    assert "Raft/New.swift:1:" in fault and "has no member 'places'" in fault


def test_the_compiler_finds_a_member_that_a_later_folder_of_session_adds(tmp_path):
    code = "func isListed() -> Bool { Set<[UInt8]>().hasPath(of: []) }\n"
    [fault] = compiler_faults(tmp_path, "Sources/StreamDiffSession", ["Base", "Session"], "Base/New.swift", code)
    assert fault.startswith("Base does not compile with only Base: ")
    assert "Base/New.swift:1:" in fault and "has no member 'hasPath'" in fault


def test_the_compiler_finds_a_member_of_session_in_a_state_machine(tmp_path: Path) -> None:
    shutil.copytree(ROOT / FILES / "Machines", tmp_path / FILES / "Machines")
    code = "func isListed() -> Bool { Set<[UInt8]>().hasPath(of: []) }\n"
    [fault] = compiler_faults(tmp_path, "Sources/StreamDiffPublish", ["Machines"], "Machines/New.swift", code)
    assert "Machines/New.swift:1:" in fault and "has no member 'hasPath'" in fault
