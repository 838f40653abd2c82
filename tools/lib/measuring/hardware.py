"""Describes the host, for the captions of measurements."""

import os
import re
from pathlib import Path


def processor() -> tuple[str, list[str]]:
    """Its name, and those of its features that decide how fast it hashes."""
    text = Path("/proc/cpuinfo").read_text()
    fields = dict(re.findall(r"^(model name|flags|Features)\s*: (.*)$", text, re.MULTILINE))
    flags = (fields.get("flags") or fields.get("Features", "")).split()
    features = [each for each in ("sha_ni", "sha2", "avx2", "avx512f") if each in flags]
    return fields.get("model name", os.uname().machine), features
