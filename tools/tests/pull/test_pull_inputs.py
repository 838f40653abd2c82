"""A pull never deletes a file that it needs itself."""

import json
import shutil

import pytest

from certificates import Authority
from deploy_commands import deploying_once
from file_trees import is_partial, read_tree
from local_files import write_tree
from object_stores import ACCESS_KEY, SECRET_KEY
from shared_server import own_keyspace
from streamdiff_tools import Server, run, run_json
from test_follow_directory import following

FILES = {f"site/{number}": b"%d" % number for number in range(6)}

server = own_keyspace


@pytest.fixture
def source(tmp_path):
    return write_tree(tmp_path / "source", FILES)


@pytest.fixture
def dest(tmp_path):
    """Has a file that each pull must delete."""
    return write_tree(tmp_path / "dest", FILES | {"stale": b"stale"})


def pull_keeping(dest, *flags, **options):
    """Pulls, and checks that only the stale file has gone. Returns the warnings."""
    expected = read_tree(dest)
    planned = run_json("pull", dest, "--delete", *flags, "--dry-run", **options)
    assert planned["entries_deleted"] == 1 and read_tree(dest) == expected
    del expected["stale"]
    warnings = run("pull", dest, "--delete", *flags, **options).stderr
    assert read_tree(dest) == expected
    return warnings


def refusal(dest, *flags, **options):
    before = read_tree(dest)
    message = run("pull", dest, *flags, codes=(5,), **options).stderr
    assert read_tree(dest) == before
    return message


def test_a_repository_and_its_keys_stay(source, dest, tmp_path, monkeypatch):
    monkeypatch.chdir(dest / "site")
    (dest / "keys [1]{a,b}").mkdir()
    sign, data, repo = tmp_path / "sign.key", "../keys [1]{a,b}/data*.key", ["--repo", "../backups"]
    run("repo", "keygen", sign)
    run("repo", "keygen", data, "--encryption")
    shutil.copy(f"{sign}.pub", dest / "trust")
    run("repo", "init", repo[1], "--sign-key", sign, "--encrypt-key", data)
    (source / "backups").mkdir()
    run("push", source, *repo, "--sign-key", sign, "--encrypt-key", data)
    reading = [*repo, "--trust", dest / "trust", "--encrypt-key", data]
    warnings = pull_keeping(dest, *reading)
    assert warnings.count("keeps ") == 3 and f"keeps backups/ in {dest}" in warnings
    run("pull", tmp_path / "copy", *reading, "--delete-anyway")
    assert read_tree(tmp_path / "copy") == FILES


def test_a_repository_is_never_overwritten(source, dest):
    repo = dest / "backups"
    run("repo", "init", repo)
    run("push", write_tree(source, {"backups/head": b"old"}), "--repo", repo)
    for flags in ([], ["--no-delete"], ["--delete-anyway"]):
        assert "--exclude '/backups'" in refusal(dest, "--repo", repo, *flags)
    for inside in (repo, repo / "objects"):
        assert "choose another path" in refusal(inside, "--repo", repo, "--delete-anyway")
    pull_keeping(dest, "--repo", repo, "--exclude", "/backups")


@pytest.mark.parametrize("flags", [[], ["--delete-anyway"], ["--at", "v1"]], ids=["plain", "anyway", "version"])
def test_links_on_the_way_to_an_input_stay(server, source, dest, tmp_path, flags):
    run("push", source, "--atomic", server=server)
    if "--at" in flags:
        run("push", write_tree(source, {"private/1/patterns": b"later"}), server=server)
    write_tree(dest, {"private/1/patterns": b"*.log\n"})
    write_tree(tmp_path, {"outside/patterns": b"*.tmp\n"})
    (dest / "latest").symlink_to("private/1")
    (dest / "etc").symlink_to(tmp_path / "outside")
    (tmp_path / "patterns").symlink_to("dest/latest/patterns")
    (tmp_path / "alias").symlink_to(dest)
    inputs = [tmp_path / "patterns", dest / "etc/patterns"]
    pull_keeping(tmp_path / "alias", *flags, "--exclude-from", inputs[0], "--exclude-from", inputs[1], server=server)
    assert [path.read_text() for path in inputs] == ["*.log\n", "*.tmp\n"]


def test_an_input_that_the_keyspace_has_is_updated_but_not_replaced_by_a_directory(server, source, dest):
    flags = ["--exclude-from", write_tree(dest, {"patterns": b"*.log\n"}) / "patterns"]
    run("push", write_tree(source, {"patterns": b"*.tmp\n"}), server=server)
    assert "keeps" not in run("pull", dest, "--delete", *flags, server=server).stderr
    assert read_tree(dest) == read_tree(source)
    (source / "patterns").unlink()
    run("push", write_tree(source, {"patterns/a": b"a"}), server=server)
    assert "other content at patterns" in refusal(dest, *flags, server=server)


