"""Types the `console` blocks of the README and of the first guide, each line on the host that its prompt names.

The lines after a command are its output, with the wildcards of `page_examples`; without them, it is not compared.
A command that asks for a token gets the one that was printed last.
"""

import contextlib
import re

import pytest

from manual_pages import MANUAL, section
from page_examples import matches, steps_of
from private_host import PrivateHost, private_host
from streamdiff_tools import ROOT

PROMPT = re.compile(r"^([\w-]+)\$ +(.*)\n", flags=re.MULTILINE)
# These addresses exist only in the test's namespaces.
SUBNET = "10.129.0"
CONTROLLER = "See the controller work"


@pytest.fixture
def hosts():
    with contextlib.ExitStack() as stack:
        try:
            started = {
                name: stack.enter_context(private_host(name, f"{SUBNET}.1 deploy.example.com"))
                for name in ("server", "laptop", "web-1")
            }
        except PermissionError as error:
            pytest.skip(str(error))
        hub, *others = (host.network for host in started.values())
        hub.bridge(SUBNET, others)
        yield started


def transcript_of(page):
    """The host, the command and the shown output of each line."""
    blocks = [step.commands for step in steps_of(page) if step.runner and __file__.endswith(step.runner)]
    before, *parts = PROMPT.split("".join(blocks))
    assert not before
    return zip(parts[::3], parts[1::3], parts[2::3], strict=True)


@pytest.mark.quick
@pytest.mark.parametrize("page", [ROOT / "README.md", MANUAL / "FirstRelease.md"], ids=lambda page: page.name)
def test_the_transcript_leads_to_a_rollback_on_another_host(page, hosts):
    token = ""
    deployed = []
    # The README shows its release and rollback before their set-up.
    use, _, set_up = page.read_text().split(f"## {CONTROLLER}")[0].partition("## Set it up")
    for host, command, shown in transcript_of(set_up + use):
        asks_for_token = re.search(r"streamdiff (login|deploy)", command)
        done = hosts[host].run(command, paste=token if asks_for_token else "")
        assert done.returncode == 0, f"{command}\n{done.stdout}"
        assert not shown or matches(shown, done.stdout), f"{command}\n{shown}--- but it prints:\n{done.stdout}"
        if printed := re.search(r"sdtoken1\S+\n", done.stdout):
            token = printed[0]
        if "--service" in command:
            # The service has made its first pull before a person can type the next line.
            waited = hosts["laptop"].run("streamdiff rollout wait stable --count 1 --in site --timeout 2m")
            assert waited.returncode == 0, hosts[host].run("cat /var/log/*.service").stdout
        content = hosts["web-1"].run("cat /srv/site/current/index.html")
        if content.returncode == 0 and deployed[-1:] != [content.stdout]:
            deployed.append(content.stdout)
    assert deployed == ["Spring prices\n", "Summer prices\n", "Spring prices\n"]


def output_of(host: PrivateHost, line: str, paste: str = "") -> str:
    done = host.run(f"set -e -o pipefail; {line}", paste)
    assert done.returncode == 0, f"{line}\n{done.stdout}"
    return done.stdout


def test_the_readme_shows_what_the_controller_does(hosts: dict[str, PrivateHost]) -> None:
    token = output_of(hosts["server"], "streamdiff init deploy.example.com 2> /dev/null")
    output_of(hosts["laptop"], "streamdiff login", token)
    for host, command, shown in transcript_of(section((ROOT / "README.md").read_text(), CONTROLLER)):
        printed = output_of(hosts[host], command)
        assert matches(shown, printed), printed
    # `matches` skips this line, because quick transfers do not print it.
    for summary in (shown, printed):
        found = re.search(r"3.3 MB as ([\d.]+) MB, .*zstd.* (\d+); the allowed sending rate was the limit", summary)
        assert found, summary
        assert float(found[1]) < 2.5
        assert int(found[2]) > 1


def open_status_page(host: PrivateHost, advice: str) -> None:
    """Takes the steps that `init` has printed for a service."""
    for setting, file in re.findall(r"set (STREAMDIFF_OPTIONS=.*) in (\S+)", advice):
        output_of(host, f"cat >> {file}", f"{setting}\n")
    for flag in re.findall(r"add (.*) to ExecStart", advice):
        output_of(host, f"sed -i '/^ExecStart=/s/$/ {flag}/' /etc/systemd/system/streamdiff.service")
    for command in re.findall(r"run `(sudo systemctl .*)`", advice):
        output_of(host, command)
    (url,) = re.findall(r"open (http://[\d.:]+)", advice)
    assert "<title>" in output_of(host, f"curl -fsS {url}")


def test_init_leads_to_the_status_page_of_a_service_and_of_a_member(hosts: dict[str, PrivateHost]) -> None:
    server, member = hosts["server"], hosts["laptop"]
    advice = output_of(server, "streamdiff init deploy.example.com")
    assert "ssh -L 7480:127.0.0.1:7480 deploy.example.com" in advice
    open_status_page(server, advice)
    output_of(server, f"streamdiff invite --member {SUBNET}.2 > line 2> invite.log &")
    line = output_of(server, "until test -s line; do sleep 0.1; done; cat line")
    open_status_page(member, output_of(member, "streamdiff init --join", line))


def test_init_leads_to_the_status_page_of_a_unit_without_options(hosts: dict[str, PrivateHost]) -> None:
    server = hosts["server"]
    output_of(server, "streamdiff init deploy.example.com; systemctl stop streamdiff")
    output_of(server, "sed -i 's/ $STREAMDIFF_OPTIONS//' /etc/systemd/system/streamdiff.service")
    open_status_page(server, output_of(server, "streamdiff init --restore"))


def test_init_leads_to_the_status_page_behind_a_load_balancer(hosts: dict[str, PrivateHost]) -> None:
    server = hosts["server"]
    output_of(server, "cat > /etc/default/streamdiff", 'STREAMDIFF_OPTIONS="--http 0.0.0.0:7490"\n')
    (url,) = re.findall(r"open (\S+) with a client cert", output_of(server, "streamdiff init deploy.example.com"))
    output_of(server, "streamdiff certs client /etc/streamdiff me --role reader")
    page = output_of(server, f"cd /etc/streamdiff; curl -fsS --cacert ca.crt --cert me.crt --key me.key {url}")
    assert "<title>" in page


def test_init_leads_to_the_status_page_without_root(hosts: dict[str, PrivateHost]) -> None:
    server = hosts["server"]
    as_user = "setpriv --reuid nobody --regid nogroup --clear-groups"
    advice = output_of(server, f"chown nobody .; {as_user} streamdiff init deploy.example.com")
    ((flag, serve),) = re.findall(r"add (.*) to `(.*)`", advice)
    output_of(server, f"{as_user} {serve} {flag} &> log & until grep -qs ^ready log; do kill -0 $!; sleep 0.1; done")
    open_status_page(server, advice)
