"""Type-checks each layer of Core with only the layers that it depends on, directly or through others.

This finds a wrong reference that names no type, such as one to a member of an extension. It needs swift-collections
from an earlier build, which need not be current.
"""

import os
import re
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from builds import runtime_directory
from folder_order import CORE, LAYERS

ROOT = Path(__file__).resolve().parents[3]
ERROR = re.compile(r"^(?:\S+:\d+:\d+|<unknown>:0): error: .*", re.MULTILINE)


def built_modules() -> Path | None:
    """The folder of the most recently built DequeModule."""
    found = ROOT.glob(".build/*/Modules/DequeModule.swiftmodule")
    newest = max(found, key=lambda module: module.stat().st_mtime, default=None)
    return newest.parent if newest else None


def dependencies(layer: str) -> set[str]:
    return {"Base", layer}.union(*map(dependencies, LAYERS[layer]))


def layer_faults(core: Path, layer: str, modules: Path) -> list[str]:
    usable = [each for each in LAYERS if each in dependencies(layer)]
    command = ["swiftc", "-frontend", "-typecheck", "-parse-as-library", "-suppress-warnings", "-swift-version", "6"]
    command += ["-module-name", "StreamDiffCore", "-package-name", "streamdiff", "-I", str(modules)]
    command += ["-enable-upcoming-feature", "InternalImportsByDefault"]
    command += ["-plugin-path", str(runtime_directory() / "host/plugins")]
    command += ["-in-process-plugin-server-path", str(runtime_directory() / "host/libSwiftInProcPluginServer.so")]
    for folder in usable:
        for path in sorted((core / folder).rglob("*.swift")):
            command += ["-primary-file", str(path)] if folder == layer else [str(path)]
    for module_map in ROOT.glob("Sources/C*/module.modulemap"):
        command += ["-I", str(module_map.parent)]
    with tempfile.NamedTemporaryFile("w", suffix=".modulemap") as module_map_file:
        # SwiftPM generates this one.
        module_map_file.write(f'module CIPSecMB {{ header "{ROOT}/Sources/CIPSecMB/include/CIPSecMB.h" }}')
        module_map_file.flush()
        command += ["-Xcc", f"-fmodule-map-file={module_map_file.name}"]
        done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode == 0:
        return []
    errors = dict.fromkeys(ERROR.findall(done.stderr)) or [done.stderr.strip()]
    return [f"{layer} does not compile with only {', '.join(usable)}: {error}" for error in errors]


def check() -> list[str]:
    modules = built_modules()
    if modules is None:
        raise RuntimeError("the check of layers needs a build; run tools/build --debug")
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        return sum(pool.map(lambda layer: layer_faults(ROOT / CORE, layer, modules), LAYERS), [])
