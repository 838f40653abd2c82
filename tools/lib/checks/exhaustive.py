"""A pytest plugin that leaves further rows of a parameter matrix to `tools/test --all`.

`@pytest.mark.main_rows("etcd-kill", "redis-cut")` names the rows that every run has, by their ids. The plugin gives the
other rows the marker `exhaustive`.
"""

from collections import defaultdict

import pytest


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    # A mistyped or outdated id would move a whole test without a word.
    unknown: dict[str, set[str]] = {}
    found: dict[str, set[str]] = defaultdict(set)
    for item in items:
        if not (marker := item.get_closest_marker("main_rows")):
            continue
        test, _, row = item.nodeid.partition("[")
        row = row.removesuffix("]")
        found[test].add(row)
        unknown[test] = set(marker.args or ["(none)"]) - found[test]
        if row not in marker.args:
            item.add_marker(pytest.mark.exhaustive)
    for test, rows in unknown.items():
        selects_rows = any(f"{test.rpartition('/')[2]}[" in argument for argument in config.args)
        if rows and not selects_rows:
            raise pytest.UsageError(f"{test}: main_rows names {sorted(rows)}, but the rows are {sorted(found[test])}")
