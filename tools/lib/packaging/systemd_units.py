"""The systemd units that the packages contain."""

from streamdiff_tools import ROOT

FILES = ROOT / "tools/packaging"


def systemd_units() -> dict[str, str]:
    """The text of each unit, by its file name."""
    units = {"streamdiff.service": (FILES / "streamdiff.service").read_text()}
    template = (FILES / "follow.service.in").read_text()
    for command in ("push", "pull", "mirror"):
        specific = FILES / ("follow-commands.conf" if command == "pull" else "follow-sandbox.conf")
        units[f"streamdiff-{command}@.service"] = template.format(command=command, specific=specific.read_text())
    return units
