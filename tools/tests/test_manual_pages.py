"""The manual that the Debian package installs is complete."""

import os
import re
from pathlib import Path

from manual_pages import manual_pages


def anchors(content):
    prose = re.sub(r"```.*?```", "", content.decode(), flags=re.DOTALL)
    headings = re.findall(r"^#+ (.*)", prose, flags=re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_every_anchor_names_a_heading():
    files = manual_pages()
    links = {
        (path, Path(os.path.normpath(path.parent / target)) if target else path, anchor)
        for path, content in files.items()
        if path.suffix == ".md"
        for target, anchor in re.findall(r"\]\((?!https?://)([^)#\s]*)#([^)]+)\)", content.decode())
    }
    assert links
    assert sorted(f"{page}: {to}#{anchor}" for page, to, anchor in links if anchor not in anchors(files[to])) == []


def test_every_link_leads_to_an_installed_file():
    files = manual_pages()
    links = {
        (path, Path(os.path.normpath(path.parent / target)))
        for path, content in files.items()
        if path.suffix == ".md"
        for target in re.findall(r"\]\((?!https?://)([^)#\s]+)[^)]*\)", content.decode())
    }
    assert {Path("manual/status-page.png"), Path("design/Repair.md")} <= {target for _, target in links}
    assert sorted(f"{page}: {target}" for page, target in links if target not in files) == []
