"""Runs the manual's script for chats, and reads its messages as Mattermost and Slack do."""

import http.server
import json
import os
import re
import subprocess
from pathlib import Path

import pytest

from local_files import write_tree
from manual_pages import MANUAL
from page_examples import steps_of
from streamdiff_tools import Server, run

# Slack and older Mattermost servers split a longer message, which would end its formatting.
LONGEST_MESSAGE = 4000


class Webhook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        chat = self.server
        chat.messages.append(json.loads(self.rfile.read(int(self.headers["Content-Length"])))["text"])
        chat.is_address_listed |= any(chat.secret.encode() in line for line in command_lines())
        self.send_response(chat.answers.pop(0) if chat.answers else 200)
        self.end_headers()


def command_lines():
    """What `ps` shows to every user."""
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            yield path.read_bytes()
        except OSError:
            continue


@pytest.fixture
def chat(tmp_path):
    [recipe] = [step for step in steps_of((MANUAL / "Monitor.md").read_text()) if "notify.sh" in step.commands]
    subprocess.run(["sh", "-c", recipe.commands], cwd=tmp_path, check=True)
    with http.server.HTTPServer(("127.0.0.1", 0), Webhook) as server:
        server.timeout = 60
        server.messages, server.answers, server.is_address_listed = [], [], False
        server.secret = f"{server.server_port}/hooks/secret"
        server.variables = {"WEBHOOK_URL": f"http://127.0.0.1:{server.secret}", "no_proxy": "127.0.0.1"}
        yield server


def assert_is_inert(message):
    """Mattermost finds mentions and links everywhere but in code. Slack finds those in angle brackets there too."""
    assert re.fullmatch(r"`[^`<\n]+`", message) and len(message) <= LONGEST_MESSAGE


def test_a_release_reaches_a_busy_webhook_whose_address_no_process_shows(chat, tmp_path):
    chat.answers = [503]
    with Server(tmp_path / "data", "--hook-event", f"sh {tmp_path}/notify.sh", environment=chat.variables) as server:
        site = write_tree(tmp_path / "site", {"page": b"one"})
        run("publish", site, "site", "--no-wait", "--message", '@all [Q&A](x) "$(id)"\n\n@here', server=server)
        for _ in range(2):
            chat.handle_request()
    assert len(chat.messages) == 2 and ': @all [Q&A](x) "$(id)"' in chat.messages[1]
    assert_is_inert(chat.messages[1])
    assert not chat.is_address_listed


@pytest.mark.parametrize(
    "text",
    ["` @all ``` @here `", "<!channel> <@U123> <https://example.com|notes>", "@all \\", "@all " * 4000],
    ids=["backticks", "brackets", "backslash", "long"],
)
def test_no_text_forms_a_mention_or_a_link(text, chat, tmp_path):
    script = ["sh", tmp_path / "notify.sh"]
    with subprocess.Popen(script, stdin=subprocess.PIPE, env=os.environ | chat.variables, text=True) as hook:
        hook.stdin.write(json.dumps({"text": text}))
        hook.stdin.close()
        chat.handle_request()
    assert_is_inert(chat.messages[0])
