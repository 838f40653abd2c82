"""The generated pages of the manual are complete, and tools/check notices when they are out of date."""

import os
import re
import shutil
import subprocess

import pytest

from command_tree import command_flags
from commands_page import commands_page
from declared_metrics import COMPOSED, Alarm, Metric, alarms_in, metrics_in, swift_sources
from initialized_server import InitializedServer, command
from local_files import write_tree
from markdown_text import escaped, paragraph, table
from metrics_page import metrics_page
from reference_pages import MANUAL
from reference_tables import differences, undescribed
from removals import announced
from streamdiff_tools import BINARY, ROOT, run
from versions import FORMER_COMMIT, FORMER_RELEASE

REFERENCE = (MANUAL / "Reference.md").read_text()


@pytest.fixture(scope="module")
def sources():
    return "\n".join(swift_sources().values())


@pytest.fixture(scope="module")
def metrics():
    return metrics_page()


def test_each_command_has_the_flags_of_its_full_help():
    parts = re.split(r"\n#{2,4} (.*)\n", commands_page())
    sections = {heading.lower().replace(" ", "-"): text for heading, text in zip(parts[1::2], parts[2::2], strict=True)}
    for path in command_flags().keys() - {(), ("help",)}:
        text = sections["-".join(path)]
        text += "".join(sections[anchor] for anchor in re.findall(r"\(#(?!common)([\w-]+-options)\)", text))
        common = flags_in("".join(re.findall(r"\(#common-options\)\s\(([^)]*)\)", text)))
        assert common <= flags_in(sections["common-options"])
        listed = " ".join([*re.findall(r"(?m)^\| (`-.*?) \| ", text), *common])
        helped = " ".join(re.findall(r"(?m)^  (?:-\w, )?(--\S+(?: --\S+)?)", run(*path, "--help-hidden").stdout))
        # `pull` knows --trace only in order to refuse it with advice.
        omitted = {"--help", "--version"} | ({"--trace"} if path == ("pull",) else set())
        assert flags_in(listed) == flags_in(helped) - omitted, path


def flags_in(text):
    return set(re.findall(r"--[a-z0-9-]+", text))


def test_every_declared_metric_is_listed(sources, metrics):
    """test_metrics.py also compares the page with what real servers export."""
    names = re.findall(r'\.(?:counter|gauge|histogram)\(\s*"(\w+)', sources)
    assert len(names) == len(re.findall(r"(?m)^\| `\w+` \| (?:counter|gauge|histogram) ", metrics)) > 100
    assert [name for name in names if name not in metrics] == []


def test_every_alarm_is_listed(sources, metrics):
    problems = re.findall(r'[Aa]larm\(\s*[.\w]+,\s+"((?:[^"\\\n]|\\\([\w.]+\))+)', sources)
    assert len(problems) > 20
    assert [each for each in problems if "| " + re.sub(r"(\\\(.*?\))+", "…", each) not in metrics] == []


def test_the_composed_alarms_quote_the_sources(sources):
    joined = re.sub(r'"\s+\+ "', "", sources)
    problems = [alarm.problem for alarms in COMPOSED.values() for alarm in alarms if not alarm.problem.startswith("(")]
    quoted = [*COMPOSED, *(part.strip() for problem in problems for part in problem.split("…"))]
    assert [text for text in quoted if text not in joined] == []


def test_declarations_are_read_with_their_constants():
    source = r"""
        let labels = ["disk": "\(name(of: disk, "a"))"]
        let advice = "Replace it, "
          + "or wait."
        report.add(.counter("errors", "Errors (all, so far)."), max(0, count), labels)
        report.alarm(.warning, "\(disk) is \(isHot ? "hot" : "cold")", remedy: "Look. \(advice)")
    """
    assert [*metrics_in(source)] == [Metric("streamdiff_errors_total", "counter", ("disk",), "Errors (all, so far).")]
    assert [*alarms_in(source)] == [Alarm("warning", "… is hot or cold", "Look. Replace it, or wait.")]


@pytest.mark.parametrize(
    "source", ['add(.gauge(name, "Help."), 1)', 'add(.gauge("a", "Help."), 1, tags)', 'alarm(.warning, a, remedy: "B")']
)
def test_an_unreadable_declaration_is_an_error(source):
    with pytest.raises(RuntimeError):
        [*metrics_in(source), *alarms_in(source)]


def test_the_reference_has_the_names_in_the_sources_and_no_others():
    assert differences(REFERENCE, swift_sources()) == []


