"""GitLab's rules for the jobs of "Builds and CI", with default settings. Names in backticks are from its code."""

import itertools
import re
from dataclasses import dataclass, field
from string import Template

import yaml

from ci_runner import BUILD, PAGE, SUBJECT, TESTS, Result, Runner, holds

PROJECT_ID = "1"
STAGES = ["build", "test", "deploy"]
USERS_JOBS = {
    "build": {"stage": "build", "script": [BUILD], "artifacts": {"paths": ["public"]}},
    "test": {"stage": "test", "script": [TESTS]},
}


def configuration():
    [block] = [block for block in re.findall(r"```yaml\n(.*?)```", PAGE, re.S) if "CI_COMMIT" in block]
    return yaml.safe_load(block) | USERS_JOBS


def matching_rule(rules, variables):
    """The first rule that matches, unless it says never."""
    for rule in rules:
        if "if" not in rule or holds(rule["if"], r"\$\w+", lambda name: variables.get(name[1:])):
            return None if rule.get("when") == "never" else rule
    return None


def jobs_for(variables):
    """The jobs of the pipeline that an event creates, in the order of their stages."""
    file = configuration()
    workflow = file.pop("workflow", {}).get("rules")
    if workflow and not matching_rule(workflow, variables):
        return {}
    jobs = {}
    for name, own in file.items():
        base = file.get(own.get("extends"), {})
        job = base | own | {"variables": base.get("variables", {}) | own.get("variables", {})}
        if name.startswith("."):
            continue
        if "rules" in job:
            if rule := matching_rule(job["rules"], variables):
                jobs[name] = job | rule
        # `has_workflow_rules`: without those, a job that has no rules runs only for branches and tags.
        elif workflow or "CI_MERGE_REQUEST_IID" not in variables:
            jobs[name] = job
    return dict(sorted(jobs.items(), key=lambda item: STAGES.index(item[1]["stage"])))


def event(source, branch=None, tag=None, request=None, source_project=PROJECT_ID):
    """The variables of a pipeline. `request` is the number of a merge request that is open for the branch."""
    variables = {"CI_PIPELINE_SOURCE": source, "CI_DEFAULT_BRANCH": "main"}
    if request:
        variables["CI_OPEN_MERGE_REQUESTS"] = f"shop/site!{request}"
    if source == "merge_request_event":
        variables["CI_MERGE_REQUEST_IID"] = str(request)
        variables["CI_MERGE_REQUEST_PROJECT_ID"] = PROJECT_ID
        variables["CI_MERGE_REQUEST_SOURCE_PROJECT_ID"] = source_project
    elif tag:
        variables["CI_COMMIT_TAG"] = tag
    else:
        variables["CI_COMMIT_BRANCH"] = branch
    return variables


@dataclass
class Pipeline:
    number: int
    commit: str
    variables: dict
    jobs: dict
    results: dict = field(default_factory=dict)
    artifacts: list = field(default_factory=list)
    has_expired_artifacts: bool = False

    @property
    def statuses(self):
        return {name: result.status for name, result in self.results.items()}

    def expand(self, text):
        return Template(text).substitute(self.variables)

    def environment(self, name):
        written = self.jobs[name].get("environment", {})
        environment = {"name": written} if isinstance(written, str) else written
        return {key: self.expand(value) for key, value in environment.items()}


class GitLab:
    def __init__(self, project):
        self.project = project
        self._numbers = itertools.count(1)
        # For each environment, the pipelines and jobs that have deployed to it or failed to, as they finished.
        self._deployments = {}

    def create(self, commit, variables):
        variables = variables | {"CI_COMMIT_SHORT_SHA": commit[:8], "CI_COMMIT_TITLE": SUBJECT}
        return Pipeline(next(self._numbers), commit, variables, jobs_for(variables))

    def finish(self, pipeline):
        """Runs all jobs but the manual ones. A failure skips the later stages, unless a job needs nothing from them."""
        has_failed = False
        for name, job in pipeline.jobs.items():
            if job.get("when") == "manual":
                assert job.get("allow_failure"), f"{name} would block the pipeline"
            elif has_failed and job.get("needs") != []:
                pipeline.results[name] = Result("skipped")
            else:
                has_failed |= self._run(pipeline, name).status != "success"
        return pipeline

    def close(self, request):
        """`stop_actions`: an environment's last finished deployment names the job that stops it."""
        results = []
        for deployments in list(self._deployments.values()):
            pipeline, name = deployments[-1]
            if pipeline.variables.get("CI_MERGE_REQUEST_IID") == str(request):
                environment = pipeline.environment(name)
                stop = environment["on_stop"]
                assert pipeline.environment(stop) == {"name": environment["name"], "action": "stop"}
                assert pipeline.jobs[stop]["resource_group"] == pipeline.jobs[name]["resource_group"]
                results.append(self._run(pipeline, stop))
        return results

    def _is_outdated(self, pipeline, environment):
        """`older_than_last_successful_deployment?`"""
        finished = self._deployments.get(environment, [])
        succeeded = [other for other, name in finished if other.results[name].status == "success"]
        return bool(succeeded) and succeeded[-1].commit != pipeline.commit and succeeded[-1].number > pipeline.number

    def _run(self, pipeline, name):
        job, environment = pipeline.jobs[name], pipeline.environment(name)
        is_deployment = bool(environment) and "action" not in environment
        artifacts = [] if [] in (job.get("needs"), job.get("dependencies")) else pipeline.artifacts
        if is_deployment and self._is_outdated(pipeline, environment["name"]):
            result = Result("failed_outdated_deployment_job")
        elif artifacts and pipeline.has_expired_artifacts:
            result = Result("missing_dependency_failure")
        else:
            result = self._execute(pipeline, job, artifacts)
        pipeline.results[name] = result
        if is_deployment:
            self._deployments.setdefault(environment["name"], []).append((pipeline, name))
        return result

    def _execute(self, pipeline, job, artifacts):
        # The Docker and Kubernetes executors prepare the workspace under umask 0000.
        runner = Runner(self.project, ["bash", "-e", "-o", "pipefail"], umask=0)
        variables = pipeline.variables | self._settings(pipeline) | {"CI_PROJECT_DIR": str(runner.workspace)}
        variables |= {name: Template(value).substitute(variables) for name, value in job["variables"].items()}
        if variables.get("GIT_STRATEGY") != "none":
            runner.check_out(pipeline.commit)
        for path in artifacts:
            assert runner.run(f"cp -Rp {path} .").status == "success"
        result = runner.run("\n".join(job.get("before_script", []) + job["script"]), variables)
        if result.status == "success":
            pipeline.artifacts += [runner.workspace / path for path in job.get("artifacts", {}).get("paths", [])]
        return result

    def _settings(self, pipeline):
        """A fork has none of the project's variables, and only the default branch has the protected one."""
        if pipeline.variables.get("CI_MERGE_REQUEST_SOURCE_PROJECT_ID", PROJECT_ID) != PROJECT_ID:
            return {}
        settings = self.project.variables | self.project.secrets
        if pipeline.variables.get("CI_COMMIT_BRANCH") != "main":
            del settings["SITE_TOKEN"]
        return settings
