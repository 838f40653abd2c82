"""How the demos print: in the program's units, and with speeds only if the build is optimized."""

import re

from builds import is_optimized
from streamdiff_tools import BINARY

SHOWS_SPEEDS = is_optimized(BINARY)
# A duration with its rate, as in "sent 1.9 MB in 3.81 s (861.7 kB/s)".
DURATION = re.compile(r",? in [\d.]+ m?s\b(?: \([\d.]+ \w*B/s\))?")


def readable(size: int) -> str:
    """Formats bytes as the program does: "127.1 MB"."""
    amount, units = float(size), ["B", "kB", "MB", "GB", "TB"]
    while amount >= 1000 and len(units) > 1:
        amount, units = amount / 1000, units[1:]
    return f"{size} B" if size < 1000 else f"{amount:.1f} {units[0]}"


def print_output(text: str) -> None:
    """Prints what a command has written."""
    if not SHOWS_SPEEDS:
        text = "\n".join(line for line in DURATION.sub("", text).splitlines() if "B/s" not in line)
    print(text.rstrip(), flush=True)


def speed(text: str) -> str:
    """The text, or nothing if speeds are not shown."""
    return text if SHOWS_SPEEDS else ""


def explain_missing_speeds() -> None:
    if not SHOWS_SPEEDS:
        print("\nThis build is not optimized, so the demo has printed no speeds. To see them, add --release.")
        print("That build takes over twice as long.")
