"""Turns text that was written for a terminal into Markdown."""

import re
import textwrap
from collections.abc import Iterable, Sequence

# What Markdown would otherwise turn into a dash, a link, emphasis or typographic quotes.
CODE = re.compile(
    r"""(
        `[^`]+`
        | --policy\ fixed | --tls\ required
        | (?<![\w-])--[a-z0-9]+(?:-[a-z0-9]+)*    # a flag
        | \$?\b[A-Z]+_[A-Z_*]+(?:/[\w.]*\w)?      # a variable
        | \b[a-z][a-z0-9+()]*://(?:\S*[^\s.,;])?  # a URL
        | ~/\S*\w                                 # a path
        | \{"[^}]*\}                              # JSON
    )""",
    re.VERBOSE,
)


def escaped(text: str) -> str:
    parts = CODE.split(text)
    parts[::2] = [re.sub(r"[\\*<\[\]~$]|\b_|_\b", r"\\\g<0>", prose) for prose in parts[::2]]
    parts[1::2] = [f"`{code.strip('`')}`" for code in parts[1::2]]
    return "".join(parts)


def paragraph(markdown: str) -> str:
    """Wraps the text, but neither inside code nor before a word that would begin a list or a heading."""
    joined = re.sub(r"`[^`]+`| (?:[-+>#]|\d+[.)])", lambda found: found[0].replace(" ", "\0"), markdown)
    return textwrap.fill(joined, 140, break_long_words=False, break_on_hyphens=False).replace("\0", " ")


def fenced(lines: Iterable[str]) -> str:
    return "\n".join(["```plain", *lines, "```"])


def table(titles: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    def line(cells: Sequence[str]) -> str:
        return "| " + " | ".join(cell.replace("|", r"\|") for cell in cells) + " |"

    return "\n".join([line(titles), "|---" * len(titles) + "|", *map(line, rows)])


def link(text: str, heading: str) -> str:
    return f"[{text}](#{heading.lower().replace(' ', '-')})"
