"""Runs the jobs of "Builds and CI" against a real server, under the rules of GitHub and of GitLab."""

import contextlib
import os
import re
import shutil
import stat
import subprocess

import pytest
import yaml

from background_command import BackgroundCommand
from ci_runner import PAGE, SUBJECT, Project
from github_model import DEPENDABOT, EXPRESSION, GitHub, PullRequest, triggers, workflows
from gitlab_model import GitLab, event, jobs_for
from initialized_server import InitializedServer
from local_files import write_tree
from streamdiff_tools import ROOT

OWN_WORKFLOWS = sorted((ROOT / ".github/workflows").iterdir())
# The newest major versions, which run on Node 24.
ACTIONS = {"actions/checkout@v7", "actions/cache@v6", "actions/upload-artifact@v7", "actions/download-artifact@v8"}


@pytest.fixture
def project(tmp_path):
    with InitializedServer(tmp_path) as host:
        yield Project(tmp_path, host)


@contextlib.contextmanager
def machine(project):
    """Deploys `site`, which must have a release. Yields the live tree."""
    token = project.work / "machine.token"
    token.write_text(project.host.invite("site")["token"])
    with BackgroundCommand(project.work, "deploy", "site", project.work / "web", "--token-file", token):
        project.host.operate("rollout", "wait", "stable", "--count=1", "--keyspace=site")
        yield project.work / "web/current"


def succeeded(results):
    assert results and all(result.status == "success" for result in results), results
    return results[-1].output


def on_main(source="push"):
    return event(source, branch="main")


def merge_request(number):
    return event("merge_request_event", request=number)


def github_jobs(project):
    """Functions that release and preview a commit."""
    github = GitHub(project)
    return (
        lambda commit: github.finish(github.push(commit)),
        lambda commit: github.finish(github.update(PullRequest(7, commit), "synchronize")),
    )


def gitlab_jobs(project):
    gitlab = GitLab(project)
    return (
        lambda commit: list(gitlab.finish(gitlab.create(commit, on_main())).results.values()),
        lambda commit: list(gitlab.finish(gitlab.create(commit, merge_request(7))).results.values()),
    )


@pytest.mark.quick
@pytest.mark.parametrize("jobs", [github_jobs, gitlab_jobs])
def test_the_jobs_publish_and_only_the_owner_may_write_the_site(jobs, project):
    release, preview = jobs(project)
    commits = (project.commit(b"%d" % step) for step in range(3))
    first = release(next(commits))[-1]
    assert first.status == "failed" and "expected 1 machine" in first.output
    with machine(project) as live:
        succeeded(release(next(commits)))
        assert (live / "content").read_text() == "1"
        assert [stat.S_IMODE(path.stat().st_mode) & 0o022 for path in (live, live / "content")] == [0, 0]
    assert SUBJECT in project.host.operate("version", "log", "site").stdout
    succeeded(preview(next(commits)))
    assert project.has_preview(7)


def test_no_recipe_caches_a_release_where_a_fork_could_read_it():
    recipes = re.findall(r"```yaml\n(.*?)```", PAGE, re.S)
    assert recipes and not any("cache" in recipe for recipe in recipes)


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        (on_main(), "build test publish"),
        (event("push", branch="main", request=7), "build test publish"),
        *[(on_main(source), "build test") for source in ("schedule", "web", "api", "trigger", "pipeline")],
        (event("push", tag="v1"), "build test"),
        (event("push", branch="topic"), "build test"),
        (event("push", branch="topic", request=7), ""),
        (event("schedule", branch="topic", request=7), "build test"),
        (merge_request(7), "build test preview remove-preview"),
        (event("merge_request_event", request=7, source_project="2"), "build test"),
    ],
)
def test_gitlab_starts_the_right_jobs(variables, expected):
    assert list(jobs_for(variables)) == expected.split()


def test_gitlab_drops_the_job_of_a_commit_that_a_hotfix_has_overtaken(project):
    gitlab = GitLab(project)
    gitlab.finish(gitlab.create(project.commit(b"first"), on_main()))
    with machine(project) as live:
        feature, hotfix = (gitlab.create(project.commit(content), on_main()) for content in (b"feature", b"hotfix"))
        assert gitlab.finish(hotfix).statuses["publish"] == "success"
        assert gitlab.finish(feature).statuses["publish"] == "failed_outdated_deployment_job"
        assert (live / "content").read_text() == "hotfix"
    # GitLab looks for a newer deployment only before a job starts, so two must never overlap.
    assert feature.jobs["publish"]["resource_group"] == "site"


def test_gitlab_previews_only_what_passes_the_tests_and_removes_it_after_a_long_time(project):
    gitlab = GitLab(project)
    good = gitlab.finish(gitlab.create(project.commit(b"good"), merge_request(7)))
    assert good.statuses == {"build": "success", "test": "success", "preview": "success"} and project.has_preview(7)
    bad = gitlab.finish(gitlab.create(project.commit(b"bad", fails_tests=True), merge_request(7)))
    assert bad.statuses == {"build": "success", "test": "failed", "preview": "skipped"}
    good.has_expired_artifacts = True
    succeeded(gitlab.close(7))
    assert not project.has_preview(7)


def test_gitlab_closes_a_request_whose_preview_was_refused(project):
    gitlab = GitLab(project)
    write_tree(project.repository, {"pages/.env": b"PASSWORD=secret\n"})
    assert gitlab.finish(gitlab.create(project.commit(b"page"), merge_request(7))).statuses["preview"] == "failed"
    succeeded(gitlab.close(7))


