"""`ls`, conditional puts and reports of repository backups in a group whose members run different releases."""

from pathlib import Path

from retries import eventually
from stock_files import generate, report_backup
from streamdiff_tools import require, run, status, wait_until
from versions import V0_3, mixed_group, release_of


def check_missing_ls(work: Path, old: Path, new: Path) -> None:
    """A leader without `ls` refuses it clearly, and still lists its keyspaces."""
    with mixed_group(work, [old, new, new]) as group:
        former = group.replicas[0]
        eventually("transfer-leader", former.number, server=group)
        (work / "tree").mkdir()
        (work / "tree/file").write_text("content")
        run("push", work / "tree", "--keyspace=site", server=group, binary=new)
        refusal = run("ls", "--keyspace=site", server=former, binary=new, codes=(5,)).stderr
        require("a release without ls" in refusal, refusal)
        require("site" in run("ls", "--keyspaces", server=former, binary=new).stdout, "no keyspace is listed")


def check_conditions_and_reports(work: Path, old: Path, new: Path) -> None:
    """An old leader honours conditions, and the new members share reports beside it."""
    with mixed_group(work, [old, new, new]) as group:
        former, second, third = group.replicas
        eventually("transfer-leader", former.number, server=group)
        run("put", "k", "first", "--if-absent", server=former, binary=new)
        for member in group.replicas:
            for condition in ("--if-absent", "--if-value=other"):
                run("put", "k", "second", condition, server=member, binary=new, codes=(5,))
        require(run("get", "k", server=group, binary=new).stdout == "first", "a failed condition wrote")

        generate(work)
        report_backup(second.address, "repository", index=1)
        wait_until(lambda: status(third)["repository_backups"], 60, "the report to spread", pause=0.1)
        if release_of(old) >= V0_3:
            wait_until(lambda: status(former)["repository_backups"], 60, "the report to reach the leader", pause=0.1)
        run("status", "--forget-repository=repository", server=former, binary=new)
        wait_until(lambda: not status(third)["repository_backups"], 60, "the report to be forgotten", pause=0.1)
        group.agreed()
