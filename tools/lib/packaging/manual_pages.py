"""Reads the manual, the design pages and the protocol's files, and lays them out as the packages install them."""

import re
from pathlib import Path

from streamdiff_tools import ROOT

# Installed folder -> catalog under Sources.
CATALOGS = {"manual": "streamdiff/CommandLine.docc", "design": "StreamDiffCore/Core.docc"}
MANUAL = ROOT / "Sources" / CATALOGS["manual"]
PROTOS = ROOT / "Protos"
PROTOCOL_FILES = ("streamdiff/**/*.proto", "*.md", "examples/*.py", "test-vectors/*.json")
INSTALLED_PROTOS = Path("../../streamdiff/protos")


def manual_pages() -> dict[Path, bytes]:
    """The pages and the files that they link to, by their path relative to /usr/share/doc/streamdiff."""
    files = {}
    for folder, catalog in CATALOGS.items():
        for path in sorted((ROOT / "Sources" / catalog).iterdir()):
            files[Path(folder, path.name)] = _content(path)
    for pattern in PROTOCOL_FILES:
        for path in sorted(PROTOS.glob(pattern)):
            files[INSTALLED_PROTOS / path.relative_to(PROTOS)] = _content(path)
    return files


def section(page: str, heading: str) -> str:
    """The text between a heading of the second level and the next one."""
    return page.split(f"\n## {heading}\n")[1].split("\n## ")[0]


def _content(path: Path) -> bytes:
    return _relink(path.read_text()).encode() if path.suffix == ".md" else path.read_bytes()


def _relink(page: str) -> str:
    """Pages under Protos link only within that folder, whose layout stays the same."""
    page = page.replace("](../../../Protos/", f"](../{INSTALLED_PROTOS}/")
    for folder, catalog in CATALOGS.items():
        page = page.replace(f"](../../{catalog}/", f"](../{folder}/")
    return re.sub(r"<doc:(\w+)(#[\w-]+)?>", r"[\1](\1.md\2)", page)