def test_github_skips_the_requests_that_get_no_secrets(project):
    github, commit = GitHub(project), project.commit(b"page")
    for request in (PullRequest(1, commit, author=DEPENDABOT), PullRequest(2, commit, source="stranger/site")):
        # A person's push to Dependabot's request has secrets, but the run that removes its preview may have none.
        for action, actor in [("opened", None), ("synchronize", "ann"), ("closed", None)]:
            runs = github.update(request, action, actor)
            assert runs and github.finish(runs) == []


@pytest.mark.parametrize("obstacle", ["a conflict", "a policy against pull_request_target"])
def test_github_removes_the_preview_of_a_closed_request(obstacle, project):
    github, request = GitHub(project), PullRequest(7, project.commit(b"page"))
    opened = github.update(request, "opened")
    succeeded(github.finish(opened))
    assert project.has_preview(7)
    request.has_conflict = github.allows_target = obstacle == "a conflict"
    closed = github.update(request, "closed")
    succeeded(github.finish(closed))
    assert not project.has_preview(7)
    # The removal waits for a preview that is still running.
    assert {run.group for run in opened + closed} == {"preview-7"}


def test_github_leaves_no_preview_if_its_run_comes_after_the_close(project):
    github, request = GitHub(project), PullRequest(7, project.commit(b"page"))
    late = github.update(request, "opened")
    assert "has no tag pr-7" in succeeded(github.finish(github.update(request, "closed")))
    succeeded(github.finish(late))
    assert not project.has_preview(7)

    succeeded(github.finish(github.update(request, "reopened")))
    assert project.has_preview(7)
    late = github.update(request, "synchronize")
    # A run that begins to wait cancels the one that already waits in its group, here the removal.
    github.update(request, "closed")
    succeeded(github.finish(late))
    assert not project.has_preview(7)


def test_untag_with_if_exists_skips_only_what_is_missing(project):
    operate, site = project.host.operate, write_tree(project.work / "site", {"page": b"one"})
    operate("put", "key", "value", "--keyspace=plain")
    for name in ("absent", "plain"):
        assert operate("version", "untag", name, "pr-1", "--if-exists").stdout == f"{name} has no tag pr-1\n"
    operate("publish", site, "previews:pr-1")
    assert "nothing was removed" in operate("version", "untag", "previews", "pr-1", "pr-2", code=1).stderr
    said = operate("version", "untag", "previews", "stable", "pr-1", "pr-2", "--if-exists").stdout
    assert said.startswith("previews has no tag stable or pr-2; removed the tag pr-1 from previews; ")
    assert not project.has_preview(1)
    token = project.work / "site.token"
    token.write_text(project.secrets["SITE_TOKEN"])
    operate("version", "untag", "previews", "pr-1", "--if-exists", "--token-file", token, code=5)


def test_a_workflow_with_the_secrets_of_pull_request_target_sees_only_the_number_of_a_request():
    [workflow] = [each for each in workflows().values() if "pull_request_target" in triggers(each)]
    assert workflow["permissions"] == {}
    [job] = workflow["jobs"].values()
    for step in job["steps"]:
        assert "uses" not in step and not re.search(r"\$\{\{|\b(git|gh|GITHUB_(EVENT_PATH|HEAD_REF))\b", step["run"])
    used = set(EXPRESSION.findall(yaml.safe_dump(workflow, width=1000)))
    assert used == {"github.event.number", "vars.PACKAGE_URL", "secrets.PREVIEW_TOKEN"}


@pytest.mark.quick
def test_the_workflows_state_their_permissions_and_use_current_actions():
    for workflow in [*workflows().values(), *(yaml.safe_load(path.read_text()) for path in OWN_WORKFLOWS)]:
        assert set(workflow["permissions"].values()) <= {"read"}, workflow["name"]
        used = {step["uses"] for job in workflow["jobs"].values() for step in job["steps"] if "uses" in step}
        assert used <= ACTIONS, workflow["name"]


@pytest.mark.quick
def test_the_workflows_pass_actionlint_and_use_the_tested_swift(tmp_path):
    assert len(OWN_WORKFLOWS) == 2
    assert all(f"swift:{(ROOT / '.swift-version').read_text().strip()}-" in path.read_text() for path in OWN_WORKFLOWS)
    linter = shutil.which("actionlint", path=f"{ROOT}/.conda-tools/bin:{os.environ['PATH']}")
    if not linter:
        pytest.skip("tools/setup has not installed actionlint")
    recipes = re.findall(r"```yaml\n(name: (\S+)\n.*?)```", PAGE, re.S)
    assert len(recipes) == len(workflows())
    write_tree(tmp_path, {f"{name}.yml": text.encode() for text, name in recipes})
    subprocess.run([linter, *OWN_WORKFLOWS, *tmp_path.glob("*.yml")], cwd=tmp_path, check=True)


def test_setup_refuses_a_swift_that_is_too_old(tmp_path):
    write_tree(tmp_path, {"swift": b"#!/bin/sh\necho 'Swift version 5.10.1 (swift-5.10.1-RELEASE)'\n"})
    (tmp_path / "swift").chmod(0o755)
    variables = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    done = subprocess.run([ROOT / "tools/setup", "build"], env=variables, capture_output=True, text=True)
    assert done.returncode == 1 and "Swift 5.10.1 is too old" in done.stderr
