"""Type-checks each folder of Core, the client library and Service with only the folders that it may use.

This finds a wrong reference that names no type, such as one to a member of an extension. The imported modules
come from the latest build.
"""

import itertools
import json
import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from builds import runtime_directory
from folder_order import CORE, EXPORTS, FILES, FOLDERS, LAYERS, MACHINES, folder_of, in_order

ROOT = Path(__file__).resolve().parents[3]
ORDERED = [f"Sources/StreamDiff{name}" for name in ("Session", "Files", "Deploy", "Publish", "Service")]
ERROR = re.compile(r"^(?:\S+:\d+:\d+|<unknown>:0): error: .*", re.MULTILINE)


def built_modules() -> Path | None:
    """The folder of the latest build that has all modules below Service."""
    found = ROOT.glob(".build/*/Modules/StreamDiffStores.swiftmodule")
    others = ("StreamDiffReplica", "StreamDiffFiles", "StreamDiffSync")
    folders = [module.parent for module in found if all(module.with_stem(name).exists() for name in others)]
    return max(folders, key=lambda folder: max(path.stat().st_mtime for path in folder.iterdir()), default=None)


def dependencies(layer: str) -> set[str]:
    return {"Base", layer}.union(*map(dependencies, LAYERS[layer]))


def usable_folders(target: str) -> dict[str, list[str]]:
    """Maps each folder of a target to those that it may use, directly or through others."""
    if target != CORE:
        return in_order(FOLDERS[target])
    return {layer: [each for each in LAYERS if each in dependencies(layer)] for layer in LAYERS}


def build_flags(module: str, modules: Path) -> list[str]:
    """The flags with which SwiftPM makes the package's other modules and its C libraries visible."""
    commands = json.loads((modules.parent / "description.json").read_text())["swiftCommands"].values()
    arguments = next(command["otherArguments"] for command in commands if command["moduleName"] == module)
    wanted = ("-Xcc", "-package-name", "-enable-upcoming-feature")
    return [word for pair in itertools.pairwise(arguments) if pair[0] in wanted for word in pair]


def type_checker(target: str, modules: Path) -> list[str]:
    command = ["swiftc", "-frontend", "-typecheck", "-parse-as-library", "-suppress-warnings", "-swift-version", "6"]
    command += ["-module-name", Path(target).name, "-I", str(modules), *build_flags(Path(target).name, modules)]
    command += ["-plugin-path", str(runtime_directory() / "host/plugins")]
    command += ["-in-process-plugin-server-path", str(runtime_directory() / "host/libSwiftInProcPluginServer.so")]
    return command


def folder_faults(root: Path, target: str, folder: str, modules: Path) -> list[str]:
    """The errors of one folder of a target, whose sources lie below `root`."""
    folders = usable_folders(target)
    usable = folders[folder]
    command = type_checker(target, modules)
    # Re-exports apply to every file. State machines must compile without them, from Core and the machines of Files.
    is_machines = f"{target}/{folder}" in MACHINES
    if is_machines and target != FILES:
        command += map(str, sorted((root / FILES / "Machines").rglob("*.swift")))
    for path in sorted((root / target).rglob("*.swift")):
        home = folder_of(str(path.relative_to(root / target)), folders)
        if home == folder:
            command += ["-primary-file", str(path)]
        elif home in usable or (path.name == EXPORTS and not is_machines):
            command.append(str(path))
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode == 0:
        return []
    errors = dict.fromkeys(ERROR.findall(done.stderr)) or [done.stderr.strip()]
    return [f"{folder} does not compile with only {', '.join(usable)}: {error}" for error in errors]


def check() -> list[str]:
    modules = built_modules()
    if modules is None:
        raise RuntimeError("the check of layers needs a build; run tools/build --debug")
    jobs = [(CORE, layer) for layer in LAYERS]
    # A module's last folder may use all others, so the build has checked it.
    jobs += [(target, folder) for target in ORDERED for folder in FOLDERS[target][:-1]]
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        faults = sum(pool.map(lambda job: folder_faults(ROOT, job[0], job[1], modules), jobs), [])
    if faults:
        faults.append("if a lower module has changed since the last build, run tools/build --debug and check again")
    return faults
