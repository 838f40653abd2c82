"""A push refuses its own keys, and what the ignore file names. `CredentialRefusalTests` has the routes."""

import os
import re
import shlex

from atomic_pushes import pulled
from certificates import Authority
from file_trees import read_tree
from local_files import write_tree
from published_repository import PublishedRepository
from streamdiff_tools import Server, run


def refused(*arguments, **options):
    """What the refusal of a push calls each file, by path, and its flags for leaving them out."""
    said = run("push", *arguments, codes=(5,), **options).stderr.removeprefix("streamdiff: ")
    facts = re.findall(r"(.*?) is (.*?), ", said.partition("and every reader")[0])
    return dict(facts), shlex.split(said.partition(" out, add ")[2])


def test_a_project_with_its_certificates_is_refused_with_patterns_that_work(tmp_path, monkeypatch):
    project = write_tree(tmp_path / "project", {"page": b"page"})
    folder = "bob's [certs] {a,b}*"
    authority = Authority(project / folder)
    node, client = authority.node(), authority.client("operator")
    keys = {f"{folder}/{name}.key" for name in ("ca", "node", "operator")}
    with Server(tmp_path / "data", *node.flags) as server:
        named, pasted = refused(project, *client.flags, server=server)
        assert named.keys() == keys and named[f"{folder}/operator.key"] == "the TLS key"

        remote = (
            f"[prod]\nserver = {server.address}\nca = {client.ca}\ncert = {client.certificate}\nkey = {client.key}\n"
        )
        write_tree(tmp_path / "config", {"streamdiff/config": remote.encode()})
        monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
        assert refused(project, "--remote", "prod", "--dry-run") == (named, pasted)
        assert run("push", project, "--remote", "prod", "--allow", "credentials").stderr == ""
        assert run("push", project, "--remote", "prod", "--keyspace", "clean", *pasted).stderr == ""
        run("pull", tmp_path / "copy", "--remote", "prod", "--keyspace", "clean")
    assert read_tree(tmp_path / "copy").keys() == read_tree(project).keys() - keys


def test_a_push_to_a_repository_refuses_every_kind_of_credential(s3, tmp_path, monkeypatch):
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
    assert refused(source, "--repo", repo.url, *repo.writing)[0] == {
        "aws/credentials": "the AWS credentials file",
        "encryption": "the file of --encrypt-key",
        "me": "the TLS key",
        "signing": "the file of --sign-key",
        "tls/ca.key": f"a private key beside the CA file {source}/tls/ca.crt",
        "token": "the web identity token",
    }


def test_a_push_must_be_told_what_to_do_about_the_ignore_file(server, tmp_path):
    public = {"page": b"1", ".streamdiffignore": b"*.db\n", ".env": b"KEY=1"}
    source = write_tree(tmp_path / "my site", public)
    assert run("push", source, server=server).stderr == ""
    write_tree(source, {"data/shop.db": b"rows", "page": b"2"})
    said = run("push", source, "--delete-anyway", server=server, codes=(5,)).stderr
    obey, everything = re.search(r"names data/shop.db: add (.*) to obey that file, or (.*) to send", said).groups()
    assert pulled(server, tmp_path) == public
    run("push", source, *shlex.split(obey), server=server)
    assert pulled(server, tmp_path) == public | {"page": b"2"}
    write_tree(source, {".streamdiffignore": b"*.db # a line that no command accepts\n"})
    assert everything in run("push", source, server=server, codes=(5,)).stderr
    run("push", source, *everything.split(), server=server)
    assert pulled(server, tmp_path) == read_tree(source)
