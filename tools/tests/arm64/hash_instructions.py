"""The part `hashing` of tools/package-check: which instructions the arm64 program executes, and the roots it gets."""

import json
import random
import re
import signal
import subprocess

import pytest

from arm_processors import CORTEX_A72, CORTEX_A76
from arm_program import instruction_probes, wrapper_for
from local_files import write_tree
from streamdiff_tools import ROOT, Server, run, status

pytestmark = pytest.mark.parametrize("processor", [CORTEX_A72, CORTEX_A76], ids=lambda processor: processor.model)

MNEMONICS = {"sha256h2": "sha2", "crc32cx": "crc32"}


def test_only_missing_instructions_trap(processor, tmp_path):
    emulator = processor.emulator("qemu-aarch64", tmp_path)
    for probe in instruction_probes(tmp_path):
        expected = 0 if probe.name in processor.features else -signal.SIGILL
        assert subprocess.run([*emulator, probe], cwd=tmp_path).returncode == expected, probe.name


def test_a_push_hashes_with_the_processors_instructions(processor, server, tmp_path, monkeypatch):
    """QEMU logs a block of instructions when the program first enters it.

    This client uses neither TLS nor RocksDB, so only its digests and checksums can need these instructions.
    """
    monkeypatch.setenv("QEMU_LOG", "in_asm")
    monkeypatch.setenv("QEMU_LOG_FILENAME", str(tmp_path / "log"))

    def features_used_by(*command):
        run(*command, server=server, binary=wrapper_for(processor))
        log = (tmp_path / "log").read_text()
        return {feature for mnemonic, feature in MNEMONICS.items() if f" {mnemonic} " in log}

    source = write_tree(tmp_path / "source", {"file": random.Random(1).randbytes(300_000)})
    assert not features_used_by("status"), "a command that hashes nothing executes them too"
    assert features_used_by("push", source) == processor.features & set(MNEMONICS.values())
    run("verify", source, server=server)


def test_plain_keyspaces_have_the_roots_of_their_vectors(processor, tmp_path):
    vectors = (ROOT / "Tests/CoreTests/Content/Merkle/golden.txt").read_text()
    roots = dict(re.findall(r"^series ([1-9]\d*) \d+ \d+ (\w+)$", vectors, re.MULTILINE))
    assert roots
    with Server(tmp_path / "data", binary=wrapper_for(processor)) as server:
        for count in roots:
            entries = ({"key": f"key-{number}", "value": f"value-{number}"} for number in range(int(count)))
            source = tmp_path / f"{count}.ndjson"
            source.write_text("".join(f"{json.dumps(entry)}\n" for entry in entries))
            run("push", source, "--keyspace", count, server=server)
        assert {each["name"]: each["root"] for each in status(server)["keyspaces"]}.items() >= roots.items()
