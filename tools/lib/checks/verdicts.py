"""Decides whether a failed test may be repeated.

A busy machine can make a test miss an event or a message. It cannot excuse lost or wrong data, or a crash. In doubt, a
failure counts as a verdict about data.
"""

import ast
import re
import subprocess
import sysconfig
import traceback
from collections.abc import Iterator
from pathlib import Path

# The exit status of a test program whose failure may be repeated.
REPEATABLE_STATUS = 75

# A failed statement that contains one of these words has looked at stored data or at files.
DATA_WORDS = frozenset(
    "root roots digest tree file files content value values entries get scan scanned pulled dump exists verify sound "
    "read lost missing acknowledged linearizable".split()
)
READS = frozenset({"get", "scan", "ls", "pull", "check", "verify"})
LIBRARIES = tuple(sysconfig.get_path(name) for name in ("stdlib", "purelib", "platlib"))
# Reading a command's messages is not reading data.
MESSAGES = re.compile(r"\b(stderr|stdout|log)\.read_text\b")


class Failure(Exception):
    """A law did not hold; the message says which."""


class TimedOut(Failure):
    """An event did not happen in time."""


class DataVerdict(Failure):
    """Data is lost or wrong, or a process has crashed."""


class Unsettled(Failure):
    """A failure that says nothing about data, whichever statement it ends."""


def failed_command(name: str, status: int, message: str) -> Failure:
    """The error for a client command that exited with an unexpected status.

    4 means that no server answered. 0 means that a refusal did not happen, 2 that entries were left out, 3 that content
    differs, and a negative one a signal. A read that fails (1) or is refused (5) may have found data missing.
    """
    is_unsettled = status == 4 or (status in (1, 5) and name not in READS)
    return Unsettled(message) if is_unsettled else DataVerdict(message)


def is_repeatable(error: BaseException) -> bool:
    earlier = error.__cause__ or error.__context__
    if isinstance(earlier, Failure | AssertionError) and not is_repeatable(earlier):
        return False
    if isinstance(error, Unsettled | subprocess.TimeoutExpired | ConnectionError):
        return True
    if isinstance(error, DataVerdict) or not isinstance(error, Failure | AssertionError | TimeoutError):
        return False
    try:
        return not any(_looks_at_data(statement) for statement in _failed_statements(error))
    except (OSError, SyntaxError, IndexError):  # the source has changed since it was loaded
        return False


def _failed_statements(error: BaseException) -> Iterator[ast.AST]:
    """The statement that each frame of our own code was running; of a compound statement, only its header."""
    for frame in traceback.extract_tb(error.__traceback__):
        if frame.filename.startswith((*LIBRARIES, "<")):
            continue
        statements = [
            node
            for node in ast.walk(ast.parse(Path(frame.filename).read_text()))
            if isinstance(node, ast.stmt) and node.lineno <= (frame.lineno or 0) <= (node.end_lineno or 0)
        ]
        innermost = statements[-1]
        if isinstance(innermost, ast.Assert):
            yield innermost.test
        else:
            yield from (child for child in ast.iter_child_nodes(innermost) if not isinstance(child, ast.stmt))


def _looks_at_data(code: ast.AST) -> bool:
    words = re.findall("[a-z]+", MESSAGES.sub("", ast.unparse(code)).lower())
    comparisons = [node for node in ast.walk(code) if isinstance(node, ast.Compare)]
    return not DATA_WORDS.isdisjoint(words) or any(map(_may_compare_data, comparisons))


def _may_compare_data(comparison: ast.Compare) -> bool:
    """True except for bounds, a counter's or a status's equality with a number, and a search for literal text."""
    for left, operator, right in zip(
        [comparison.left, *comparison.comparators], comparison.ops, comparison.comparators, strict=False
    ):
        if isinstance(operator, ast.Eq | ast.NotEq):
            is_number = isinstance(right, ast.Constant) and isinstance(right.value, int)
            if not is_number or ast.unparse(left).startswith(("len(", "sum(")):
                return True
        elif isinstance(operator, ast.In | ast.NotIn) and not isinstance(left, ast.Constant | ast.JoinedStr):
            return True
    return False
