"""`publish` ships no secret, and nothing that the channel's version kept back, with a server and with `--repo`."""

import base64
import json
import subprocess

import pytest

import reviewed_project
from file_trees import read_tree
from local_files import wait_until_cacheable, write_tree
from reviewed_project import PAGES, noise
from streamdiff_tools import status

KEY = b"-----BEGIN PRIVATE KEY-----\n%s\n-----END PRIVATE KEY-----\n" % base64.b64encode(bytes(range(100, 148)))
SECRETS = {
    ".aws/credentials": b"[default]\n",
    ".env.production": b"KEY=1",
    ".npmrc": b"//registry.example.com/:_authToken=1\n",
    "docs/notes #1 [old].txt": KEY + b"1",
    "shop/config/credentials/production.key": b"0f",
    "shop/prod.env": b"\xef\xbb\xbfKEY=1\r\n",
    "shop/settings.json": json.dumps({"notes": "text " * 2000, "key": KEY.decode()}).encode(),
    "tls/server.pem": b"Bag Attributes\n" + KEY,
}
HARMLESS = {
    ".env.example": b"KEY=",
    "app/.npmrc": b"//registry.example.com/:_authToken=${NPM_TOKEN}\n",
    "tls/ca.pem": b"-----BEGIN CERTIFICATE-----\n",
    "talk.key": b"slides",
    "parser.py": b'HEAD = "-----BEGIN PRIVATE KEY-----"\nFOOT = "-----END PRIVATE KEY-----"\n',
    ".env.encrypted": b"eyJpdiI6==",
}

shared, served, project = reviewed_project.shared, reviewed_project.served, reviewed_project.project


def paste(project, mark=""):
    """Adds the lines of a refusal to the ignore file, each behind `mark`, publishes, and returns them."""
    lines = [mark + line for line in project.publish(code=5).stderr.splitlines() if line.startswith("/")]
    with open(project.source / ".streamdiffignore", "a") as file:
        print(*lines, sep="\n", file=file)
    project.publish()
    return lines


# Secrets


def test_one_refusal_has_a_line_for_each_secret(project):
    project.release(PAGES | HARMLESS)
    write_tree(project.source, SECRETS)
    for flags in (["--dry-run"], ["--delete-anyway", "--allow=kept-back"]):
        assert project.findings(*flags) == {"new_secret": sorted(SECRETS)[:3]}
    assert project.live() == PAGES | HARMLESS
    assert len(paste(project, "!")) == len(SECRETS)
    assert project.live().items() >= SECRETS.items()
    write_tree(project.source, {"app/.env.production": b"KEY=2"})
    assert project.findings() == {"new_secret": ["app/.env.production"]}


def test_the_pasted_lines_leave_out_secrets_and_what_was_kept_back(served):
    served.release(PAGES | PRIVATE, "--exclude=*.db", "--exclude=keys/")
    write_tree(served.source, SECRETS)
    assert len(paste(served)) == len(SECRETS) + 2
    assert {path for path, data in served.live().items() if data is not None} == {*PAGES, ".streamdiffignore"}


def test_real_keys_are_refused_and_a_trust_store_is_not(served):
    def openssl(words):
        subprocess.run(["openssl", *words.split()], cwd=served.source, check=True, capture_output=True)

    served.build(PAGES)
    openssl("req -x509 -newkey rsa:2048 -nodes -subj /CN=a -keyout rsa -out certificate")
    openssl("genpkey -algorithm ed25519 -out ed25519")
    openssl("rsa -in rsa -traditional -aes128 -passout pass:secret -out locked")
    openssl("pkcs12 -export -in certificate -inkey rsa -passout pass:secret -out bundle")
    openssl("pkcs12 -export -in certificate -nokeys -certpbe NONE -passout pass:secret -out truststore.p12")
    assert paste(served) == ["/bundle", "/ed25519", "/locked", "/rsa"]


def test_a_secret_that_the_channel_ships_may_change_and_move(project):
    project.release(PAGES | HARMLESS | SECRETS, "--allow=secrets")
    (project.source / "docs").rename(project.source / "manual")
    write_tree(project.source, {".env.production": b"KEY=2", ".npmrc": b"_auth = 2\n"})
    assert project.findings() == {}
    write_tree(project.source, {"app/.npmrc": SECRETS[".npmrc"], "tls/ca.pem": KEY})
    assert project.findings() == {"new_secret": ["app/.npmrc", "tls/ca.pem"]}


def test_neither_the_scan_cache_nor_a_broad_exception_hides_a_secret(served):
    served.build({"www/notes": KEY, "www/page": b"1", ".streamdiffignore": b"/*\n!/www\n!/www/**\n"})
    wait_until_cacheable()
    served.run("push", served.source, "--keyspace", f"{served.name}-backup", "--allow=ignored")
    for _ in range(2):
        assert served.findings() == {"new_secret": ["www/notes"]}
    assert served.accept(source=served.source / "www/notes") == "secrets"


def test_a_shipped_secret_costs_an_update_one_question_and_no_comparison(served, shared):
    def calls(files, *flags):
        served.release(PAGES | files, "--allow=secrets", *flags)
        write_tree(served.source, {"page-0.html": b"edited"})
        before = status(shared)["counters"]["requests"]
        served.publish("--no-wait", *flags)
        return status(shared)["counters"]["requests"] - before

    plain = calls({"a": b"1"}, "--no-keep-base")
    assert calls({"a": b"2", ".env": b"KEY=1"}, "--no-keep-base") == plain + 1


# What a version leaves out


