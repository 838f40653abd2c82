"""Reads the manual and the design pages, and lays them out as the packages install them."""

import re
from pathlib import Path

from streamdiff_tools import ROOT

# Installed folder -> catalog under Sources.
CATALOGS = {"manual": "streamdiff/CommandLine.docc", "design": "StreamDiffCore/Core.docc"}
MANUAL = ROOT / "Sources" / CATALOGS["manual"]


def manual_pages() -> dict[Path, bytes]:
    """The pages and their pictures, by their path under /usr/share/doc/streamdiff."""
    files = {}
    for folder, catalog in CATALOGS.items():
        for path in sorted((ROOT / "Sources" / catalog).iterdir()):
            content = _relink(path.read_text()).encode() if path.suffix == ".md" else path.read_bytes()
            files[Path(folder, path.name)] = content
    return files


def section(page: str, heading: str) -> str:
    """The text between a heading of the second level and the next one."""
    return page.split(f"\n## {heading}\n")[1].split("\n## ")[0]


def _relink(page: str) -> str:
    for folder, catalog in CATALOGS.items():
        page = page.replace(f"](../../{catalog}/", f"](../{folder}/")
    return re.sub(r"<doc:(\w+)(#[\w-]+)?>", r"[\1](\1.md\2)", page)
