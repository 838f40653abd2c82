"""Saves the results from which `tools/bench chart` draws the manual's charts."""

import json
import sys
from collections.abc import Mapping
from pathlib import Path

from builds import is_edit_build
from streamdiff_tools import run


def save_results(file: Path, results: Mapping[str, object]) -> None:
    if is_edit_build(run("--version").stdout):
        print(f"{file} is not written, because the program is from `tools/build --edit`", file=sys.stderr)
        return
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(json.dumps(results, indent=1) + "\n")