def test_the_ignore_file_needs_no_flag(project):
    rules = b"\xef\xbb\xbf# secrets\r\n.env\r\n*.log\r\n!keep.log\r\n!drop.log\r\n"
    kept = PAGES | {".streamdiffignore": rules, "keep.log": b"1"}
    done = project.release(kept | {".env": b"KEY=1", "a/b.log": b"2", "drop.log": b"3"}, "--exclude", "drop.log")
    assert f"using 4 patterns from {project.source}/.streamdiffignore" in done.stderr
    assert {path: data for path, data in project.live().items() if data is not None} == kept


RULES = b"*.db\nkeys/\n"
PRIVATE = {"shop.db": b"rows", "keys/api": b"1", "keys/mail": b"2"}
KEPT_BACK = {"kept_back": ["keys/api", "keys/mail", "shop.db"]}


@pytest.mark.main_rows(
    "server-lost", "server-emptied", "server-linked", "server-hidden", "server-flag", "repository-flag"
)
@pytest.mark.parametrize("rules", ["lost", "emptied", "linked", "hidden", "flag"])
def test_what_a_version_kept_back_stays_back(project, rules):
    path = project.build(PAGES | PRIVATE) / ".streamdiffignore"
    if rules == "linked":
        path.symlink_to(write_tree(project.work, {"rules": RULES}) / "rules")
    elif rules != "flag":
        path.write_bytes(RULES + b".*\n" * (rules == "hidden"))
    project.publish(*(["--exclude=*.db", "--exclude=keys/"] if rules == "flag" else []))
    project.build(PAGES | PRIVATE | ({path.name: b""} if rules == "emptied" else {}))
    assert project.findings("--delete-anyway", "--allow=secrets") == project.findings(channel="new") == KEPT_BACK
    assert project.findings("--exclude=*.db", "--exclude=/keys", "--dry-run") == {}
    assert paste(project, "!") == ["!/keys/", "!/shop.db"]
    assert project.live().items() >= PRIVATE.items()


@pytest.mark.parametrize("place", ["ignore file", "list", "flag"])
def test_a_narrower_pattern_is_a_decision(project, place):
    def publish(*patterns):
        path = project.source / ".streamdiffignore" if place == "ignore file" else project.work / "list"
        path.write_text("\n".join(patterns))
        flags = {"list": ["--exclude-from", path], "flag": [f"--exclude={pattern}" for pattern in patterns]}
        project.publish(*flags.get(place, []))

    project.build(PAGES | PRIVATE)
    publish("*.db", "keys/")
    publish("*.db", "/keys/mail")
    assert project.live().keys() & PRIVATE.keys() == {"keys/api"}
    (project.source / ".streamdiffignore").unlink(missing_ok=True)
    assert project.findings() == {"kept_back": ["keys/mail", "shop.db"]}


def test_a_version_without_a_record_is_judged_by_its_ignore_file(served):
    served.build(PAGES | {".streamdiffignore": RULES, "shipped.db": b"1"})
    served.run("push", served.source, "--keyspace", served.name, "--atomic", "--tag=stable", "--allow=ignored")
    write_tree(served.source, PRIVATE | {".streamdiffignore": b""})
    assert served.findings() == KEPT_BACK
    assert served.accept() == "kept-back"


def test_no_pattern_keeps_the_lift_of_a_hold_from_the_machines(served):
    served.release(PAGES | {".streamdiffignore": b".*\n"})
    served.release(PAGES | {".streamdiffignore": b".*\n", ".streamdiffholds": b"# none yet\n"})
    assert served.live().keys() - PAGES.keys() == {".streamdiffholds"}


def test_rules_in_the_wrong_place_keep_their_files_back(served, monkeypatch):
    monkeypatch.chdir(served.work)
    write_tree(served.work, {".streamdiffignore": b"source/draft.txt\n"})
    served.release(PAGES | {"docs/.streamdiffignore": b"*.csv\n", "table.csv": b"1"})
    for path in ("docs/customers.csv", "draft.txt"):
        write_tree(served.source, {path: b"private"})
        assert served.findings() == {"nested_ignore_file": [path]}
        assert served.accept() == "ignored"


def test_the_patterns_of_a_template_mean_what_they_say(served):
    files = PAGES | {"app.py": b"1", "storage/index": b"2", ".streamdiffignore": b"*.py,cover\nsource/storage/\n"}
    served.release(files | {"app.py,cover": b"3"})
    assert {path: data for path, data in served.live().items() if data is not None} == files


def test_an_ignore_file_that_cannot_be_used_stops_the_release(served):
    path = served.build({".env": b"KEY=1"}) / ".streamdiffignore"
    for text, problem in (("a\n.env # secret\n", "line 2"), ("./.env\n", "matches nothing")):
        path.write_text(text)
        message = served.publish(code=64).stderr
        assert ".streamdiffignore" in message and problem in message
    path.unlink()
    path.symlink_to("missing")
    assert "regular file" in served.publish(code=64).stderr


def test_the_own_cache_and_state_stay_out_of_the_version(project, tmp_path, monkeypatch):
    files = PAGES | {".local/notes": b"the user's"}
    project.build(files)
    monkeypatch.delenv("STREAMDIFF_CACHE_DIR")
    monkeypatch.setenv("XDG_CACHE_HOME", str(project.source / ".cache [ci]"))
    monkeypatch.setenv("XDG_STATE_HOME", str(project.source / ".local/state"))
    project.publish()
    other = write_tree(tmp_path / "other", {"secret": noise(1)})
    project.run("publish", other, f"{project.name}-other", "--keep-base")
    assert noise(1) in read_tree(project.source).values()
    assert "nothing changed" in project.publish().stdout
    assert project.live() == files
