"""Every bench that the documentation names exists, and tools/README.md lists every bench."""

import re

import pytest

from streamdiff_tools import ROOT

pytestmark = pytest.mark.quick

PERFORMANCE = ROOT / "Sources/Documentation/Performance.md"
BENCHES = {path.stem for path in ROOT.glob("tools/benches/*.py")}


def scripts(names):
    # tools/bench has this one alias.
    return {"version_history" if name == "versions" else name for name in names}


def unknown(names):
    return scripts(names) - BENCHES


def test_commands_name_a_bench():
    pages = [ROOT / "README.md", ROOT / "tools/README.md", ROOT / ".github/CONTRIBUTING.md"]
    pages += ROOT.glob("Sources/Documentation/**/*.md")
    names = [name for page in pages for name in re.findall(r"tools/bench\s+([a-z]\w*)", page.read_text())]
    assert names and not unknown(names)


def test_the_list_of_tools_names_exactly_the_benches():
    tables = (ROOT / "tools/README.md").read_text().split("## Benchmarks")[1].split("## Folders")[0]
    names = re.findall(r"^\| `(\w+)", tables, flags=re.MULTILINE)
    assert scripts(names) == BENCHES


def test_the_performance_page_names_benches_in_parentheses_and_in_its_last_table():
    figures, table = PERFORMANCE.read_text().split("| question | bench |")
    cited = re.findall(r"\(`([a-z]\w*)", figures)
    listed = re.findall(r"`([a-z]\w*)", table)
    assert cited and listed and not unknown(cited + listed)