def test_a_follower_keeps_an_input_that_the_keyspace_loses(server, source, dest, tmp_path):
    patterns = {"patterns": b"*.log\n"}
    run("push", write_tree(source, patterns), server=server)
    flags = ("--delete", "--exclude-from", write_tree(dest, patterns) / "patterns")
    with following(tmp_path, server, "pull", dest, *flags) as pull:
        (source / "patterns").unlink()
        for text in (b"first", b"second"):
            root = run_json("push", write_tree(source, {"new": text}), server=server)["root"]
            pull.wait_until(lambda text=text: read_tree(dest, is_partial).get("new") == text, root)
        pull.wait_until(lambda: not any(map(is_partial, dest.iterdir())), "the end of the round")
    assert read_tree(dest) == FILES | patterns | {"new": b"second"}
    assert pull.stderr.read_text().count("keeps patterns") == 1


def test_a_deployment_refuses_to_leave_an_input_in_an_old_tree(server, source, tmp_path):
    dest = tmp_path / "deployed"
    run("push", write_tree(source, {"patterns": b"*.log\n"}), "--atomic", server=server)
    run(*deploying_once(dest), server=server)
    beside = write_tree(dest, {"beside": b"*.tmp\n"}) / "beside"
    deploy = deploying_once(dest, "--keep", "1", "--exclude-from", dest / "current/patterns", "--exclude-from", beside)
    run(*deploy, server=server)
    (source / "patterns").unlink()
    run("push", write_tree(source, {"new": b"new"}), server=server)
    before = read_tree(dest)
    assert "--exclude '/patterns'" in run(*deploy, server=server, codes=(5,)).stderr
    assert read_tree(dest) == before
    run(*deploy, "--exclude", "/patterns", server=server)
    assert read_tree(dest / "current") == read_tree(source) | {"patterns": b"*.log\n"} and beside.exists()


@pytest.mark.main_rows("home")
@pytest.mark.parametrize("naming", ["variables", "home"])
def test_aws_files_stay(s3, source, dest, monkeypatch, naming):
    run("repo", "init", s3.url)
    run("push", source, "--repo", s3.url)
    secrets = f"[default]\naws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = {SECRET_KEY}\n"
    names = {"AWS_SHARED_CREDENTIALS_FILE": ".aws/credentials", "AWS_CONFIG_FILE": ".aws/config"}
    others = {"AWS_CA_BUNDLE": "ca.pem", "AWS_WEB_IDENTITY_TOKEN_FILE": "token"}
    write_tree(
        dest, {".aws/credentials": secrets.encode(), ".aws/config": b"[default]\n", "ca.pem": b"", "token": b"t"}
    )
    for variable, name in (names | others).items():
        monkeypatch.setenv(variable, str(dest / name))
    if naming == "home":
        monkeypatch.setenv("HOME", str(dest))
        for variable in names:
            monkeypatch.delenv(variable)
    assert pull_keeping(dest, "--repo", s3.url).count("keeps ") == 4


def test_a_credential_process_and_a_header_file_stay(s3, nginx, source, dest, tmp_path, monkeypatch):
    run("repo", "init", s3.url)
    run("push", source, "--repo", s3.url)
    issued = json.dumps({"Version": 1, "AccessKeyId": ACCESS_KEY, "SecretAccessKey": SECRET_KEY})
    write_tree(dest, {"issued": issued.encode()})
    (tmp_path / "config").write_text(f"[default]\ncredential_process = cat '{dest}/issued'\n")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    assert "keeps issued" in pull_keeping(dest, "--repo", s3.url)

    other = write_tree(tmp_path / "other", FILES | {"stale": b"stale", "headers": b"X-Key: secret\n"})
    run("repo", "init", nginx.root / "repo")
    root = run_json("push", source, "--repo", nginx.root / "repo")["root"]
    reading = ["--repo", f"http://127.0.0.1:{nginx.port}/repo", "--root", root]
    assert "keeps headers" in pull_keeping(other, *reading, "--header-file", other / "headers")


def test_tls_files_and_the_remotes_file_stay(source, dest, tmp_path, monkeypatch):
    authority = Authority(tmp_path / "authority")
    issued = authority.client("alice")
    folder = dest / "config/streamdiff"
    folder.mkdir(parents=True)
    for name, file in {"crt": issued.certificate, "key": issued.key, "ca": issued.ca}.items():
        shutil.copy(file, folder / name)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(folder.parent))
    monkeypatch.setenv("STREAMDIFF_TLS_CA", str(folder / "ca"))
    with Server(tmp_path / "data", *authority.node().flags, "--tls", "required") as secure:
        (folder / "config").write_text(f"[prod]\nserver = {secure.address}\ncert = crt\nkey = key\n")
        run("push", source, "--remote", "prod")
        assert pull_keeping(dest, "--remote", "prod").count("keeps ") == 4
