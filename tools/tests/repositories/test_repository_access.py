"""How people reach a repository: credential processes, web identity, private web servers, caches and rotating disks."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import time
from datetime import UTC, datetime

import pytest

from background_command import BackgroundCommand
from faulty_proxy import FaultyProxy, Reply, s3_error, web_page
from file_trees import is_partial, read_tree
from local_files import write_tree
from object_stores import MinIO
from published_repository import PublishedRepository, release
from streamdiff_tools import BINARY, free_port, run, run_json, wait_until

SECRET = "hunter2-hunter2-hunter2+/="
ROLE = "arn:aws:iam::123456789012:role/backup"
LIFETIME = 2

# Prints the next of the prepared credentials. It names the first ones, and later the last ones.
HELPER = f"""
import json, pathlib, sys, time
folder = pathlib.Path(sys.argv[1])
is_first = not (folder / "asked").exists()
(folder / "asked").touch()
keys = json.loads((folder / "keys").read_text())[0 if is_first else 1]
end = time.strftime("%Y-%m-%dT%H:%M:%S.000+00:00", time.gmtime(time.time() + ({LIFETIME} if is_first else 3600)))
print(json.dumps({{"Version": 1, "Expiration": end, **keys}}, indent=2))
"""


@pytest.fixture(autouse=True)
def own_state(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))


@pytest.fixture
def repo(s3, s3_proxy, tmp_path, monkeypatch):
    """An empty repository behind the proxy. Later commands have no keys in their variables."""
    repo = PublishedRepository(tmp_path, s3.url)
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.delenv(name)
    return repo


@pytest.fixture
def sessions(s3):
    """Two sets of temporary credentials that the server accepts."""
    fields = ("AccessKeyId", "SecretAccessKey", "SessionToken")
    if isinstance(s3.server, MinIO):
        return [dict(zip(fields, s3.server.temporary_credentials("s3:*").values(), strict=True)) for _ in range(2)]
    return [{field: f"{field}{number}" for field in fields} for number in range(2)]


@pytest.fixture
def set_process(tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    return lambda command: (tmp_path / "config").write_text(f"[default]\ncredential_process = {command}\n")


@pytest.fixture
def sts(tmp_path, monkeypatch):
    """Forwards nothing, so its rule must answer every request."""
    (tmp_path / "token").write_text(SECRET + "\n")
    with FaultyProxy(free_port()) as server:
        monkeypatch.setenv("AWS_ENDPOINT_URL_STS", server.url)
        monkeypatch.setenv("AWS_WEB_IDENTITY_TOKEN_FILE", str(tmp_path / "token"))
        monkeypatch.setenv("AWS_ROLE_ARN", ROLE)
        yield server


def assumed_role(keys, lifetime):
    end = datetime.fromtimestamp(time.time() + lifetime, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    text = "".join(f"<{name}>{value}</{name}>" for name, value in (keys | {"Expiration": end}).items())
    for name in ("Credentials", "AssumeRoleWithWebIdentityResult", "AssumeRoleWithWebIdentityResponse"):
        text = f"<{name}>\n{text}\n</{name}>"
    return Reply(200, text.encode())


def sts_error(code, message="injected"):
    return Reply(400, b"<ErrorResponse>%s</ErrorResponse>" % s3_error(400, code, message).body)


def key_of(request):
    return re.search("Credential=(.*?)/", request.headers["Authorization"])[1]


def check_copy(repo, number, *flags):
    dest = repo.work / f"copy-{len(list(repo.work.iterdir()))}"
    repo.pull(dest, *flags)
    assert read_tree(dest) == release(number)


def has_release(dest, number):
    return (dest / f"only-{number}").exists() and not (dest / f"only-{number - 1}").exists()


@pytest.mark.quick
def test_a_credential_process_is_asked_again_during_an_upload(repo, s3_proxy, sessions, set_process, tmp_path):
    folder = write_tree(tmp_path / "a folder", {"helper": HELPER.encode(), "keys": json.dumps(sessions).encode()})
    set_process(f'"{sys.executable}" -S "{folder}/helper" "{folder}"')

    def outlast_the_credentials(request):
        if request.method == "PUT":
            wait_until(lambda: time.time() > (folder / "asked").stat().st_mtime + LIFETIME, 60, "the expiration")

    s3_proxy.arm(outlast_the_credentials)
    repo.push(release(1))
    used = [key_of(each) for each in s3_proxy.requests]
    assert [used[0], used[-1]] == [each["AccessKeyId"] for each in sessions]
    check_copy(repo, 1)


def test_a_failed_credential_process_shows_no_secret(repo, s3_proxy, set_process):
    keys = {"Version": 1, "AccessKeyId": "key", "SecretAccessKey": SECRET}
    cases = {
        f"echo {SECRET}; echo {SECRET} >&2; exit 3": "exit code 3",
        f"/absent/helper {SECRET}": "did not find it",
        f"echo {SECRET}": "not one JSON object",
        f"yes {SECRET}": "more than 65536 bytes",
        f"echo {shlex.quote(json.dumps(keys | {'Version': 2}))}": "Version",
        f"echo {shlex.quote(json.dumps(keys | {'Expiration': SECRET}))}": "Expiration",
    }
    s3_proxy.arm()
    for command, cause in cases.items():
        set_process(command)
        errors = run("repo", "log", repo.url, codes=(5,)).stderr
        assert "credential_process" in errors and cause in errors and "hunter2" not in errors
    assert s3_proxy.requests == []


def test_a_credential_process_can_prompt_at_a_terminal(repo, set_process):
    set_process('read code </dev/tty && exit "$code"')
    keyboard, terminal = os.openpty()
    with open(keyboard, "wb", buffering=0) as keys, open(terminal, "rb") as standard_input:
        keys.write(b"37\n")
        command = ["setsid", "--ctty", "--wait", BINARY, "repo", "log", repo.url]
        done = subprocess.run(command, stdin=standard_input, capture_output=True, text=True, timeout=60)
    assert done.returncode == 5 and "exit code 37" in done.stderr


def test_a_follower_renews_its_web_identity_with_the_current_token(repo, s3_proxy, sts, sessions, tmp_path):
    sts.arm(lambda _: assumed_role(sessions[0], LIFETIME))
    repo.push(release(1))
    form = {"Action": "AssumeRoleWithWebIdentity", "RoleArn": ROLE, "WebIdentityToken": SECRET}
    assert form.items() <= sts.requests[0].form.items() and "Authorization" not in sts.requests[0].headers
    dest = tmp_path / "dest"
    with BackgroundCommand(tmp_path, "pull", dest, *repo.reading, "--follow", "--interval=100ms") as follower:
        follower.wait_until(lambda: has_release(dest, 1), "the first release")
        (tmp_path / "next").write_text("rotated")
        (tmp_path / "next").replace(tmp_path / "token")
        # The first request is throttled.
        sts.arm(lambda each: assumed_role(sessions[1], 3600) if each.number > 1 else sts_error("Throttling"))
        follower.wait_until(lambda: key_of(s3_proxy.requests[-1]) == sessions[1]["AccessKeyId"], "new credentials")
        repo.push(release(2))
        follower.wait_until(lambda: has_release(dest, 2), "the second release")
        follower.wait_until(lambda: read_tree(dest, is_partial) == release(2), "its files")
        assert sts.requests[-1].form["WebIdentityToken"] == "rotated" and follower.stderr.read_text() == ""


def test_credentials_that_the_server_calls_expired_are_replaced(repo, s3_proxy, sts, sessions):
    sts.arm(lambda request: assumed_role(sessions[request.number > 1], 3600))
    expired = s3_error(400, "ExpiredToken")
    s3_proxy.arm(lambda each: expired if each.method == "PUT" and key_of(each) == sessions[0]["AccessKeyId"] else None)
    repo.push(release(1))
    assert s3_proxy.faults and len(sts.requests) == 2
    check_copy(repo, 1)


def test_a_refused_web_identity_shows_no_token(repo, s3_proxy, sts, monkeypatch):
    s3_proxy.arm()
    for reply, code, cause in [
        (sts_error("ExpiredTokenException"), 5, "ExpiredTokenException"),
        (sts_error("InvalidIdentityToken", f"cannot parse {SECRET[3:]}"), 5, "trust policy"),
        (web_page(), 1, "AWS_ENDPOINT_URL_STS"),
        (Reply(307, headers={"Location": s3_proxy.url}), 1, "AWS_ENDPOINT_URL_STS"),
    ]:
        sts.arm(lambda _, reply=reply: reply)
        errors = run("repo", "log", repo.url, codes=(code,)).stderr
        assert cause in errors and "hunter2" not in errors
    monkeypatch.setenv("AWS_WEB_IDENTITY_TOKEN_FILE", SECRET)
    errors = run("repo", "log", repo.url, codes=(5,)).stderr
    assert "cannot be read" in errors and "hunter2" not in errors
    assert s3_proxy.requests == []


@pytest.fixture
def agent(tmp_path, monkeypatch, sessions):
    """The credential endpoint of a container."""
    (tmp_path / "token").write_text(SECRET + "\n")
    keys = dict(zip(("AccessKeyId", "SecretAccessKey", "Token"), sessions[0].values(), strict=True))
    with FaultyProxy(free_port()) as server:
        server.arm(lambda _: Reply(200, json.dumps(keys | {"Expiration": "2099-01-01T00:00:00Z"}).encode()))
        monkeypatch.setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", f"{server.url}/v1/credentials")
        monkeypatch.setenv("AWS_CONTAINER_AUTHORIZATION_TOKEN", "overridden")
        monkeypatch.setenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", str(tmp_path / "token"))
        yield server


def test_a_container_gets_its_credentials_without_the_proxy(repo, s3_proxy, agent, sessions, monkeypatch):
    monkeypatch.setenv("http_proxy", s3_proxy.url)
    monkeypatch.setenv("no_proxy", "none.test")
    s3_proxy.arm()
    repo.push(release(1))
    assert [(each.path, each.headers["Authorization"]) for each in agent.requests] == [("/v1/credentials", SECRET)]
    assert {key_of(each) for each in s3_proxy.requests} == {sessions[0]["AccessKeyId"]}
    check_copy(repo, 1)


def test_a_reader_goes_on_anonymously_if_the_containers_credentials_fail(repo, s3, s3_proxy, agent, tmp_path):
    repo.push(release(1))
    grant = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{s3.name}/*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [grant]}).encode()
    s3.server.request("PUT", f"/{s3.name}", policy, {"policy": ""})
    denied = s3_error(403, "AccessDenied")
    s3_proxy.arm(lambda each: denied if "Authorization" in each.headers else None)
    check_copy(repo, 1)
    assert len(s3_proxy.faults) == 1

    agent.arm(lambda _: Reply(403, SECRET.encode()))
    said = run("pull", tmp_path / "anonymous", *repo.reading).stderr
    assert read_tree(tmp_path / "anonymous") == release(1) and len(agent.requests) == 3
    assert "reading anonymously" in said and "hunter2" not in said
    source = write_tree(tmp_path / "source", {"new": b"1"})
    refused = run("push", source, "--repo", repo.url, *repo.writing, codes=(5,))
    assert "AWS_CONTAINER_" in refused.stderr.splitlines()[-1]
    assert {each.method for each in s3_proxy.requests} == {"GET"}


@pytest.fixture
def site(tmp_path, nginx):
    """A repository with release 1, which readers reach through `site.proxy`."""
    site = PublishedRepository(tmp_path, str(nginx.root / "repo"))
    site.push(release(1))
    with FaultyProxy(nginx.port) as site.proxy:
        site.reading[1] = f"{site.proxy.url}/repo"
        yield site


def test_private_headers_stay_with_their_origin(site, nginx, tmp_path):
    file = tmp_path / "headers"
    file.write_text("# rotated daily\r\nAuthorization: Bearer old\r\nX-Key: old\r\n")
    with FaultyProxy(nginx.port) as cdn:

        def guard(request):
            if request.headers["X-Key"] != SECRET or request.headers["Authorization"] != f"Bearer {SECRET}":
                file.write_text(f"Authorization: Bearer {SECRET}\nX-Key: {SECRET}")
                return Reply(401)
            if "/objects/" in request.path:
                return Reply(302, headers={"Location": cdn.url + request.path})
            return None if "?" in request.path else Reply(307, headers={"Location": "head?moved"})

        site.proxy.arm(guard)
        check_copy(site, 1, "--header-file", file)
        reading = (*site.reading[1:], "--header-file", file)
        run("repo", "verify", *reading)
        run("repo", "restore", *reading, "--data-dir", tmp_path / "restored")
        assert site.proxy.faults[0].headers["X-Key"] == "old" and any("Range" in each.headers for each in cdn.requests)
        assert not any("hunter2" in str(each.headers) for each in cdn.requests)
        assert "--header-file" in site.refusal(tmp_path / "none", code=5)

        site.proxy.arm(lambda _: Reply(302, headers={"Location": "head"}))
        assert "more than 5 times" in run("repo", "log", *reading, codes=(1,)).stderr
        site.proxy.arm(lambda _: Reply(302, headers={"Location": f"file://{nginx.root}/repo/head"}))
        assert "another protocol" in run("repo", "log", *reading, codes=(1,)).stderr


def test_a_wrong_header_file_is_not_printed(site, tmp_path):
    file = tmp_path / "headers"
    for text, argument in [(SECRET, file), (f"X-Key: {SECRET}\rHost: a", file), ("", f"X-Key: {SECRET}")]:
        file.write_text(text)
        errors = site.refusal(tmp_path / "none", "--header-file", argument, code=5)
        assert "--header-file" in errors and "hunter2" not in errors
    assert site.proxy.requests == []
    assert "needs an http" in run("repo", "log", site.url, "--header-file", file, codes=(5,)).stderr


def test_a_reader_makes_a_cache_revalidate_the_head_and_prints_the_date(site, nginx, tmp_path):
    cached = Reply(200, (nginx.root / "repo/head").read_bytes())
    site.push(release(2))
    site.proxy.arm(lambda r: cached if r.path.endswith("/head") and r.headers["Cache-Control"] != "no-cache" else None)
    date = run_json("repo", "log", site.url)["versions"][0]["time"]
    assert date in run("pull", tmp_path / "dest", *site.reading).stdout
    assert read_tree(tmp_path / "dest") == release(2)
    assert site.pull(tmp_path / "dest")["version_time"] == date
    assert not any("Cache-Control" in each.headers for each in site.proxy.requests if "/objects/" in each.path)


@pytest.fixture
def disks(tmp_path):
    """Repositories that were created at one path, on disks a and b. `disks.mount` changes the disk."""

    def mount(name):
        (tmp_path / name).mkdir(exist_ok=True)
        (tmp_path / "mnt.new").symlink_to(name)
        (tmp_path / "mnt.new").replace(tmp_path / "mnt")

    mount("a")
    disks = PublishedRepository(tmp_path, str(tmp_path / "mnt"))
    disks.mount = mount
    disks.push(release(1))
    mount("b")
    run("repo", "init", disks.url, *disks.writing)
    disks.push(release(2))
    return disks


def test_disks_take_turns_and_none_can_go_back(disks, tmp_path):
    older = {name: (tmp_path / name / "head").read_bytes() for name in "ab"}
    for name, number in [("a", 3), ("b", 4)]:
        disks.mount(name)
        assert disks.push(release(number))["version"] == 2
    for name, number in [("a", 3), ("b", 4)]:
        disks.mount(name)
        newest = (tmp_path / name / "head").read_bytes()
        (tmp_path / name / "head").write_bytes(older[name])
        assert "rolled back" in disks.refusal(tmp_path / "none", code=3)
        (tmp_path / name / "head").write_bytes(newest)
        check_copy(disks, number)
        run("repo", "log", disks.url)

    # The same key has signed this one, but it was created elsewhere.
    run("repo", "init", tmp_path / "c", *disks.writing)
    run("push", write_tree(tmp_path / "fifth", release(5)), "--repo", tmp_path / "c", *disks.writing)
    disks.mount("c")
    accept = re.search(r"--accept-disk \w+", disks.refusal(tmp_path / "none", code=3))[0].split()
    assert "was replaced" in disks.refusal(tmp_path / "none", "--accept-disk", "0" * 32, code=3)
    check_copy(disks, 5, *accept)
    for name, number in [("b", 4), ("c", 5)]:
        disks.mount(name)
        check_copy(disks, number)


def test_a_backup_follows_the_disks_and_a_pull_stays_with_one(disks, server, tmp_path):
    dest = tmp_path / "dest"
    with BackgroundCommand(tmp_path, "pull", dest, *disks.reading, "--follow", "--interval=100ms") as follower:
        follower.wait_until(lambda: has_release(dest, 2), "the release of disk b")
        disks.mount("a")
        follower.wait_until(lambda: "was replaced" in follower.stderr.read_text(), "the refusal of disk a")
        assert read_tree(dest) == release(2)

    for name in "ab":
        shutil.rmtree(tmp_path / name)
        disks.mount(name)
        run("repo", "init", disks.url, *disks.writing)
    follow = ("repo", "backup", disks.url, "--all", *disks.writing, "--follow", "--interval=100ms")
    run("put", "key", "first", server=server)
    with BackgroundCommand(tmp_path, *follow, "--json", server=server) as backup:
        backup.wait_until(backup.lines, "the first backup")
        for name in "aba":
            disks.mount(name)
            count = len(backup.lines())
            run("put", "key", f"{name}{count}", server=server)
            backup.wait_until(lambda count=count: len(backup.lines()) > count, f"a backup to disk {name}")
            run("pull", tmp_path / "keys.ndjson", "--repo", tmp_path / name)
            assert json.loads((tmp_path / "keys.ndjson").read_text())["value"] == f"{name}{count}"


def test_a_repository_that_the_user_has_replaced_does_not_return(tmp_path):
    repo = PublishedRepository(tmp_path)
    former = (repo.directory / "head").read_bytes()
    repo.push(release(1))
    run("repo", "init", tmp_path / "other", *repo.writing)
    repo.replace_head((tmp_path / "other/head").read_bytes())
    os.remove(re.search(r"delete (\S+)", repo.refusal(tmp_path / "none", code=3))[1])
    repo.push(release(2))
    check_copy(repo, 2)
    repo.replace_head(former)
    assert "was replaced" in repo.refusal(tmp_path / "none", code=3)


def test_a_bucket_holds_one_repository_at_a_time(s3, tmp_path):
    repo = PublishedRepository(tmp_path, s3.url)
    former = s3.read("head")
    s3.delete("head")
    run("repo", "init", repo.url, *repo.writing)
    s3.write("head", former)
    errors = run("repo", "log", repo.url, *repo.writing, codes=(3,)).stderr
    assert "was replaced" in errors and "--accept-disk" not in errors