@pytest.mark.parametrize(
    ("source", "fault"),
    [
        ('JSON.object([("novelty", .bool(true))])', "JSON field novelty"),
        ('StatusRow(.ok, ["novelty": .flag(true)])', "JSON field novelty"),
        ('getenv("NOVELTY")', "variable NOVELTY"),
        ("static let novel = ExitCode(6)", "exit code 6"),
    ],
)
def test_a_name_that_the_reference_lacks_is_found(source, fault):
    sources = swift_sources() | {"streamdiff/New.swift": source}
    assert differences(REFERENCE, sources) == [f"Reference.md lacks the {fault}"]


@pytest.mark.parametrize(
    ("kind", "name", "other"),
    [
        ("role", "`writer`", "`author`"),
        ("event", "`removal`", "`novelty`"),
        ("variable", "`TMPDIR`", "`NOVELTY`"),
        ("exit code", "64", "65"),
        ("JSON field", "`undo_version`", "`novelty`"),
    ],
)
def test_a_wrong_name_in_the_reference_is_found(kind, name, other):
    assert differences(REFERENCE.replace(f"\n| {name} |", f"\n| {other} |"), swift_sources()) == [
        f"Reference.md lacks the {kind} {name.strip('`')}",
        f"Reference.md has the {kind} {other.strip('`')}, which the sources lack",
    ]


def test_the_reference_describes_the_json_of_the_former_release():
    """test_compatibility.py does the same for what this build prints."""
    recorded = (ROOT / "Tests/Fixtures" / FORMER_COMMIT / "json-fields.txt").read_text().splitlines()
    removed = announced((ROOT / "CHANGELOG.md").read_text(), FORMER_RELEASE)
    commands = [f"{name.removeprefix('streamdiff ')} $" for name in removed if name.startswith("streamdiff ")]
    gone = (*commands, *(name for name in removed if " $" in name))
    kept = [line for line in recorded if not line.startswith(gone)]
    planted = ["new $.index", "put $.undo_version"]
    assert undescribed(REFERENCE, kept + planted) == planted


def test_each_token_may_do_what_the_reference_says(tmp_path, monkeypatch):
    rows = re.findall(r"(?m)^\| `streamdiff (.*)` \| (yes|no) \| (yes|no) \|$", REFERENCE)
    assert len(rows) > 10
    monkeypatch.chdir(tmp_path)
    with InitializedServer(tmp_path) as host:
        for target in ("site", "site:preview", "blog"):
            host.operate("publish", write_tree(tmp_path / "first", {"page": b"one"}), target)
        write_tree(tmp_path / "public", {"page": b"two"})
        tokens = [host.invite("site")["token"], host.invite("site", "--publish")["token"]]
        for line, *answers in rows:
            for token, answer in zip(tokens, answers, strict=True):
                done = command(*line.split(), code=0 if answer == "yes" else 5, STREAMDIFF_TOKEN=token)
                assert ("permission denied" in done.stderr) == (answer == "no"), line


def test_terminal_text_stays_literal():
    assert (
        escaped("--p99-max, `a * --b`, *.log or <x> at s3://b.")
        == r"`--p99-max`, `a * --b`, \*.log or \<x> at `s3://b`."
    )
    assert table(["a"], [["`b|c`"]]).endswith(r"| `b\|c` |")
    assert paragraph("x" * 137 + " is 1. Then").endswith("\nis 1. Then")


def test_a_stale_page_fails_until_it_is_generated_again(tmp_path):
    shutil.copytree(ROOT / "tools/lib/checks", tmp_path / "tools/lib/checks")
    shutil.copytree(ROOT / "Sources", tmp_path / "Sources", ignore=shutil.ignore_patterns("C[A-Z]*", "*.png"))
    manual = tmp_path / MANUAL.relative_to(ROOT)

    def tool(name, *arguments, **variables):
        command = [shutil.copy(ROOT / "tools" / name, tmp_path / "tools"), *arguments]
        environment = os.environ | {"STREAMDIFF_BIN": str(BINARY)} | variables
        return subprocess.run(command, env=environment, capture_output=True, text=True)

    tool("reference").check_returncode()
    (manual / "Commands.md").write_text((manual / "Commands.md").read_text().replace("--via", "--through"))
    (tmp_path / "Sources/New.swift").write_text('report.add(.gauge("novelty", "A new metric."), 1)\n')
    stale = tool("check", "reference")
    assert stale.returncode == 1
    assert re.findall(r"(\w+)\.md is out of date; run .*tools/reference", stale.stderr) == ["Commands", "Metrics"]

    tool("reference", HOME=str(tmp_path), COLUMNS="40", STREAMDIFF_KEYSPACE="other").check_returncode()
    tool("check", "reference").check_returncode()
    unbuilt = tool("check", "reference", STREAMDIFF_BIN=str(tmp_path / "missing"))
    assert unbuilt.returncode == 1 and "run tools/build" in unbuilt.stderr
