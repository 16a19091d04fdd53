"""A site that leaves authentication, CORS and cache control to its proxy. Usage: site.py NODE_URL PORT"""
import html
import itertools
import json
import pathlib
import secrets
import sys
import urllib.parse
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PAGE = pathlib.Path(__file__).with_name("page.html").read_text()
orders = itertools.count(1)


def call(method: str, **message: str) -> dict[str, str]:
    url = f"{sys.argv[1]}/keyquorum.v1.TokenService/{method}"
    request = urllib.request.Request(url, json.dumps(message).encode(), {"Content-Type": "application/json"})
    return json.load(urllib.request.urlopen(request, timeout=30))


class Site(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        user = urllib.parse.unquote(self.headers.get("X-Auth-User", ""))
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        if self.path == "/login":
            token = call("Issue", user=urllib.parse.parse_qs(body)["user"][0], session=secrets.token_hex())["token"]
            cookie = f"__Secure-session={token}; Domain=shop.localhost; Path=/; HttpOnly; Secure; SameSite=Lax"
            self.reply(303, "", {"Location": "/news", "Set-Cookie": cookie})
        elif self.path == "/order":
            text = f"number {next(orders)}, {json.loads(body)['item']} for {user}"
            self.reply(200, json.dumps(text), {"Content-Type": "application/json"})
        elif self.path == "/logout":
            call("Revoke", user=user)
            self.reply(200, '"done"', {"Content-Type": "application/json"})
        elif self.path == "/invoice":  # browsers cache a file this old without being told to
            self.reply(200, f"Invoice for {html.escape(user)}", {"Last-Modified": "Wed, 01 Jan 2020 00:00:00 GMT"})
        else:
            self.reply(200, PAGE.replace("VISITOR", html.escape(user or "guest")), {})

    do_POST = do_OPTIONS = do_GET

    def reply(self, status: int, text: str, headers: dict[str, str]) -> None:
        self.send_response(status)
        for name, value in {"Content-Type": "text/html", **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text.encode())


ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Site).serve_forever()
