"""Writes and checks the generated pages of the manual."""

from pathlib import Path

from builds import ROOT, is_current
from command_tree import BINARY
from commands_page import commands_page
from declared_metrics import swift_sources
from metrics_page import metrics_page
from reference_tables import differences, filled

MANUAL = ROOT / "Sources/Documentation"


def is_build_current() -> bool:
    return is_current(BINARY)


def write(manual: Path = MANUAL) -> None:
    for name, text in _pages(manual).items():
        (manual / name).write_text(text, "utf-8")


def check(manual: Path = MANUAL) -> list[str]:
    """Returns a fault for each page that `write` would change, and for each name that Reference.md lacks or invents."""
    stale = [
        f"{manual / name} is out of date; run tools/reference"
        for name, text in _pages(manual).items()
        if not (manual / name).exists() or (manual / name).read_text("utf-8") != text
    ]
    return stale + differences((manual / "Reference.md").read_text("utf-8"), swift_sources())


def _pages(manual: Path) -> dict[str, str]:
    if not BINARY.exists():
        raise RuntimeError(f"{BINARY} does not exist; run tools/build --debug")
    reference = filled((manual / "Reference.md").read_text("utf-8"), swift_sources())
    return {"Commands.md": commands_page(), "Metrics.md": metrics_page(), "Reference.md": reference}
