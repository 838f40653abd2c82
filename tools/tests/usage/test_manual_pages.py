"""Every reference to the documentation leads somewhere: links between pages, and what messages and packages quote."""

import os
import re
from pathlib import Path

import pytest

from manual_pages import DESIGN, MANUAL, manual_pages
from streamdiff_tools import ROOT

# Where help texts, errors, comments and packaged files may name a page or quote a heading.
QUOTING = ["Sources/**/*.swift", "Protos/**/*.proto", "tools/packaging/**/*", "tools/monitoring/*", "tools/package"]
QUOTING += ["tools/lib/packaging/*.py"]
PAGE_NAME = re.compile(r"\b([A-Z]\w+\.md)\b(?:#([\w-]+))?")
# A capitalized phrase in quotes, in one sentence with "the manual" or the name of a page.
SOURCE = r"(?:\b[Tt]he manual\b|\b[A-Z]\w+\.md\b)"
HEADING = r'"([A-Z][\w ,\'-]+)"'
QUOTED_HEADING = re.compile(rf'{HEADING}[^".\n]*{SOURCE}|{SOURCE}[^".\n]*{HEADING}')


@pytest.fixture(scope="module")
def installed():
    return manual_pages()


@pytest.fixture(scope="module")
def quoting():
    """The files' texts, with strings and comments that continue on the next line joined."""
    paths = [path for pattern in QUOTING for path in ROOT.glob(pattern) if path.is_file()]
    continuation = re.compile(r'"\n\s*\+ "|\\\n\s*|\n\s*(?:///?|#)')
    return {
        path.relative_to(ROOT): continuation.sub("", path.read_text(errors="replace")).replace('\\"', '"')
        for path in paths
    }


def prose(content):
    return re.sub(r"```.*?```", "", content.decode(), flags=re.DOTALL)


def headings(content):
    return re.findall(r"^#+ (.*)", prose(content), flags=re.MULTILINE)


def anchors(content):
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings(content)}


def links(page, content):
    """The file and the anchor of each relative link."""
    found = re.findall(r"\]\((?!https?://)([^)#\s]*)#?([^)\s]*)\)", prose(content))
    return {(Path(os.path.normpath(page.parent / target)) if target else page, anchor) for target, anchor in found}


def test_every_link_leads_to_an_installed_file_and_a_heading(installed):
    found = {(page, *link) for page in installed if page.suffix == ".md" for link in links(page, installed[page])}
    assert {Path("manual/status-page.png"), Path("design/Repair.md")} <= {target for _, target, _ in found}
    assert any(anchor for _, _, anchor in found)
    broken = [
        f"{page}: {target}#{anchor}"
        for page, target, anchor in sorted(found)
        if target not in installed or (anchor and anchor not in anchors(installed[target]))
    ]
    assert not broken, "\n".join(broken)


def test_every_link_in_the_checkout_leads_to_a_file_and_a_heading():
    patterns = ["*.md", ".github/*.md", "tools/*.md", "Protos/**/*.md", "Sources/Documentation/**/*.md"]
    broken = [
        f"{page.name}: {target}#{anchor}"
        for pattern in patterns
        for page in ROOT.glob(pattern)
        for target, anchor in sorted(links(page, page.read_bytes()))
        if not target.exists() or (anchor and anchor not in anchors(target.read_bytes()))
    ]
    assert not broken, "\n".join(broken)


@pytest.mark.parametrize("index", [MANUAL / "README.md", DESIGN / "README.md"], ids=["manual", "design"])
def test_the_index_links_every_page(index):
    linked = {target for target, _ in links(index, index.read_bytes())}
    assert sorted(page.name for page in set(index.parent.glob("*.md")) - linked - {index}) == []


def test_every_page_that_a_message_or_a_package_names_exists(installed, quoting):
    pages = {path.name: path.read_bytes() for path in ROOT.glob("*.md")}
    pages |= {path.name: content for path, content in installed.items()}
    named = {(path, *found) for path, text in quoting.items() for found in PAGE_NAME.findall(text)}
    assert named
    broken = [
        f"{path}: {name}#{anchor}"
        for path, name, anchor in sorted(named)
        if name not in pages or (anchor and anchor not in anchors(pages[name]))
    ]
    assert not broken, "\n".join(broken)


def test_every_section_that_a_message_or_a_package_quotes_exists(installed, quoting):
    known = {heading for path, content in installed.items() if path.suffix == ".md" for heading in headings(content)}
    quoted = {(path, "".join(found)) for path, text in quoting.items() for found in QUOTED_HEADING.findall(text)}
    assert quoted
    assert sorted(f"{path}: {heading}" for path, heading in quoted if heading not in known) == []
