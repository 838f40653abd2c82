"""tools/bench applications: releases real applications, with no step on a machine after its set-up. It needs root.

usage: applications.py [wordpress] [django] [switch]

wordpress  Debian's WordPress on MariaDB takes four releases and a rollback, while an editor installs a plugin and
           uploads files. `deploy` and PHP run as www-data, and `deploy` has no flag. Wanted: the site keeps its files.
django     A project on PostgreSQL takes a migration on three machines, one that fails, and a change of its settings.
           `deploy` and Django run as the user `nobody`. Wanted: no two runs of `migrate` overlap; the failed one
           switches no machine, and its traceback reaches the publisher.
switch     The time of a one-line `publish` to one machine with 100,000 uploads in its tree, beside the former release
           with those uploads in `--shared`. Wanted: at most a tenth longer.
"""

import argparse
import contextlib
import itertools
import os
import shutil
import signal
import statistics
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from application_hosts import UserService, machine, mariadb, postgresql
from background_command import BackgroundCommand
from hardware import processor
from local_files import write_tree
from object_stores import Nginx
from streamdiff_tools import BINARY, ROOT, Server, free_port, main, require, require_data, run, scratch
from versions import former_binary
from wordpress_editor import Editor

# WordPress would otherwise call its makers' servers.
OFFLINE = "<?php define('WP_HTTP_BLOCK_EXTERNAL', true); define('DISABLE_WP_CRON', true);"
# The recipe of Applications.md.
PHP = """
index index.php;
location ~ \\.php$ {{
    include /etc/nginx/fastcgi_params;
    fastcgi_param HTTP_HOST $http_host;
    fastcgi_param SCRIPT_FILENAME $realpath_root$fastcgi_script_name;
    fastcgi_param DOCUMENT_ROOT $realpath_root;
    fastcgi_pass 127.0.0.1:{port};
}}
"""

DEPLOY_FILE = """
check = python3 manage.py check
migrate = sh migrate.sh
exec = sh restart.sh
health = curl -fsS --noproxy '*' 127.0.0.1:$PORT
exec-timeout = 1m
batch = 1
"""
DJANGO = {
    "manage.py": """import os, django.core.management
os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
django.core.management.execute_from_command_line()""",
    "settings.py": """import os
SECRET_KEY, ROOT_URLCONF, INSTALLED_APPS, ALLOWED_HOSTS = "bench", "urls", ["shop"], ["*"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "postgres",
    "HOST": "127.0.0.1", "PORT": os.environ["DATABASE_PORT"]}}""",
    "migrate.sh": 'echo begin >> "$LOG"; python3 manage.py migrate; code=$?; echo end >> "$LOG"; exit $code',
    "restart.sh": """while kill "$(cat ~/pid)"; do sleep 0.1; done 2> /dev/null
python3 manage.py runserver --noreload "127.0.0.1:$PORT" >> ~/log 2>&1 &
echo $! > ~/pid""",
    "shop/__init__.py": "",
    "shop/migrations/__init__.py": "",
}
VIEW = """from django import db, http, urls
def orders(request):
    with db.connection.cursor() as cursor:
        cursor.execute("select count({column}) from orders")
        return http.HttpResponse("{column} %d" % cursor.fetchone())
urlpatterns = [urls.path("", orders)]"""
MIGRATION = """from django.db import migrations
class Migration(migrations.Migration):
    dependencies = {earlier}
    operations = [migrations.RunSQL("{sql}")]"""


def wordpress(work: Path, server: Server) -> str:
    # Debian's wp-config.php reads /etc, and some of its files are links into other packages.
    source = Path(shutil.copytree("/usr/share/wordpress", work / "wordpress"))
    (source / "wp-config.php").unlink()
    prepended = write_tree(work, {"offline.php": OFFLINE.encode()}) / "offline.php"
    settings = [f"-dauto_prepend_file={prepended}", "-dsendmail_path=/bin/true"]

    def publish(number: int) -> None:
        (source / "release.txt").write_text(str(number))
        run("publish", source, "blog", server=server)

    publish(1)
    with (
        mariadb(work / "mariadb") as database,
        machine(work / "blog-1", "www-data", server, "blog") as dest,
        UserService(
            work / "php", "www-data", ["php-cgi", "-b127.0.0.1:{port}", *settings], PHP_FCGI_CHILDREN="3"
        ) as php,
        Nginx(work / "nginx", dest / "current", directives=PHP.format(port=php.port)) as nginx,
        ThreadPoolExecutor() as pool,
    ):
        run("rollout", "wait", "stable", "--count=1", "--in=blog", server=server)
        editor = Editor(nginx.url, work)
        editor.install(database.port)
        has_plugin, is_over = threading.Event(), threading.Event()

        def edit() -> None:
            for step in itertools.takewhile(lambda _: not is_over.is_set(), itertools.count()):
                editor.upload()
                if step == 2:
                    editor.install_plugin()
                    has_plugin.set()

        editing = pool.submit(edit)
        try:
            for number in range(2, 6):
                # Each release meets an editor who is at work.
                uploads = len(editor.uploads)
                while len(editor.uploads) < uploads + 2 and not editing.done():
                    time.sleep(0.01)
                publish(number)
                require_data(editor.request("/release.txt") == str(number), "the release is not live")
            run("rollback", "blog", server=server)
        finally:
            is_over.set()
        editing.result()
        require_data(has_plugin.is_set() and editor.request("/release.txt") == "4", "the rollback is not live")
        editor.check(has_plugin=True)
        require("wp-config.php" in run("status", "blog", server=server).stdout, "status does not list the files")
        run("health", "blog", server=server)
    return f"WordPress has kept its configuration, a plugin and {len(editor.uploads)} uploads"


