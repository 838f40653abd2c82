"""The rules that keep the manual short and true. Each function yields the faults that it finds."""

import re
from collections.abc import Iterator, Mapping

from swift_calls import INTERPOLATION, strings

GENERATED = {"Commands.md", "Metrics.md", "Reference.md"}
MAXIMUM_WORDS = 50_000
MAXIMUM_README_LINES = 100
# Texts of other programs that a page may quote.
FOREIGN_MESSAGES = ["Prevent outdated deployment jobs"]
# Words of a quoted message that stand for a variable part: numbers, paths, placeholders and the names in the examples.
VARIABLE = re.compile(r"…|\S*[\d/]\S*|\b(?:[A-Z]+|site|stable|canary)\b")


def prose(page: str) -> str:
    return re.sub(r"```.*?```|<!--.*?-->", "", page, flags=re.DOTALL)


def excess_words(pages: Mapping[str, str]) -> Iterator[str]:
    count = sum(len(page.split()) for name, page in pages.items() if name not in GENERATED)
    if count > MAXIMUM_WORDS:
        yield f"the handwritten pages have {count} words, and the limit is {MAXIMUM_WORDS}"


def excess_lines(readme: str) -> Iterator[str]:
    if (count := len(readme.splitlines())) > MAXIMUM_README_LINES:
        yield f"the README has {count} lines, and the limit is {MAXIMUM_README_LINES}"


def design_links(guide: str) -> Iterator[str]:
    yield from re.findall(r"""(?:\]\(|\]: +|href=")((?:\./)?Design\b[^)"\s]*)""", guide)


def old_releases(text: str, former: str) -> Iterator[str]:
    """The releases before `former` that the text names, except in a table whose header has the word "format"."""
    text = re.sub(r"(?im)^\|.*\bformat.*\n\|[-| :]+\n(?:\|.*\n?)+", "", text)
    oldest = [int(number) for number in former.split(".")]
    for release in re.findall(r"(?<![\d.])0\.\d+\.\d+(?!\.?\d)", text):
        if [0, 1, 0] <= [int(number) for number in release.split(".")] < oldest:
            yield release


def message_texts(source: str) -> str:
    """Swift with its continued literals joined, in the form that `unknown_messages` searches."""
    joined = re.sub(r'"\s+\+ "|\\\n *', "", source)
    return _plain("\n".join([joined, _choosing(0, joined), _choosing(-1, joined)]))


def unknown_messages(page: str, texts: str) -> Iterator[str]:
    """The quotations of three or more words in prose and tables that `texts` lacks."""
    outside_code = re.sub(r"`[^`]*`", lambda code: code[0].replace('"', "'"), prose(page))
    known = texts + _plain(" ".join(FOREIGN_MESSAGES))
    for quoted in re.findall(r'["“]([^"“”|]+)["”]', outside_code):
        parts = [_plain(part).strip(" .,:;()") for part in VARIABLE.split(quoted)]
        if len(quoted.split()) >= 3 and any(part not in known for part in parts):
            yield " ".join(quoted.split())


def _choosing(position: int, source: str) -> str:
    """Replaces each interpolation by one of the literals in it, if it has any."""
    return INTERPOLATION.sub(lambda found: (strings(found[0][2:-1]) or ["…"])[position], source)


def _plain(text: str) -> str:
    return " ".join(re.sub(r"""[`'"\\]""", "", text).lower().split())
