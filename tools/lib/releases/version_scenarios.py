"""Like `output_scenarios`, for the commands and metrics of versions, files and repositories."""

import random
import re
import shutil
from pathlib import Path

from local_files import write_tree
from monitoring import HTTP_FLAGS
from public_interface import Outputs
from rotten_bits import rot
from streamdiff_tools import Server, run


def collect(outputs: Outputs, work: Path) -> None:
    site = write_tree(work / "site", {"page": b"first" * 1000, "docs/old": b"old", "docs/kept": b"kept"})
    (site / "link").symlink_to("page")
    with Server(work / "data", *HTTP_FLAGS) as server:
        _versions(outputs, server, site, work)
        _channels(outputs, server, site, work)
        _files(outputs, server)
        _backups(outputs, server, work)
    _revert(outputs, site, work)
    _bases(outputs, work)
    _gaps(outputs, work)
    _published_repository(outputs, site, work)


def _versions(outputs: Outputs, server: Server, site: Path, work: Path) -> None:
    outputs.run("push", site, "--atomic", "--tag=stable", "--message=first", server=server)
    # These two have a warning only in the server's first 30 s.
    outputs.run("rollout status", server=server)
    outputs.run("rollout wait", "stable", "--count=1", "--timeout=0s", server=server, code=1)
    outputs.run("deploy", "default", work / "app", "--once", "--or-newest", server=server)
    first = shutil.copytree(site, work / "first", symlinks=True)
    (site / "docs/old").unlink()
    write_tree(site, {"page": b"first" * 1000 + b"second", "new": b"new"})
    outputs.run("push --dry-run", site, server=server)
    outputs.run("push", site, "--atomic", server=server)
    outputs.run("deploy", "default", work / "app", "--once", "--at=@newest", server=server)
    for command, *arguments in (("get", "page"), ("scan",), ("pull", work / "copy")):
        outputs.run(str(command), *arguments, "--at=stable", server=server)
    outputs.run("version log", server=server)
    outputs.run("version diff", "v1", "v2", server=server)
    outputs.run("version tag", "v2", "next", server=server)
    run("push", first, "--message=undo", server=server)
    outputs.run("version untag", "next", server=server)
    outputs.run("version keep", 5, server=server)
    outputs.run("version discard", server=server)
    with Server(work / "target") as target:
        outputs.run("mirror", "--atomic", "--from", server.address, "--to", target.address)
        outputs.run("mirror", "--atomic", "--at=stable", "--from", server.address, "--to", target.address)


def _channels(outputs: Outputs, server: Server, site: Path, work: Path) -> None:
    outputs.run("push", site, "--atomic", server=server)
    run("version", "tag", "v4", "stable", "--move", server=server)
    base = shutil.copytree(site, work / "base", symlinks=True)
    write_tree(site, {"page": b"first" * 1000 + b"patched"})
    outputs.run("push", site, "--atomic", "--base", base, "--tag=canary", server=server)
    outputs.run("version tag", "canary", "stable", "--move", "--message=promote", server=server)
    run("rollback", "default", "--no-wait", server=server)
    outputs.run("version moves", "stable", server=server)
    outputs.run("deploy", "default", work / "web", "--once", "--shared=uploads/", "--name=web-1", server=server)
    outputs.run("rollout wait", "stable", "--count=1", server=server)
    outputs.run("rollout status", "--all", server=server)
    outputs.run("rollout wait", "stable", "--all", "--timeout=0s", server=server, code=1)
    failing = ("default", work / "failing", "--name=web-2", '--exec=test ! -e "$STREAMDIFF_TREE/new"')
    run("deploy", *failing, "--at=v1", server=server)
    outputs.run("deploy", *failing, "--at=v2", server=server, code=1)
    outputs.run("rollout status", "--all", server=server)
    outputs.run("rollout retry", "web-2", "absent", server=server, code=1)
    outputs.run("rollout forget", "web-2", "absent", server=server, code=1)


def _revert(outputs: Outputs, site: Path, work: Path) -> None:
    """It needs a keyspace without the channel stable."""
    with Server(work / "unreleased") as server:
        for source in (work / "first", site):
            run("push", source, "--atomic", server=server)
        outputs.run("version revert", "v1", "--message=undo", server=server)


