"""A web application with login and logout, for Python 3.11 or later. See docs/guides/gateway.md."""
import html, http.client, json, logging, os, secrets, ssl, urllib.parse, urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

LOG_IN = """<form method=post action=/login>
<input name=user> <input name=password type=password> <button>Log in</button></form>"""
LOG_OUT = "<form method=post action=/logout><button>Log out</button></form>"
TLS = ssl.create_default_context(cafile=os.environ.get("KEYQUORUM_TLS_CA"))

def call(method, message, seconds):
    """Returns the response of the first node that has one, or None."""
    token = os.environ.get("KEYQUORUM_API_TOKEN", "")
    headers = {"Content-Type": "application/json", "Authorization": "Bearer " + token}
    for node in os.environ.get("KEYQUORUM_ADDR", "http://127.0.0.1:7400").split(","):
        try:
            url = f"{node}/keyquorum.v1.{method}"
            request = urllib.request.Request(url, json.dumps(message).encode(), headers)
            return json.load(urllib.request.urlopen(request, timeout=seconds, context=TLS))
        except urllib.error.HTTPError as error:
            logging.error("%s at %s: %s", method, node, error.read())
        except Exception as error:
            logging.error("%s at %s: %s", method, node, error)

def cookies(access, refresh, seconds):
    attributes = f"Max-Age={seconds}; Path=/; HttpOnly; Secure; SameSite=Lax"
    return [("Set-Cookie", f"__Host-session={access}; {attributes}"),
            ("Set-Cookie", f"__Host-refresh={refresh}; {attributes}")]

def log_in(user, password):
    if (user, password) != ("ada", "lovelace"):  # look into your own database here
        return 401, "Wrong name or password." + LOG_IN
    response = call("LoginService/Login", {"user": user, "requestId": secrets.token_urlsafe()}, 10)
    if not response:
        return 503, "Please try again." + LOG_IN
    return 303, "", ("Location", "/"), *cookies(response["token"], response["refreshToken"], 30 * 86400)

def log_out(user, session):
    if not call("TokenService/Revoke", {"user": user, "session": session}, 30):
        return 503, "You may still be logged in. Please try again." + LOG_OUT
    return 303, "", ("Location", "/login"), *cookies("", "", 0)

def guard(method, path, headers):
    """Returns the gateway's status (200, 401, 403 or 503), the user, the session and refreshed cookies."""
    question = {"Cookie": headers.get("Cookie", ""), "X-Forwarded-Method": method,
                "X-Forwarded-Host": headers.get("Host", ""), "X-Forwarded-Uri": path}
    try:
        gateway = http.client.HTTPConnection("127.0.0.1:7480", timeout=15)
        gateway.request("GET", "/auth", headers=question)
        response = gateway.getresponse()
        identity = (response.headers.get(name, "") for name in ("X-Auth-User", "X-Auth-Session"))
        lines = map(response.headers.get, ("Keyquorum-Cookie", "Keyquorum-Refresh-Cookie"))
        return response.status, *map(urllib.parse.unquote, identity), [("Set-Cookie", line) for line in lines if line]
    except Exception as error:
        logging.error("the gateway: %s", error)
        return 503, "", "", []

class Shop(BaseHTTPRequestHandler):
    def page(self):
        if self.command == "POST" and self.headers.get("Sec-Fetch-Site") == "cross-site":
            return 403, "This came from another site."
        if self.path == "/login" and self.command == "POST":
            if int(self.headers["Content-Length"]) not in range(10000):
                return 413, "This is too long."
            form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
            return log_in(form.get("user"), form.get("password"))
        if self.path == "/login":
            return 200, LOG_IN
        status, user, session, refreshed = guard(self.command, self.path, self.headers)
        if status == 401:
            return 303, "", ("Location", "/login")
        if status == 403:
            return 403, "You may not see this page."
        if status != 200:
            return 503, "You may still be logged in. Please try again."
        if not user:
            return 200, "Hello, guest." + LOG_IN
        if self.path == "/logout" and self.command == "POST":
            return log_out(user, session)
        return 200, f"Hello, {html.escape(user)}." + LOG_OUT, *refreshed

    def do_GET(self):
        status, text, *headers = self.page()
        self.send_response(status)
        for name, value in [("Content-Type", "text/html; charset=utf-8"), ("Cache-Control", "no-store"), *headers]:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text.encode())

    do_POST = do_GET

ThreadingHTTPServer(("127.0.0.1", 3000), Shop).serve_forever()
