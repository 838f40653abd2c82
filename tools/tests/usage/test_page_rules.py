"""The manual keeps the rules of `page_rules`, and each rule finds a planted fault."""

import pytest

from declared_metrics import swift_sources
from manual_pages import MANUAL
from page_rules import (
    GENERATED,
    design_links,
    excess_lines,
    excess_words,
    message_texts,
    old_releases,
    unknown_messages,
)
from streamdiff_tools import ROOT
from swift_calls import STRING
from versions import FORMER_RELEASE

pytestmark = pytest.mark.quick

PAGES = {str(path.relative_to(MANUAL)): path.read_text() for path in sorted(MANUAL.rglob("*.md"))}
README = (ROOT / "README.md").read_text()
# The index leads to the design pages, and is no guide.
GUIDES = {name: page for name, page in PAGES.items() if "/" not in name and name != "README.md"}


def assert_none(rule, pages):
    faults = [f"{name}: {fault}" for name, page in pages.items() for fault in rule(page)]
    assert not faults, "\n".join(faults)


def test_the_manual_and_the_readme_are_short():
    assert [*excess_words(PAGES), *excess_lines(README)] == []


def test_one_word_or_line_too_many_is_found():
    pages = {"A.md": "word " * 49_999, "Design/B.md": "word", "Commands.md": "word"}
    assert [*excess_words(pages), *excess_lines("line\n" * 100)] == []
    assert len([*excess_words(pages | {"C.md": "word"}), *excess_lines("line\n" * 101)]) == 2


def test_no_guide_links_to_a_design_page():
    assert_none(design_links, GUIDES)


@pytest.mark.parametrize("link", ["[a](Design/Trust.md#a)", "[a]: Design/Trust.md#a", '<a href="Design/Trust.md#a">'])
def test_a_link_to_a_design_page_is_found(link):
    assert list(design_links(f"[The design](Designs.md) and\n{link}")) == ["Design/Trust.md#a"]


def test_no_page_or_message_names_a_release_before_the_former_one():
    literals = {path: "\n".join(STRING.findall(source)) for path, source in swift_sources().items()}
    assert_none(lambda text: old_releases(text, FORMER_RELEASE), PAGES | literals | {"the README": README})


def test_an_old_release_is_found_outside_the_table_of_formats():
    page = (
        "| release | data format |\n|---|---|\n| 0.3.0 | 5 |\n\n0.9.0 and 0.10.0 at 0.0.0.0 or 10.0.1.2, but v0.8.0.\n"
    )
    assert list(old_releases(page + "\n| release |\n|---|\n| 0.7.1 |\n", "0.9.0")) == ["0.8.0", "0.7.1"]


def test_every_quoted_message_is_in_the_sources():
    headings = [line for page in PAGES.values() for line in page.splitlines() if line.startswith("#")]
    texts = message_texts("\n".join([*swift_sources().values(), *headings]))
    handwritten = {name: page for name, page in GUIDES.items() if name not in GENERATED - {"Reference.md"}}
    assert_none(lambda page: unknown_messages(page, texts), handwritten | {"the README": README})


def test_a_misquoted_message_is_found():
    texts = message_texts('warn("part of an old tree stays in \\(path): "\n  + "remove it, or run `deploy` again")')
    page = (
        '"part of an old tree stays in /srv: remove\nit", "… run `deploy` again", "an old tree stays, and takes space"'
    )
    assert list(unknown_messages(page, texts)) == ["an old tree stays, and takes space"]
