"""The examples in Programs.md are the programs that tools/consumer builds."""

import pytest

from streamdiff_tools import ROOT

pytestmark = pytest.mark.quick


@pytest.mark.parametrize("example", ["Embedded", "ClientOnly", "Release"])
def test_manual_shows_the_example(example):
    program = (ROOT / "Tests/Consumer" / example / "main.swift").read_text()
    assert f"```swift\n{program}```" in (ROOT / "Sources/Documentation/Programs.md").read_text()
