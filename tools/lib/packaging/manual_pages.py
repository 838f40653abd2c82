"""Reads the manual, the design pages and the protocol's files, and lays them out as the packages install them."""

import os
import re
from pathlib import Path

from streamdiff_tools import ROOT

MANUAL = ROOT / "Sources/Documentation"
DESIGN = MANUAL / "Design"
PROTOS = ROOT / "Protos"
PROTOCOL_FILES = ("streamdiff/**/*.proto", "*.md", "examples/*.py", "test-vectors/*.json")
DOCUMENTS = Path("/usr/share/doc/streamdiff")
INSTALLED_PROTOS = Path("../../streamdiff/protos")
RELATIVE_LINK = re.compile(r"(?<=\]\()(?!\w+:)[^)#\s]+")


def manual_pages() -> dict[Path, bytes]:
    """The pages and the files that they link to, by their path relative to /usr/share/doc/streamdiff."""
    installed = {path: Path("manual", path.name) for path in sorted(MANUAL.iterdir()) if path.is_file()}
    installed |= {path: Path("design", path.name) for path in sorted(DESIGN.iterdir())}
    for pattern in PROTOCOL_FILES:
        installed |= {path: INSTALLED_PROTOS / path.relative_to(PROTOS) for path in sorted(PROTOS.glob(pattern))}
    return {installed[path]: _content(path, installed) for path in installed}


def section(page: str, heading: str) -> str:
    """The text between a heading of the second level and the next one."""
    return page.split(f"\n## {heading}\n")[1].split("\n## ")[0]


def _content(path: Path, installed: dict[Path, Path]) -> bytes:
    """The file's content, with each link to an installed file rewritten for the installed layout."""
    if path.suffix != ".md":
        return path.read_bytes()

    def relink(link: re.Match[str]) -> str:
        target = installed.get(Path(os.path.normpath(path.parent / link[0])))
        if target is None:
            return link[0]
        return os.path.relpath(DOCUMENTS / target, DOCUMENTS / installed[path].parent)

    return RELATIVE_LINK.sub(relink, path.read_text()).encode()
