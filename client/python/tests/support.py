import contextlib
import json
import random
import socket
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from keyquorum import Browser, Client

DOCS = Path(__file__).parents[3] / "docs"
ACCESS, REFRESH = "__Host-session", "__Host-refresh"


def free_port(count=1):
    """Return the first of some free ports: above those of test/e2e, and below those of outgoing connections."""
    while True:
        first = random.randrange(30000, 32700)
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
            for port in range(first, first + count):
                stack.enter_context(socket.socket()).bind(("127.0.0.1", port))
            return first


@contextlib.contextmanager
def running(command, folder, ready, env=None):
    log = folder / "log"
    with log.open("w") as out, subprocess.Popen(command, cwd=folder, env=env, stdout=out, stderr=out) as process:
        try:
            deadline = time.monotonic() + 60
            while not ready(log.read_text()):
                assert process.poll() is None and time.monotonic() < deadline, log.read_text()
                time.sleep(0.02)
            yield
        finally:
            process.kill()


class Jar(dict):
    """A browser's cookies. Those of the standard library would not send Secure cookies to loopback."""

    def store(self, headers):
        for header, line in headers:
            if header.lower() == "set-cookie":
                name, _, value = line.partition(";")[0].partition("=")
                self.pop(name, None) if "max-age=0" in line.lower() else self.update({name: value})

    @property
    def header(self):
        return "; ".join(f"{name}={value}" for name, value in self.items())

    def browser(self, client, **headers):
        headers = {"cookie": self.header, **{name.replace("_", "-"): value for name, value in headers.items()}}
        return Browser(client, lambda name: headers.get(name, ""))

    def login(self, client, *args, **options):
        browser = self.browser(client)
        browser.login(*args, **options)
        self.store(browser._finish([]))
        return self


def cookie_names(headers):
    return sorted(line.partition("=")[0] for name, line in headers if name.lower() == "set-cookie")


REFRESHED = {
    "user": {"id": "ada", "session": "s", "claims": {}, "expiresAt": "2030-01-01T00:00:00Z", "token": "new"},
    "setCookie": [f"{ACCESS}=new"], "refreshCookie": {"setCookie": [f"{REFRESH}=new"], "withinMs": 100_000},
    "cookieNames": [ACCESS, REFRESH], "noStore": True,
}

REFRESH_PATH = "/_keyquorum/device/refresh?cookie=__Host-session"


def echo_url(name, fields):
    """Answer with the call's URL: at a device's paths as the body, and elsewhere as the Location of a 307."""
    if name == "device":
        return {"status": 403, "headers": [["Secure-Session-Challenge", '"c"']], "body": fields["url"]}
    refusal = {"status": 307, "headers": [["Location", fields["url"]]]}
    return {"refusal": refusal, "setCookie": [f"{ACCESS}=; Max-Age=0"]}


@contextlib.contextmanager
def scripted(answer, status=200, keep_alive=True, **options):
    """Yield a client whose server gives answer, or answer(name, fields), and the client's port in each call."""
    ports = []

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self):
            fields = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            ports.append(self.client_address[1])
            given = answer(self.path.removeprefix("/v1/"), fields) if callable(answer) else answer
            body = given if isinstance(given, bytes) else json.dumps(given).encode()
            self.wfile.write(b"HTTP/1.1 %d -\r\nContent-Length: %d\r\n\r\n%b" % (status, len(body), body))
            self.close_connection = not keep_alive

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield Client(url=f"http://127.0.0.1:{server.server_port}", secret="s", **options), ports
        finally:
            server.shutdown()