def _bases(outputs: Outputs, work: Path) -> None:
    """A large file that is overwritten, first with a kept base and then without."""
    with Server(work / "models") as server:
        for seed, flags in enumerate((("--keep-base",), (), ())):
            source = write_tree(work / "checkpoint", {"weights": random.Random(seed).randbytes(1_100_000)})
            outputs.run("push", source, *flags, server=server)


def _files(outputs: Outputs, server: Server) -> None:
    outputs.run("ls", server=server)
    outputs.run("ls --keyspaces", server=server)


def _backups(outputs: Outputs, server: Server, work: Path) -> None:
    repo = work / "backups"
    run("put", "key", "value", "--ttl=1h", "--keyspace=expiring", server=server)
    outputs.run("repo init", repo)
    outputs.run("repo backup", repo, "--all", "--message=first", server=server)
    outputs.run("repo log", repo)
    outputs.run("repo restore", repo, "--data-dir", work / "restored")
    outputs.run("repo restore", repo, "--no-versions", "--data-dir", work / "without-versions")
    outputs.poll("status", server, lambda printed: printed["repository_backups"] and not printed["sessions"])
    _scrape(outputs, server)
    outputs.run("snapshot export", work / "backup.sdx", server=server)
    outputs.run("snapshot verify", work / "backup.sdx")
    outputs.run("snapshot restore", work / "backup.sdx", "--data-dir", work / "from-export")
    outputs.run("snapshot restore", work / "backup.sdx", "--versions", "--data-dir", work / "with-versions")


def _gaps(outputs: Outputs, work: Path) -> None:
    """Backups that lack a tagged version."""
    repo, export = work / "gaps", work / "gaps.sdx"
    rotten = random.Random(1).randbytes(100_000)
    run("repo", "init", repo)
    with Server(work / "rotten") as server:
        for tag, content in (("old", rotten), ("new", b"whole")):
            run("push", write_tree(work / "model", {"weights": content}), "--atomic", "--tag", tag, server=server)
        rot(server, rotten)
        outputs.run("repo backup", repo, "--all", server=server, code=3)
        outputs.run("snapshot export", export, server=server, code=3)
    for kind, backup in (("repo", repo), ("snapshot", export)):
        outputs.run(f"{kind} verify", backup, code=3)
        outputs.run(f"{kind} restore", backup, "--versions", "--data-dir", work / f"gaps-{kind}", code=2)


def _scrape(outputs: Outputs, server: Server) -> None:
    """Leaves out other metrics, whose labels depend on timing here, and the repository's temporary path."""
    scraped = Outputs()
    scraped.scrape(server, "version_head", "repository_backup_age_seconds")
    for line in scraped.metrics:
        if line.startswith(("streamdiff_version", "streamdiff_repository", "streamdiff_rollout")):
            outputs.metrics.add(re.sub(r"\{repository=.*\}", "{repository}", line))


def _published_repository(outputs: Outputs, site: Path, work: Path) -> None:
    repo, key = work / "published", work / "sign.key"
    signed, trusted = ("--sign-key", key), ("--trust", work / "sign.key.pub")
    outputs.run("repo keygen", key)
    outputs.run("repo keygen --encryption", work / "data.key")
    outputs.run("repo init", repo, *signed)
    for edition in (b"third", b"fourth"):
        write_tree(site, {"page": b"first" * 1000 + edition})
        outputs.run("push --repo", repo, site, *signed)
        outputs.run("pull --repo", repo, work / "deployed", *trusted)
    outputs.run("repo tag", repo, "v1", "live", *signed)
    outputs.run("repo tag", repo, "v2", "live", "--move", *signed)
    outputs.run("repo log", repo, *trusted)
    outputs.run("repo untag", repo, "live", *signed)
    outputs.run("repo verify", repo, *trusted)
    outputs.run("repo prune", repo, "--keep-last=1", *signed)
    outputs.run("repo tag", repo, "v2", "stable", *signed)
    (repo / "head").unlink()
    outputs.run("repo rebuild", repo, *signed)
