"""GitHub's rules for the workflows of "Builds and CI". Quoted titles are pages of GitHub's documentation."""

import itertools
import re
from dataclasses import dataclass

import yaml

from ci_runner import BUILD, PAGE, Result, Runner, holds

REPOSITORY = "shop/site"
DEPENDABOT = "dependabot[bot]"
EXPRESSION = re.compile(r"\$\{\{ (.*?) \}\}")
# The runner's `gh`, for the one call that the recipes make.
GH = """\
#!/bin/sh
[ "$*" = "api repos/{repository}/pulls/{number} --jq .state" ] && [ "$GH_TOKEN" = {token} ] && echo {state}
"""


def workflows():
    """The page's workflows by their names. YAML reads the key `on` as true."""
    blocks = [yaml.safe_load(block) for block in re.findall(r"```yaml\n(.*?)```", PAGE, re.S)]
    return {block["name"]: block for block in blocks if "jobs" in block}


def triggers(workflow):
    events = workflow[True]
    return {events: {}} if isinstance(events, str) else {name: filters or {} for name, filters in events.items()}


@dataclass
class PullRequest:
    number: int
    commit: str
    author: str = "ann"
    source: str = REPOSITORY
    has_conflict: bool = False
    state: str = "open"


@dataclass
class Run:
    workflow: dict
    context: dict
    commit: str
    request: PullRequest | None

    @property
    def group(self):
        return self.expand(self.workflow["concurrency"])

    def expand(self, text):
        return EXPRESSION.sub(lambda expression: str(self.context[expression[1]]), text)

    def may_read(self, scope):
        """Stating one permission withdraws all others. The restricted default may read contents."""
        return scope in self.workflow.get("permissions", ["contents"])


class GitHub:
    def __init__(self, project):
        self.project = project
        self.allows_target = True
        self._run_ids = itertools.count(1)

    def push(self, commit, branch="main"):
        """Returns the runs that the event starts, for `finish`."""
        started = [
            each for each in workflows().values() if branch in triggers(each).get("push", {}).get("branches", [])
        ]
        return [self._start(each, commit, {"github.actor": "ann"}, has_secrets=True) for each in started]

    def update(self, request, action, actor=None):
        """As `push`, for an activity of a pull request."""
        request.state = "closed" if action == "closed" else "open"
        actor = actor or request.author
        context = {
            "github.actor": actor,
            "github.event.action": action,
            "github.event.number": request.number,
            "github.event.pull_request.user.login": request.author,
            "github.event.pull_request.head.repo.full_name": request.source,
        }
        # "Events that trigger workflows" says which events occur, and "Dependabot on GitHub Actions" which get secrets.
        secrets = {}
        if not request.has_conflict:
            secrets["pull_request"] = request.source == REPOSITORY and actor != DEPENDABOT
        if self.allows_target:
            secrets["pull_request_target"] = request.author != DEPENDABOT
        return [
            self._start(workflow, request.commit, context, secrets[event], request)
            for workflow in workflows().values()
            for event, filters in triggers(workflow).items()
            if event in secrets and action in filters.get("types", ["opened", "synchronize", "reopened"])
        ]

    def finish(self, runs):
        """Executes the runs in this order, and returns the results of those that their condition admits."""
        results = []
        for run in runs:
            [job] = run.workflow["jobs"].values()
            if self._admits(run, job):
                results.append(self._execute(run, job))
        return results

    def _start(self, workflow, commit, event, has_secrets, request=None):
        run_id = next(self._run_ids)
        context = event | {"github.repository": REPOSITORY, "github.token": f"token-{run_id}"}
        context |= {"github.run_id": run_id, "github.run_attempt": 1}
        context |= {f"vars.{name}": value for name, value in self.project.variables.items()}
        context |= {f"secrets.{name}": value if has_secrets else "" for name, value in self.project.secrets.items()}
        return Run(workflow, context, commit, request)

    @staticmethod
    def _admits(run, job_or_step):
        return "if" not in job_or_step or holds(job_or_step["if"], r"github\.[\w.]+", run.context.__getitem__)

    def _execute(self, run, job):
        # A step without `shell` runs without pipefail.
        runner = Runner(self.project, ["bash", "-e"], umask=0o022)
        paths = self._prepare(runner, run)
        result = Result("success")
        for step in job["steps"]:
            if not self._admits(run, step):
                continue
            match step.get("uses", "").partition("@")[0]:
                case "actions/checkout":
                    if not run.may_read("contents"):
                        return Result("failed", "repository not found")
                    runner.check_out(run.commit)
                    result = runner.run(BUILD)
                case _:
                    variables = {name: run.expand(value) for name, value in step.get("env", {}).items()}
                    variables["PATH"] = ":".join([*paths.read_text().split(), runner.variables["PATH"]])
                    result = runner.run(run.expand(step["run"]), variables)
            if result.status != "success":
                return result
        return result

    @staticmethod
    def _prepare(runner, run):
        """Returns the file in which steps add to the PATH."""
        paths, gh = runner.home / "paths", runner.home / "tools/gh"
        paths.write_text(f"{gh.parent}\n")
        gh.parent.mkdir()
        if run.request and run.may_read("pull-requests"):
            answer = {"number": run.request.number, "state": run.request.state, "token": run.context["github.token"]}
            gh.write_text(GH.format(repository=REPOSITORY, **answer))
        else:
            gh.write_text("#!/bin/sh\nexit 1\n")
        gh.chmod(0o755)
        runner.variables |= {
            "RUNNER_TEMP": str(runner.temp),
            "GITHUB_PATH": str(paths),
            "GITHUB_REPOSITORY": REPOSITORY,
        }
        return paths
