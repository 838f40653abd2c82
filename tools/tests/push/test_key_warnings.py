"""A push warns of the keys that it hands out. `CredentialWarningTests` has the matrix of routes and names."""

import json
import os
import re
import shlex

from certificates import Authority
from file_trees import read_tree
from local_files import write_tree
from published_repository import PublishedRepository
from streamdiff_tools import Server, run


def warned(done):
    """What each warning calls its file, by path."""
    return dict(re.findall(r"warning: (.*) is (.*), and the push gives it to every reader", done.stderr))


def test_a_project_with_its_certificates_is_sent_with_warnings_whose_patterns_work(tmp_path, monkeypatch):
    project = write_tree(tmp_path / "project", {"page": b"page"})
    folder = "bob's [certs] {a,b}*"
    authority = Authority(project / folder)
    node, client = authority.node(), authority.client("operator")
    keys = {f"{folder}/{name}.key" for name in ("ca", "node", "operator")}
    with Server(tmp_path / "data", *node.flags) as server:
        done = run("push", project, "--json", *client.flags, server=server)
        assert warned(done).keys() == keys and len(done.stderr.splitlines()) == 3
        assert warned(done)[f"{folder}/operator.key"] == "the TLS key"

        remote = (
            f"[prod]\nserver = {server.address}\nca = {client.ca}\ncert = {client.certificate}\nkey = {client.key}\n"
        )
        write_tree(tmp_path / "config", {"streamdiff/config": remote.encode()})
        monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
        again = run("push", project, "--remote", "prod", "--dry-run", "--json")
        assert again.stderr == done.stderr and json.loads(again.stdout)["root"] == json.loads(done.stdout)["root"]

        pasted = [word for line in done.stderr.splitlines() for word in shlex.split(line.partition(" and add ")[2])]
        assert run("push", project, "--remote", "prod", "--keyspace", "clean", *pasted).stderr == ""
        run("pull", tmp_path / "copy", "--remote", "prod", "--keyspace", "clean")
    assert read_tree(tmp_path / "copy").keys() == read_tree(project).keys() - keys


def test_a_push_to_a_repository_warns_of_every_kind_of_credential(s3, tmp_path, monkeypatch):
    files = {"aws/credentials": b"[other]\n", "token": b"token", "tls/ca.crt": b"", "tls/ca.key": b"0", "me": b"key"}
    source = write_tree(tmp_path / "source", files)
    repo = PublishedRepository(tmp_path / "work", s3.url, is_encrypted=True)
    os.link(repo.work / "sign.key", source / "signing")
    os.link(repo.work / "encrypt.key", source / "encryption")
    variables = {
        "AWS_SHARED_CREDENTIALS_FILE": "aws/credentials",
        "AWS_WEB_IDENTITY_TOKEN_FILE": "token",
        "STREAMDIFF_TLS_CA": "tls/ca.crt",
        "STREAMDIFF_TLS_CERT": "tls/me.crt",
        "STREAMDIFF_TLS_KEY": "me",
    }
    for name, path in variables.items():
        monkeypatch.setenv(name, str(source / path))
    assert warned(run("push", source, "--repo", repo.url, *repo.writing)) == {
        "aws/credentials": "the AWS credentials file",
        "encryption": "the file of --encrypt-key",
        "me": "the TLS key",
        "signing": "the file of --sign-key",
        "tls/ca.key": f"a private key beside the CA file {source}/tls/ca.crt",
        "token": "the web identity token",
    }
