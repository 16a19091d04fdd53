"""What the three conformance applications have in common. Anybody can log in as anybody: they are only for tests."""

import socketserver
import sys
import urllib.request
from datetime import timedelta
from wsgiref import simple_server

import keyquorum

CACHE_HEADERS = {"Cache-Control": "public", "CDN-Cache-Control": "max-age=60", "Surrogate-Control": "max-age=60"}
RECENT = timedelta(minutes=5)
roles = {}


def pass_gate(url):
    if url:
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=150).close()


def claims_of(user, gate=None):
    gates = [gate]

    def claims():
        role = roles.get(user, "member")
        if gates:
            pass_gate(gates.pop())
        if role == "banned":
            raise keyquorum.Refused("banned")
        return {"role": role}

    return claims


def ttl(seconds):
    return timedelta(seconds=int(seconds)) if seconds else None


def describe(user):
    return {
        "user": user.id, "session": user.session, "role": user.claims.get("role"), "inGrace": user.in_grace,
        "loggedInAt": user.logged_in_at and user.logged_in_at.isoformat(), "bound": user.bound,
    }


def describe_devices(devices):
    return {"devices": [{name: getattr(d, name) for name in ("session", "label", "current", "bound")} for d in devices]}


def count(result):
    return {"sessions": result.sessions, "note": result.note}


def events(watch):
    with watch:
        yield "data: open\n\n"
        watch.wait_end()


class Server(socketserver.ThreadingMixIn, simple_server.WSGIServer):
    daemon_threads = True
    request_queue_size = 128


class Handler(simple_server.WSGIRequestHandler):
    def log_request(self, *_):
        pass


def serve(app):
    simple_server.make_server("127.0.0.1", int(sys.argv[1]), app, Server, Handler).serve_forever()
