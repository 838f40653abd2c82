"""A user of WordPress's own pages: the set-up wizard, the media library and the upload of plugins."""

import io
import json
import re
import subprocess
import zipfile
from pathlib import Path

from streamdiff_tools import require, require_data

PASSWORD = "only-for-the-bench"


class Editor:
    def __init__(self, url: str, work: Path) -> None:
        self.url, self.work = url, work
        # The content of each upload that the site has confirmed, by its URL.
        self.uploads: dict[str, str] = {}

    def request(self, path: str, **fields: str) -> str:
        """A value that begins with `@` names a file."""
        jar = str(self.work / "cookies")
        form = [word for name, value in fields.items() for word in ("--form", f"{name.replace('__', '-')}={value}")]
        command = ["curl", "-sSL", "--fail-with-body", "--noproxy", "*", "-b", jar, "-c", jar, *form, self.url + path]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120)
        require(done.returncode == 0, f"{path}: {done.stderr} {done.stdout[-500:]}")
        return done.stdout

    def install(self, database_port: int) -> None:
        """The wizard writes `wp-config.php`."""
        database = {"dbname": "test", "uname": "site", "pwd": "x", "dbhost": f"127.0.0.1:{database_port}"}
        self.request("/wp-admin/setup-config.php?step=2", prefix="wp_", **database)
        account = {"user_name": "editor", "admin_password": PASSWORD, "admin_password2": PASSWORD}
        self.request("/wp-admin/install.php?step=2", weblog_title="Site", admin_email="editor@example.com", **account)
        self.request("/wp-login.php", log="editor", pwd=PASSWORD)

    def _nonce(self, page: str) -> str:
        found = re.search(r'name="_wpnonce" value="(\w+)"', self.request(page))
        assert found, f"{page} has no form"
        return found[1]

    def upload(self) -> None:
        text = f"Note {len(self.uploads)}\n"
        file = self.work / f"note-{len(self.uploads)}.txt"
        file.write_text(text)
        form = {"action": "upload-attachment", "_wpnonce": self._nonce("/wp-admin/media-new.php")}
        answer = json.loads(self.request("/wp-admin/async-upload.php", async__upload=f"@{file}", **form))
        require(answer["success"], f"the upload has failed: {answer}")
        self.uploads[answer["data"]["url"].removeprefix(self.url)] = text

    def install_plugin(self) -> None:
        """It answers `/?greet`, from a class in a directory named `cache`."""
        content = io.BytesIO()
        with zipfile.ZipFile(content, "w") as archive:
            archive.writestr(
                "greet/greet.php", "<?php /* Plugin Name: Greet */\nrequire __DIR__ . '/vendor/cache/a.php';"
            )
            archive.writestr("greet/vendor/cache/a.php", "<?php if (isset($_GET['greet'])) exit('hello');")
        (self.work / "greet.zip").write_bytes(content.getvalue())
        form = {
            "_wpnonce": self._nonce("/wp-admin/plugin-install.php?tab=upload"),
            "pluginzip": f"@{self.work}/greet.zip",
        }
        page = self.request("/wp-admin/update.php?action=upload-plugin", **form)
        link = re.search(r'href="(plugins\.php\?action=activate[^"]+)"', page)
        assert link, "the plugin was not installed"
        self.request("/wp-admin/" + link[1].replace("&amp;", "&").replace("&#038;", "&"))

    def check(self, has_plugin: bool) -> None:
        require_data("Dashboard" in self.request("/wp-admin/"), "the site has lost its configuration")
        require_data(not has_plugin or self.request("/?greet") == "hello", "the site has lost its plugin")
        for path, text in dict(self.uploads).items():
            require_data(self.request(path) == text, f"the site has lost {path}")
