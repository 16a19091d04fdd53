"""The conformance suite's application for Flask: python3 flask_app.py PORT."""

from flask import Flask, Response, request

import shared
from keyquorum.flask import (
    Keyquorum, allow_grace, bound_session_required, browser, login_required, recent_login_required, refuse_grace,
)

app = Flask(__name__)
kq = Keyquorum(app)


@app.get("/csrf")
def csrf():
    return {"token": ""}


@app.get("/public")
def public():
    user = browser.user()
    return shared.describe(user) if user else {"user": None}


@app.get("/me")
@app.get("/slow")
@login_required
def me():
    shared.pass_gate(request.args.get("gate"))
    return shared.describe(browser.require()), shared.CACHE_HEADERS


@app.get("/strict")
@refuse_grace
@login_required
def strict():
    return shared.describe(browser.require())


@app.post("/search")
@allow_grace
@login_required
def search():
    return shared.describe(browser.require())


@app.get("/recent")
@recent_login_required(shared.RECENT)
def recent():
    return shared.describe(browser.require())


@app.get("/bound")
@bound_session_required
def bound():
    return shared.describe(browser.require())


@app.post("/login")
def login():
    query = request.args
    user = query.get("user", "")
    claims = shared.claims_of(user, query.get("gate"))
    return shared.describe(
        browser.login(user, claims, remember=query.get("remember") != "0", ttl=shared.ttl(query.get("ttl")))
    )


@app.post("/logout")
def logout():
    return shared.count(browser.logout())


@app.post("/password")
def password():
    user = browser.require().id
    return shared.describe(browser.restart_login(user, shared.claims_of(user)))


@app.post("/role")
def role():
    user = request.args["user"]
    shared.roles[user] = request.args["role"]
    if request.args.get("push") != "1":
        return {}
    return shared.count(kq.client.set_claims(user, {"role": request.args["role"]}))


@app.get("/devices")
def devices():
    return shared.describe_devices(browser.devices())


@app.post("/devices/end")
def end():
    browser.end_session(request.args.get("session", ""))
    return {}


@app.post("/devices/end-others")
def end_others():
    browser.end_other_sessions()
    return {}


@app.get("/events")
def events():
    return Response(shared.events(browser.watch()), mimetype="text/event-stream")


if __name__ == "__main__":
    shared.serve(app)
