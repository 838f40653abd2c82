"""Like `output_scenarios`, for setups, tokens and the verbs."""

import contextlib
import json
import random
from collections.abc import Iterator
from pathlib import Path

from background_command import BackgroundCommand
from initialized_server import command
from invited_member import InvitedMember
from local_files import write_tree
from public_interface import Outputs
from streamdiff_tools import Server, free_port, run, run_json

LFS_POINTER = b"version https://git-lfs.github.com/spec/v1\noid sha256:%s\nsize 200000\n" % (b"4d" * 32)


def collect(outputs: Outputs, work: Path) -> None:
    work.mkdir()
    _tokens(outputs, work)
    verbs = Outputs()
    with Server(work / "data") as server, _failing_check(verbs, server, work):
        _verbs(verbs, server, work)
        _review(verbs, server, work)
        _restore(verbs, server, work)
    _repository(verbs, work)
    _rekey(outputs, work)
    # The server warns only in its first 30 s, which a slow machine may exceed. An upload's limit depends on timing too.
    unsteady = (".warnings[]", ".controller.limit: ")
    outputs.json.update(line for line in verbs.json if not any(text in line for text in unsteady))


def _tokens(outputs: Outputs, work: Path) -> None:
    setup = f"--setup={work}/setup"
    server = Server(work / "setup/data", setup)
    server.port = free_port()
    initialized = outputs.run("init", f"127.0.0.1:{server.port}", setup)
    outputs.run("init --renew", setup)
    with server:
        invited = outputs.run("invite", "site", setup)
        token = invited["token"]
        login = command("login", "--json", STREAMDIFF_TOKEN=token, XDG_CONFIG_HOME=work / "config")
        outputs.add("login", json.loads(login.stdout))
        outputs.run("invite --check", "site", setup)
        (work / "operator.token").write_text(initialized["token"])
        outputs.run("member announce", "deploy.example.com:7400", "--token-file", work / "operator.token")
        member = InvitedMember(work / "member")
        with member.invitation(work / "setup") as invite:
            outputs.add("invite --member", invite.lines()[0])
            outputs.run("init --join", "--token-file", invite.stdout, "--setup", member.setup)
    outputs.run("invite --revoke", invited["name"], setup, code=4)
    outputs.run("invite --list", setup)
    outputs.run("init --restore", setup)


def _verbs(outputs: Outputs, server: Server, work: Path) -> None:
    site = write_tree(work / "site", {"page": b"first"})
    outputs.run("publish", site, "site", server=server)
    outputs.run("deploy", "site", work / "once", "--once", "--name=once", server=server)
    run("version", "tag", "v1", "canary", "--keyspace=site", server=server)
    flags = ("--json", "--name=canary", '--check=test ! -e "$STREAMDIFF_TREE/broken"')
    with BackgroundCommand(work, "deploy", "site:canary", work / "canary", *flags, server=server) as canary:
        run("rollout", "wait", "v1", "--channel=canary", "--count=1", "--keyspace=site", server=server)
        canary.wait_until(canary.lines, "the first round")
        outputs.add("deploy", canary.lines()[0])
        write_tree(site, {"page": b"second"})
        outputs.run("publish --dry-run", site, "site", server=server)
        outputs.run("publish", site, "site", "--via=canary", server=server)
        outputs.run("promote", "site:canary", "wide", server=server)
        outputs.run("status", "site", server=server)
        write_tree(site, {"broken": b""})
        outputs.run("publish", site, "site", "--via=canary", server=server, code=1)
        outputs.run("health", "site", server=server, code=1)
        outputs.run("rollout retry", "--keyspace=site", server=server)
        outputs.run("rollback", "site:canary", server=server)
        write_tree(site, {"page": b"third"})
        outputs.run("publish", site, "site:canary", "--batch=1", server=server, code=1)
        outputs.run("rollout status", "--keyspace=site", server=server)
        outputs.run("version log", "--keyspace=site", server=server)
        (site / "broken").unlink()
        outputs.run("publish", site, "site:canary", "--batch=1", server=server)


def _review(outputs: Outputs, server: Server, work: Path) -> None:
    """An upload that zstd shrinks, and then a build that the review refuses."""
    build = write_tree(work / "build", {"model": random.Random(1).randbytes(100_000).hex().encode(), "page": b"page"})
    outputs.run("publish", build, "model", "--codec=zstd", "--level-min=3", "--delta=never", server=server)
    write_tree(build, {"model": LFS_POINTER})
    for verb in ("publish --dry-run", "publish"):
        outputs.run(verb, build, "model", server=server, code=5)


def _restore(outputs: Outputs, server: Server, work: Path) -> None:
    run("publish", write_tree(work / "notes", {"page": b"first"}), "notes", server=server)
    run("snapshot", "create", server=server)
    run("publish", write_tree(work / "notes", {"page": b"second"}), "notes", server=server)
    for verb in ("restore --dry-run", "restore"):
        outputs.run(verb, "@latest", "notes", server=server)


@contextlib.contextmanager
def _failing_check(outputs: Outputs, server: Server, work: Path) -> Iterator[None]:
    """A machine reports its health check once that has failed for 5 s. Other scenarios can run meanwhile."""

    def is_reported() -> bool:
        machines = run_json("rollout", "status", "--keyspace=sick", server=server)["machines"]
        return any(each["failing_check"] for each in machines)

    run("publish", write_tree(work / "sick-site", {"page": b"page"}), "sick", server=server)
    flags = ("--name=sick", "--health=echo unwell >&2; false", "--exec-timeout=1h")
    with BackgroundCommand(work, "deploy", "sick", work / "sick", *flags, server=server) as machine:
        yield
        machine.wait_until(is_reported, "the failing check", pause=0.2)
        outputs.run("status", "sick", server=server)
        outputs.run("rollout status", "--keyspace=sick", server=server)


def _repository(outputs: Outputs, work: Path) -> None:
    run("repo", "keygen", work / "sign.key")
    repo = ("--repo", work / "bucket", "--sign-key", work / "sign.key")
    for page, channel in ((b"first", "stable"), (b"second", "canary")):
        outputs.run("publish", write_tree(work / "pages", {"page": page}), f"site:{channel}", *repo)
    outputs.run("promote", "site", *repo)
    outputs.run("deploy", "site", work / "reader", "--once", *repo[:2], "--trust", work / "sign.key.pub")
    outputs.run("rollback", "site", *repo)
    outputs.run("status", "site", *repo)


def _rekey(outputs: Outputs, work: Path) -> None:
    """Continues `_repository`. It warns, because the channel `canary` loses its only version."""
    run("repo", "keygen", work / "spare.key")
    keys = ("--trust", work / "sign.key.pub", "--sign-key", work / "spare.key")
    for verb in ("repo rekey --dry-run", "repo rekey"):
        outputs.run(verb, work / "bucket/site", *keys, "--forget=v2")
