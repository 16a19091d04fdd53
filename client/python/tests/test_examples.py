"""Runs the examples as their guides say, with nothing but the variables of app.env."""

import http.client
import json
import os
import re
import shutil
import socket
import subprocess
import sys
from contextlib import closing, contextmanager
from urllib.parse import urlencode

import pytest

from support import DOCS, Jar, free_port, running

FRAMEWORKS = "django", "flask", "fastapi"


def code(path):
    return [line for line in path.read_text().splitlines() if line.strip()]


@pytest.mark.parametrize("name", FRAMEWORKS)
def test_login_guard_and_logout_take_at_most_15_lines(name):
    folder = DOCS / "examples" / name
    lines = code(folder / ("urls.py" if name == "django" else "app.py"))
    if name == "django":
        lines += [line for line in code(folder / "settings.py") if '"keyquorum' in line]
    assert len(lines) <= 15
    assert set(lines) <= set(code(DOCS / f"guides/{name}.md"))


@pytest.mark.parametrize("page", [*(f"guides/{name}.md" for name in FRAMEWORKS), "reference/python.md"])
def test_the_manuals_code_compiles(page):
    blocks = re.findall(r"```python\n(.*?)```", (DOCS / page).read_text(), re.DOTALL)
    assert [compile(block, page, "exec") for block in blocks]


@contextmanager
def example(name, folder, app_env, *commands):
    shutil.copytree(DOCS / "examples" / name, folder, dirs_exist_ok=True)
    env = {
        **os.environ, **app_env, "ADA_PASSWORD": "secret", "DJANGO_SUPERUSER_PASSWORD": "secret",
        "DJANGO_SECRET_KEY": "only for tests", "DJANGO_SETTINGS_MODULE": "settings",
    }
    port = free_port()
    *setup, serve = ([sys.executable, "-m", *command.format(port).split()] for command in commands)
    for command in setup:
        subprocess.run(command, cwd=folder, env=env, check=True, timeout=60)

    def listens(_):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    def send(jar, path, body=None, kind="application/json"):
        with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
            headers = {"Cookie": jar.header, "Content-Type": kind, "Origin": f"http://127.0.0.1:{port}"}
            connection.request("GET" if body is None else "POST", path, body, headers)
            response = connection.getresponse()
            jar.store(response.getheaders())
            return response.status, response.read().decode()

    with running(serve, folder, listens, env):
        yield send


@pytest.mark.parametrize("name, command", [("flask", "flask run --port {}"), ("fastapi", "uvicorn app:app --port {}")])
def test_example(name, command, tmp_path, app_env):
    with example(name, tmp_path, app_env, command) as send:
        jar = Jar()
        assert send(jar, "/login", json.dumps({"name": "ada", "password": "wrong"}))[0] == 403
        assert send(jar, "/login", json.dumps({"name": "ada"}))[0] in (403, 422)
        assert send(jar, "/")[0] == 401
        assert send(jar, "/login", json.dumps({"name": "ada", "password": "secret"}))[0] == 200
        assert json.loads(send(jar, "/")[1]) == {"hello": "ada"}
        copy = Jar(jar)
        assert json.loads(send(jar, "/logout", "")[1]) == {"ended": 1}
        assert not jar and send(copy, "/")[0] == 401


def test_django_example(tmp_path, app_env):
    with example(
        "django", tmp_path, app_env, "django migrate -v 0",
        "django createsuperuser --noinput --username ada --email ada@example.com", "django runserver --noreload {}",
    ) as send:
        def submit(path, **fields):
            body = urlencode({**fields, "csrfmiddlewaretoken": jar["csrftoken"]})
            return send(jar, path, body, "application/x-www-form-urlencoded")[0]

        jar = Jar()
        assert (send(jar, "/")[0], send(jar, "/accounts/login/")[0]) == (302, 200)
        assert submit("/accounts/login/", username="ada", password="secret") == 302
        assert "Hello, ada" in send(jar, "/")[1] and send(jar, "/admin/")[0] == 200
        copy = Jar(jar)
        assert submit("/accounts/logout/") == 302
        assert send(copy, "/")[0] == 302
