"""The systemd units that the packages contain."""

from streamdiff_tools import ROOT

FILES = ROOT / "tools/packaging"
NETWORK_SCRIPT = FILES / "prepare-network"
# The directory in which streamdiff-network.service expects that script, relative to the root.
NETWORK_SCRIPT_DIRECTORY = "usr/libexec/streamdiff"


def systemd_units() -> dict[str, str]:
    """The text of each unit, by its file name."""
    units = {name: (FILES / name).read_text() for name in ("streamdiff.service", "streamdiff-network.service")}
    template = (FILES / "follow.service.in").read_text()
    for command in ("push", "pull", "mirror"):
        units[f"streamdiff-{command}@.service"] = template.format(command=command)
    return units
