"""The system for which tools/package builds, and how this host runs its tools and programs."""

import platform
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from streamdiff_tools import ROOT, require

# Debian's names for the kernel's.
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
LOADERS = {"x86_64": "ld-linux-x86-64.so.2", "aarch64": "ld-linux-aarch64.so.1"}


@dataclass(frozen=True)
class Target:
    """The defaults describe a build for the host itself."""

    machine: str
    # Holds the libraries, and dpkg's records of them.
    root: Path = Path("/")
    build_directory: Path = ROOT / ".build"
    # Precedes each command of a build tool.
    tool_prefix: tuple[str, ...] = ()
    # The commands that replace some of the host's tools, by name.
    tools: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    # Precedes each program of the target.
    emulator: tuple[str, ...] = ()

    @property
    def architecture(self) -> str:
        require(self.machine in ARCHITECTURES, f"there are no packages for {self.machine}; build on x86-64 or arm64")
        return ARCHITECTURES[self.machine]

    @property
    def library_directory(self) -> Path:
        return self.root / f"usr/lib/{self.machine}-linux-gnu"

    @property
    def loader(self) -> Path:
        return self.root / f"lib/{self.machine}-linux-gnu" / LOADERS[self.machine]

    def tool(self, name: str, *arguments: str | Path, cwd: Path = ROOT) -> str:
        """Runs a build tool, and returns its output."""
        command = [*self.tool_prefix, *self.tools.get(name, (name,)), *arguments]
        return subprocess.check_output(command, cwd=cwd, text=True).strip()

    def run(self, program: Path, *arguments: str | Path) -> str:
        """Runs a program of the target, and returns its output."""
        return subprocess.check_output([*self.emulator, program, *arguments], text=True).strip()


HOST = Target(platform.machine())
