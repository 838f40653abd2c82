"""The recipe of Applications.md under load: updates and reverts with SQLite and uploads, behind nginx."""

import contextlib
import itertools
import os
import socket
import sqlite3
import subprocess
import sys
import threading
import urllib.request

import pytest

from background_command import BackgroundCommand
from deploy_commands import deploying
from file_trees import read_tree
from local_files import write_tree
from object_stores import Nginx
from streamdiff_tools import run, wait_until

APPLICATION = b"""
import contextlib, http.server, os, signal, socket, sqlite3, sys
import release

class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        name = self.path.rpartition("/")[2]
        with open(f"uploads/{name}", "wb") as file:
            file.write(name.encode())
        with db:
            db.execute("insert into orders values(?)", (name,))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"%d" % release.NUMBER)

    def log_message(self, *_):
        pass

db = sqlite3.connect("db.sqlite3", timeout=60)
db.executescript("pragma journal_mode=wal; pragma synchronous=off; create table if not exists orders(name)")
server = http.server.HTTPServer(None, Handler, bind_and_activate=False)
server.socket, server.timeout = socket.socket(fileno=int(sys.argv[1])), 0.02
reloads = []
signal.signal(signal.SIGHUP, lambda *_: reloads.append(1))
while not reloads:
    server.handle_request()
db.close()
os.chdir(sys.argv[2])
signal.signal(signal.SIGHUP, signal.SIG_IGN)
os.execv(sys.executable, [sys.executable, "app.py", *sys.argv[1:]])
"""


@pytest.mark.main_rows("5")
@pytest.mark.parametrize("releases", [5, 20])
def test_releases_and_reverts_lose_no_row_and_no_upload(releases, server, tmp_path):
    source, dest, pid = tmp_path / "source", tmp_path / "app", tmp_path / "pid"

    def publish(number):
        (source / "dump.sql").unlink(missing_ok=True)
        mistake = {"dump.sql": os.urandom(300_000)} if number % 4 == 3 else {}
        files = {"app.py": APPLICATION, "release.py": b"NUMBER = %d\n" % number + b"#" * number} | mistake
        run("push", write_tree(source, files), "--atomic", server=server)

    flags = ["--shared=db.sqlite3", "--shared=uploads/", "--disposable=__pycache__"]
    flags += ["--check", f'cd "$STREAMDIFF_TREE" && {sys.executable} -m py_compile app.py']
    flags += ["--exec", f'test ! -e {pid} || kill -HUP "$(cat {pid})"']
    acknowledged, failures, done = [], [], threading.Event()
    publish(1)
    with contextlib.ExitStack() as stack:
        follower = stack.enter_context(BackgroundCommand(tmp_path, *deploying(dest, "--json", *flags), server=server))
        follower.wait_until(follower.lines, "the first release")
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
        command = [sys.executable, "app.py", str(listener.fileno()), dest / "current"]
        application = subprocess.Popen(command, cwd=dest / "current", env=environment, pass_fds=[listener.fileno()])
        stack.callback(application.wait)
        stack.callback(application.kill)
        pid.write_text(str(application.pid))
        proxy = f"location /orders/ {{ proxy_pass http://127.0.0.1:{listener.getsockname()[1]}; }}"
        nginx = stack.enter_context(Nginx(tmp_path / "nginx", dest / "current", directives=proxy))

        def order():
            for name in itertools.takewhile(lambda _: not done.wait(0.01), map(str, itertools.count())):
                try:
                    with urllib.request.urlopen(f"{nginx.url}/orders/{name}", b"", timeout=60) as reply:
                        acknowledged.append((name, int(reply.read())))
                except OSError as error:
                    failures.append(error)

        def await_release(number):
            wait_until(lambda: acknowledged and acknowledged[-1][1] == number, 90, f"an order to release {number}")
            assert len([name for name in os.listdir(dest / "trees") if not name.startswith(".")]) <= 3

        customer = threading.Thread(target=order)
        customer.start()
        stack.callback(customer.join)
        stack.callback(done.set)
        await_release(1)
        for number in range(2, releases + 1):
            if number % 4 == 0:
                run("version", "revert", f"v{number - 2}", server=server)
            else:
                publish(number)
            await_release(number - 2 if number % 4 == 0 else number)
        with urllib.request.urlopen(f"{nginx.url}/uploads/0") as reply:
            assert reply.read() == b"0"
        assert any((dest / "current/__pycache__").glob("release*"))

    names = [name for name, _ in acknowledged]
    assert not failures and not (dest / "set-aside").exists()
    assert read_tree(dest / "shared/uploads") == {name: name.encode() for name in names}
    with contextlib.closing(sqlite3.connect(dest / "shared/db.sqlite3")) as db:
        assert db.execute("pragma integrity_check").fetchall() == [("ok",)]
        assert [name for (name,) in db.execute("select name from orders")] == names
