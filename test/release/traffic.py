"""The users of a site, and the way of one real browser to it. `operate` runs this in a folder with two files:

fronts  has the addresses of the proxies, which take turns. Nothing is tried twice.
phase   has a number, which is odd during an outage. A request may then get no answer or a 5xx, but nobody is logged out.

It prints a line for each event: who, and what. A line that begins with FAILED fails the test.
"""
import contextlib
import http.client
import http.server
import itertools
import json
import os
import pathlib
import threading
import time

LOGIN = "/login?ttl=3&user="  # tokens last 3 s
PAUSE = 0.1
# It logs in once, and the relay judges its requests. So the page goes on after a fetch that Chromium rejects.
PAGE = """<!doctype html><script type="module">
await fetch('%sada', {method: 'POST'})
for (;;) {
  await fetch('/me').then(r => r.text()).catch(console.error)
  await new Promise(go => setTimeout(go, 200))
}
</script>""" % LOGIN


def say(*words):
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


def phase():
    return int(pathlib.Path("phase").read_text())


class Failed(Exception):
    pass


class User:
    def __init__(self, name):
        self.name, self.session, self.cookies, self.turn = name, None, {}, itertools.count()

    def send(self, method, path, cookie):
        """Returns the status, the new cookies and the body. Without an answer, the status is 599."""
        fronts = pathlib.Path("fronts").read_text().split()
        self.front = fronts[next(self.turn) % len(fronts)]
        connection = http.client.HTTPConnection(self.front, timeout=2)
        try:
            connection.connect()
            connection.sock.settimeout(30)
            connection.request(method, path, headers={"Host": "localhost", "Cookie": cookie})
            response = connection.getresponse()
            return response.status, response.headers.get_all("Set-Cookie", []), response.read()
        except (OSError, http.client.HTTPException) as error:
            return 599, [], repr(error).encode()
        finally:
            connection.close()

    def fail(self, what):
        say("FAILED", time.strftime("%T"), self.name, "at", self.front, what)

    def page(self, cookie):
        """Asks for a page of a login that has to last."""
        before = phase()
        status, cookies, body = answer = self.send("GET", "/me", cookie)
        if status == 200:
            me = json.loads(body)
            self.session = self.session or me["session"]
            if (me["user"], me["session"]) != (self.name, self.session):
                self.fail(f"is now {me}")
            say(self.name, "refresh" if cookies else "page")
        elif status >= 500 and (before % 2 or before != phase()):
            say(self.name, "outage")
        else:
            self.fail(f"GET /me: {status} {body[:200]}")
        return answer

    def cookie(self):
        return "; ".join(f"{name}={value}" for name, value in self.cookies.items())

    def keep(self, cookies):
        self.cookies.update(line.split(";")[0].split("=", 1) for line in cookies)

    def want(self, wanted, method, path, cookie):
        status, cookies, body = self.send(method, path, cookie)
        if status != wanted:
            raise Failed(f"{method} {path}: {status}, want {wanted}: {body[:400]}")
        self.keep(cookies)

    def stay(self):
        self.want(200, "POST", LOGIN + self.name, "")
        while True:
            self.keep(self.page(self.cookie())[1])
            time.sleep(PAUSE)

    def come_and_go(self):
        while True:
            before, self.cookies = phase(), {}
            try:
                self.want(200, "POST", LOGIN + self.name, "")
                self.want(200, "GET", "/me", self.cookie())
                copy = self.cookie()
                self.want(200, "POST", "/logout", copy)
                self.want(401, "GET", "/me", copy)
                say(self.name, "logout")
            except Failed as failure:
                if before % 2 == 0 and before == phase():  # a recovery may lose the last writes
                    self.fail(failure)
            time.sleep(PAUSE)


class Relay(http.server.BaseHTTPRequestHandler):
    """Gives the browser one origin for all fronts. Only the browser has its cookies."""
    ada = User("ada")

    def do_GET(self):
        if self.path == "/me":
            self.answer(*self.ada.page(self.headers.get("Cookie", "")))
        else:
            self.answer(200, [], PAGE.encode())

    def do_POST(self):
        say("ada login")
        self.answer(*self.ada.send("POST", self.path, ""))

    def answer(self, status, cookies, body):
        self.send_response(status)
        self.send_header("Content-Type", "text/html")
        for cookie in cookies:
            self.send_header("Set-Cookie", cookie)
        self.end_headers()
        self.wfile.write(body)

    def handle(self):
        with contextlib.suppress(ConnectionError):  # the browser has aborted its request
            super().handle()

    def log_message(self, *_):
        pass


threading.excepthook = lambda crash: say("FAILED", repr(crash.exc_value))
for life in User("bob").stay, User("cy").stay, User("dee").come_and_go, User("eve").come_and_go:
    threading.Thread(target=life).start()
http.server.ThreadingHTTPServer(("127.0.0.1", 80), Relay).serve_forever()