def django(work: Path, server: Server) -> str:
    source, log = work / "django", work / "migrations.log"
    log.touch()
    log.chmod(0o666)
    ports = [free_port() for _ in range(3)]
    migrations: list[str] = []

    def publish(column: str, sql: str = "", settings: str = "", code: int = 0) -> str:
        files = DJANGO | {"urls.py": VIEW.format(column=column), ".streamdiffdeploy": DEPLOY_FILE + settings}
        if sql:
            earlier = [("shop", name) for name in migrations[-1:]]
            migrations.append(f"{len(migrations):04}_{column}")
            files[f"shop/migrations/{migrations[-1]}.py"] = MIGRATION.format(earlier=earlier, sql=sql)
        write_tree(source, {name: text.encode() for name, text in files.items()})
        done = run("publish", source, "shop", server=server, codes=(code,))
        return str(done.stdout + done.stderr)

    def pages() -> set[str]:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        return {opener.open(f"http://127.0.0.1:{port}").read().decode() for port in ports}

    def stop(home: Path) -> None:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            os.kill(int((home / "pid").read_text()), signal.SIGKILL)

    publish("item", "create table orders(item text); insert into orders values('apples')")
    with postgresql(work / "postgresql") as database, contextlib.ExitStack() as stack:
        dests = []
        for count, port in enumerate(ports, 1):
            home = work / f"shop-{count}"
            stack.callback(stop, home)
            variables = {"PORT": str(port), "DATABASE_PORT": str(database.port), "LOG": str(log)}
            dests.append(
                stack.enter_context(machine(home, "nobody", server, "shop", "--allow=deploy-file", **variables))
            )
            run("rollout", "wait", "stable", f"--count={count}", "--in=shop", server=server)

        # A second run of this migration would fail, and so would one beside it.
        log.write_text("")
        publish("price", "select pg_sleep(2); alter table orders add price int default 3")
        require_data(pages() == {"price 1"}, f"after the migration: {pages()}")
        require_data(log.read_text().split() == ["begin", "end"] * 3, f"the runs overlap: {log.read_text()}")

        said = publish("tax", "alter table missing add tax int", code=1)
        require('relation "missing" does not exist' in said, f"the publisher lacks the reason: {said}")
        require_data(pages() == {"price 1"} and log.read_text().count("begin") == 4, "the release has gone on")
        run("health", "shop", server=server)

        (source / f"shop/migrations/{migrations.pop()}.py").unlink()
        publish("item", settings="shared = media/\n")
        require_data(pages() == {"item 1"}, f"after the fix: {pages()}")
        require_data(all((dest / "current/media").is_symlink() for dest in dests), "a machine does not share media")
    return "Django has migrated on three machines in turn, and a failed migration has switched none"


def switch(work: Path, _: Server) -> str:
    uploads, rounds = 100_000, 21
    times: dict[Path, list[float]] = {BINARY: [], former_binary(): []}
    with contextlib.ExitStack() as stack:
        servers = {}
        for number, binary in enumerate(times):
            place = write_tree(work / f"switch-{number}", {f"source/{page}.html": b"%d" % page for page in range(500)})
            servers[binary] = place, stack.enter_context(Server(place / "data", binary=binary))
            server = servers[binary][1]
            run("publish", place / "source", "site", server=server, binary=binary)
            words = ["deploy", "site", place / "dest", *([] if binary == BINARY else ["--shared=uploads/"])]
            stack.enter_context(BackgroundCommand(place, *words, server=server, binary=binary))
            run("rollout", "wait", "stable", "--count=1", "--in=site", server=server, binary=binary)
            write_tree(place / "dest/current/uploads", {f"{name % 100}/{name}": b"" for name in range(uploads)})
        os.sync()
        for turn, (binary, (place, server)) in itertools.product(range(rounds), servers.items()):
            (place / "source/0.html").write_text(f"release {turn}")
            # Machines prepare their next tree while they are idle, and `publish` waits for a source to rest.
            time.sleep(1)
            start = time.monotonic()
            run("publish", place / "source", "site", server=server, binary=binary)
            times[binary].append(time.monotonic() - start)
        found = sum(1 for _ in (work / "switch-0/dest/current/uploads").glob("*/*"))
    require_data(found == uploads, f"the live tree has {found} uploads")
    present, former = map(statistics.median, times.values())
    text = (
        f"a release with {uploads:,} uploads takes {present:.3f} s, {present / former:.2f} of the former release's time"
    )
    require(present <= 1.1 * former, text)
    return f"{text} ({processor()[0]})"


PARTS: dict[str, Callable[[Path, Server], str]] = {"wordpress": wordpress, "django": django, "switch": switch}


def law() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("parts", nargs="*", metavar="|".join(PARTS))
    names = parser.parse_args().parts or list(PARTS)
    require(set(names) <= set(PARTS), f"choose from {', '.join(PARTS)}")
    require(os.geteuid() == 0, "this bench needs root, to run its programs as other users")
    subprocess.run([ROOT / "tools/setup", "applications"], check=True)
    with scratch() as directory, Server(Path(directory, "data")) as server:
        Path(directory).chmod(0o755)
        for name in names:
            print(PARTS[name](Path(directory), server), flush=True)


if __name__ == "__main__":
    main(law)
