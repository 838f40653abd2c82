"""Every reference to the documentation leads somewhere: links between pages, and what messages and packages quote."""

import os
import re
from pathlib import Path

import pytest

from local_files import write_tree
from manual_pages import DESIGN, MANUAL, manual_pages
from streamdiff_tools import ROOT

pytestmark = pytest.mark.quick

# Where help texts, errors, comments and packaged files may name a page or quote a heading.
QUOTING = ["Sources/**/*.swift", "Protos/**/*.proto", "tools/packaging/**/*", "tools/monitoring/*", "tools/package"]
QUOTING += ["tools/lib/packaging/*.py"]
LINK = re.compile(r"""(?:\]\(|^\[[^\]^]+\]: +|<(?:a|img) [^>]*\b(?:href|src)=")([^)"\s]+)""", re.MULTILINE)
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
    """The file and the anchor of each relative link or image: inline, by reference, or in HTML."""
    found = [url.partition("#") for url in LINK.findall(prose(content)) if not re.match(r"\w+:", url)]
    return {(Path(os.path.normpath(page.parent / target)) if target else page, anchor) for target, _, anchor in found}


def pages_under(top):
    for folder, subfolders, names in os.walk(top):
        subfolders[:] = [name for name in subfolders if name == ".github" or not name.startswith(".")]
        yield from (Path(folder, name) for name in names if name.endswith(".md"))


def dead_links(top):
    """The links of all pages under `top` that lead to no file under it, or to no heading of that file."""

    def is_alive(target, anchor):
        if not target.is_relative_to(top) or not target.exists():
            return False
        return not anchor or (target.is_file() and anchor in anchors(target.read_bytes()))

    return sorted(
        f"{page.relative_to(top)}: {os.path.relpath(target, top)}#{anchor}".removesuffix("#")
        for page in pages_under(top)
        for target, anchor in links(page, page.read_bytes())
        if not is_alive(target, anchor)
    )


def test_every_link_leads_to_an_installed_file_and_a_heading(installed, tmp_path):
    write_tree(tmp_path, {os.path.normpath("doc/streamdiff" / path): content for path, content in installed.items()})
    assert dead_links(tmp_path) == []

    (tmp_path / "doc/streamdiff/manual/status-page.png").unlink()
    (tmp_path / "doc/streamdiff/manual/Reference.md").write_text("")
    (tmp_path / "doc/streamdiff/design/Trust.md").unlink()
    assert {
        "doc/streamdiff/manual/Monitor.md: doc/streamdiff/manual/status-page.png",
        "doc/streamdiff/manual/Commands.md: doc/streamdiff/manual/Reference.md#exit-codes",
        "doc/streamdiff/design/Architecture.md: doc/streamdiff/design/Trust.md",
    } <= set(dead_links(tmp_path))


def test_every_link_in_the_checkout_leads_to_a_file_and_a_heading():
    assert {ROOT / "README.md", ROOT / ".github/CONTRIBUTING.md", DESIGN / "Architecture.md"} <= set(pages_under(ROOT))
    assert dead_links(ROOT) == []


@pytest.mark.parametrize(
    ("link", "dead"),
    [
        ("[a](Gone.md)", "Gone.md"),
        ('[a](Gone.md "title")', "Gone.md"),
        ("![a](gone.png)", "gone.png"),
        ('<img src="gone.png">', "gone.png"),
        ("[a]: Gone.md", "Gone.md"),
        ("[a](#gone)", "Page.md#gone"),
        ("[a](Design/Other.md#a-comment)", "Design/Other.md#a-comment"),
        ("[a](..)", ".."),
    ],
)
def test_a_dead_link_is_found(tmp_path, link, dead):
    alive = "[a](Design) [b](Design/Other.md#the-heading) [c](https://example.com/Gone.md)"
    other = b"## The `heading`\n```sh\n# A comment\n```\n"
    write_tree(tmp_path, {"Page.md": f"{alive}\n{link}\n".encode(), "Design/Other.md": other})
    assert dead_links(tmp_path) == [f"Page.md: {dead}"]


def test_the_packages_install_every_page(installed):
    expected = {Path("manual", page.name) for page in MANUAL.glob("*.*")}
    expected |= {Path("design", page.relative_to(DESIGN)) for page in DESIGN.rglob("*.*")}
    assert {path for path in installed if path.parts[0] in ("manual", "design")} == expected


@pytest.mark.parametrize("index", [MANUAL / "README.md", DESIGN / "Architecture.md"], ids=["manual", "design"])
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


def unknown_sections(installed, quoting):
    known = {heading for path, content in installed.items() if path.suffix == ".md" for heading in headings(content)}
    quoted = {(path, "".join(found)) for path, text in quoting.items() for found in QUOTED_HEADING.findall(text)}
    return sorted(f"{path}: {heading}" for path, heading in quoted if heading not in known)


def test_every_section_that_a_message_or_a_package_quotes_exists(installed, quoting):
    assert unknown_sections(installed, quoting) == []


def test_a_renamed_section_that_an_alarm_quotes_is_found(installed, quoting):
    renamed = {
        path: content.replace(b"# Recovering from a lost quorum", b"# Other") for path, content in installed.items()
    }
    alarm = "Sources/StreamDiffCore/Base/Metrics/Alarm.swift"
    assert f"{alarm}: Recovering from a lost quorum" in unknown_sections(renamed, quoting)
