"""Finds the metrics and alarms that the Swift sources declare.

A scrape would miss those that need a feature or a fault to appear. A declaration that cannot be read is an error.
"""

import functools
import re
from collections.abc import Iterator
from dataclasses import dataclass

from builds import ROOT
from swift_calls import INTERPOLATION, calls, constant, strings, without_comments


@dataclass(frozen=True)
class Metric:
    name: str  # As Prometheus sees it. A variable part is in capitals.
    kind: str
    labels: tuple[str, ...]
    help: str


@dataclass(frozen=True)
class Alarm:
    level: str
    problem: str
    remedy: str


RENEW = "Correct the file, or renew it with `streamdiff certs`. The server reloads it by itself."

# Calls whose text is composed elsewhere, by a fragment of their arguments, with the alarms that each can raise.
COMPOSED = {
    "!health.isWithdrawn": [
        Alarm(
            "critical",
            "the voters of this group have different states at entry …, and no majority is equal",
            "Compare the members with `streamdiff verify --group`, and remove the wrong ones.",
        ),
        Alarm(
            "critical",
            "the state is damaged, and …",
            "No other member can repair it. Bring the other members back, or list the damage with "
            '`streamdiff verify --deep` and follow "Repair a single server" in the manual.',
        ),
        Alarm(
            "critical",
            "the repair of this member makes no progress: …",
            "Remove the cause. The member keeps trying to repair itself.",
        ),
    ],
    "problem(of: node)": [
        Alarm(
            "warning",
            "member … runs a release before …, which cannot share a group with …",
            "Upgrade it to the former release first, and then to this one.",
        )
    ],
    r"\(rejoin) \(undo)": [
        Alarm(
            "critical",
            "member … is fenced: group … is superseded by …, which lacks … of this member's log entries",
            "Start it with an empty data directory, and add it to that group. If this site's data is the one to keep, "
            "restart one fenced member with `--force-new-group` and the id that the alarm names instead.",
        )
    ],
    "serverTooOld": [
        Alarm("unknown", "the server needs StreamDiff … or later: upgrade it", "Its health is unknown until then.")
    ],
    "replica.stuckKeyspace": [
        Alarm(
            "critical",
            "(the reason why the server cannot apply entries)",
            "If it names a keyspace, heal that with `streamdiff push --repair`, or drop it. Otherwise stop the server "
            "and run `streamdiff check` on its data directory.",
        )
    ],
    'reason.detail, remedy: "Add disk space': [
        Alarm(
            "critical",
            "(the reason why the disk takes no new data)",
            "Add disk space, or delete data and run `streamdiff compact`.",
        )
    ],
    ".warning, alarm.problem, remedy: alarm.remedy": [
        Alarm("warning", "the certificate of … expires at …", RENEW),
        Alarm("warning", "(the reason why a TLS or roles file could not be reloaded)", RENEW),
        Alarm(
            "warning",
            "(the reason why other members would refuse the certificate)",
            "Correct the certificate, the CA file or the roles. Do not restart members until then.",
        ),
        Alarm(
            "warning",
            "TLS is optional: cleartext callers have every right until the server runs with --tls required",
            "Restart with `--tls required` once all clients have certificates.",
        ),
    ],
}

# Parts of remedies that another file defines.
PHRASES = {
    "Alarm.quorumRemedy": "If this outlasts an election, start or reconnect a majority of the voters. If a majority is "
    'permanently lost, follow "Recovering from a lost quorum" in the manual.',
    "DamagedFile.remedy(in: keyspace)": "run `streamdiff push SOURCE --keyspace … --repair` with an intact copy",
}


@functools.cache
def swift_sources() -> dict[str, str]:
    """Each file's text, by its path under Sources."""
    paths = sorted((ROOT / "Sources").rglob("*.swift"))
    return {str(path.relative_to(ROOT / "Sources")): without_comments(path.read_text("utf-8")) for path in paths}


def metrics_in(source: str) -> Iterator[Metric]:
    for call, arguments in calls(source, r"\.(counter|gauge|histogram)"):
        if len(arguments) != 2:
            continue
        if any(len(strings(argument)) != 1 for argument in arguments):
            raise RuntimeError(f"the name and the help of a metric must be string literals: {', '.join(arguments)}")
        name, text = (INTERPOLATION.sub(lambda part: part[0][2:-1].upper(), strings(each)[0]) for each in arguments)
        # These are the rules of PrometheusText.
        prefix = "" if name.startswith("process_") else "streamdiff_"
        suffix = "_total" if call[1] == "counter" and not name.endswith("_total") else ""
        yield Metric(prefix + name + suffix, call[1], _labels(source, arguments[0]), text)


def _labels(source: str, name_literal: str) -> tuple[str, ...]:
    for call, arguments in calls(source, r"\badd"):
        if len(arguments) != 3:
            continue
        metric, _, labels = (constant(source[: call.start()], each.removeprefix("Self.")) or each for each in arguments)
        if name_literal in metric:
            if not labels.startswith("["):
                raise RuntimeError(f"the labels of the metric {name_literal} must be a dictionary literal: {labels}")
            return tuple(re.findall(r'"(\w+)":', labels))
    return ()


def alarms_in(source: str) -> Iterator[Alarm]:
    for call, arguments in calls(source, r"\b[Aa]larm"):
        # A call that takes its level from another alarm only passes that one on.
        if len(arguments) < 3 or arguments[0].endswith(".level"):
            continue
        written = ", ".join(arguments)
        if composed := [alarm for fragment, alarms in COMPOSED.items() if fragment in written for alarm in alarms]:
            yield from composed
            continue
        problems = strings(arguments[1])
        remedy = _remedy(arguments[2].removeprefix("remedy:").strip(), source[: call.start()])
        if not problems or not remedy:
            raise RuntimeError(f"cannot read the alarm ({written}); describe it in COMPOSED in {__file__}")
        level = arguments[0][1:] if arguments[0].startswith(".") else "varies"
        for problem in problems:
            yield Alarm(level, re.sub("…+", "…", INTERPOLATION.sub(_placeholder, problem)), remedy)


def _placeholder(interpolation: re.Match[str]) -> str:
    return " or ".join(strings(interpolation[0][2:-1])) or "…"


def _remedy(expression: str, source: str) -> str:
    """The first wording that the expression can have, or an empty string."""
    if expression in PHRASES:
        return PHRASES[expression]
    wordings = strings(constant(source, expression) or expression)
    return INTERPOLATION.sub(lambda part: _remedy(part[0][2:-1], source) or "…", wordings[0]) if wordings else ""
