"""Emulated processors with the instruction sets of a Raspberry Pi 4 and a Raspberry Pi 5."""

import shutil
import struct
from pathlib import Path
from typing import NamedTuple

from streamdiff_tools import Failure, require

# Values of the register ID_AA64ISAR0_EL1, by which QEMU decides whether an instruction exists.
CRC32_AND_CRYPTOGRAPHY = struct.pack("<I", 0x11120)
ONLY_CRC32 = struct.pack("<I", 0x10000)


class Processor(NamedTuple):
    model: str
    features: frozenset[str]  # by their names in /proc/cpuinfo

    def emulator(self, program: str, work: Path) -> list[str]:
        """The command that runs one of QEMU's programs as this processor.

        All of QEMU's models have SHA, AES and PMULL, and no option removes them. A copy of the program in `work`
        therefore gets another constant for its ARMv8.0 models. The caller must check that the instructions trap.
        """
        path = shutil.which(program)
        if not path:
            raise Failure(f"{program} is missing; run tools/setup package-check")
        if "sha2" not in self.features:
            code = Path(path).read_bytes()
            require(CRC32_AND_CRYPTOGRAPHY in code, f"cannot remove instructions from {path}; use Debian 12's QEMU")
            copy = work / program
            copy.write_bytes(code.replace(CRC32_AND_CRYPTOGRAPHY, ONLY_CRC32))
            copy.chmod(0o755)
            path = str(copy)
        return [path, "-cpu", self.model]


CORTEX_A72 = Processor("cortex-a72", frozenset({"crc32"}))
CORTEX_A76 = Processor("cortex-a76", frozenset({"crc32", "sha2", "aes", "pmull", "atomics"}))
