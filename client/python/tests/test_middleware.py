import time
from datetime import timedelta
from wsgiref.util import setup_testing_defaults
from wsgiref.validate import validator

import fastapi
import flask
import pytest
from fastapi.testclient import TestClient
from starlette.websockets import WebSocketDisconnect
from werkzeug.middleware.proxy_fix import ProxyFix

import keyquorum.fastapi
import keyquorum.flask
from keyquorum import Client, Error, Misconfigured, Unauthenticated, wsgi
from keyquorum.testing import fake_user
from support import ACCESS, REFRESH, REFRESH_PATH, REFRESHED, Jar, cookie_names, echo_url, scripted

MINUTE = timedelta(minutes=1)


def flask_site(client):
    app, browser = flask.Flask(__name__), keyquorum.flask.browser
    keyquorum.flask.Keyquorum(app, client)
    app.add_url_rule("/open", "open", lambda: {}, methods=["GET", "POST"])
    guard, allow, refuse = keyquorum.flask.login_required, keyquorum.flask.allow_grace, keyquorum.flask.refuse_grace
    me = guard(lambda: {"id": browser.user().id})
    for name, view in dict(
        me=me, search=allow(me), strict=refuse(me), late=guard(refuse(lambda: {})), both=refuse(allow(me)),
        recent=keyquorum.flask.recent_login_required(MINUTE)(me), bound=keyquorum.flask.bound_session_required(me),
    ).items():
        app.add_url_rule(f"/{name}", name, view, methods=["GET", "POST"])
    app.add_url_rule("/optional", "optional", lambda: {"guest": not browser.user()})
    app.add_url_rule("/logout", "logout", lambda: vars(browser.logout()), methods=["POST"])
    return app.test_client(use_cookies=False)


def fastapi_site(client):
    app, kq = fastapi.FastAPI(), keyquorum.fastapi
    app.add_middleware(kq.Middleware, client=client)
    app.add_api_route("/open", lambda: {}, methods=["GET", "POST"])
    guard, allow, refuse = map(fastapi.Depends, (kq.required_user, kq.allow_grace, kq.refuse_grace))
    for name, first in dict(me=[], search=[allow], strict=[refuse], late=[guard, refuse], both=[refuse, allow]).items():
        app.add_api_route(f"/{name}", lambda user=guard: user, methods=["GET", "POST"], dependencies=first)
    app.get("/recent")(lambda user=fastapi.Depends(kq.recent_user(MINUTE)): user)
    app.get("/bound")(lambda user=fastapi.Depends(kq.bound_user): user)
    app.get("/optional")(lambda user=fastapi.Depends(kq.optional_user): {"guest": not user})
    app.post("/logout")(lambda browser=fastapi.Depends(kq.current_browser): browser.logout())

    @app.websocket("/socket")
    async def socket(websocket: fastapi.WebSocket, browser=fastapi.Depends(kq.current_browser)):
        with await browser.awatch() as watch:
            await websocket.accept()
            await websocket.send_text(await watch.await_end(30))

    return TestClient(app, base_url="http://localhost")


@pytest.fixture(params=[flask_site, fastapi_site])
def site(request):
    return request.param


def test_a_guard_refreshes_and_refuses(site, client, ada):
    web, jar = site(client), Jar().login(client, ada)
    response = web.get("/me", headers={"Cookie": f"{REFRESH}={jar[REFRESH]}"})
    assert ada in response.text and ACCESS in response.headers["Set-Cookie"] and "eyJ" not in response.text
    assert response.headers["Cache-Control"] == "no-store"
    assert web.post("/logout", headers={"Cookie": jar.header}).status_code == 200
    response = web.get("/me", headers={"Cookie": jar.header})
    assert (response.status_code, response.headers["WWW-Authenticate"][:6]) == (401, "Bearer")
    assert "true" in web.get("/optional", headers={"Cookie": jar.header}).text


def test_an_outage_is_no_logout(site, down):
    web, headers = site(down), {"Cookie": f"{ACCESS}=a"}
    for call, path in (web.get, "/me"), (web.get, "/optional"), (web.post, "/logout"):
        response = call(path, headers=headers)
        assert (response.status_code, response.headers["Retry-After"]) == (503, "1")
        assert "Set-Cookie" not in response.headers
    assert web.get("/open", headers=headers).status_code == 200


@pytest.mark.parametrize("guest, optional", [(False, 503), (True, 200)])
def test_the_gateways_refusal_is_passed_on(site, guest, optional):
    with scripted({"guest": guest, "refusal": {"status": 503, "headers": [["Retry-After", "7"]]}}) as (client, _):
        web = site(client)
        assert web.get("/me", headers={"Cookie": "a=b"}).headers["Retry-After"] == "7"
        assert web.get("/optional", headers={"Cookie": "a=b"}).status_code == optional


def test_cross_origin_writes_are_refused(site):
    web = site(Client(trusted_origins=["https://friend.example"]))
    for fetch_site, origin, status in [
        ("", "", 200), ("same-origin", "null", 200), ("none", "", 200), ("", "http://localhost", 200),
        ("cross-site", "https://friend.example", 200), ("same-site", "http://blog.localhost", 403),
        ("cross-site", "", 403), ("", "http://blog.localhost", 403), ("", "http://localhost:81", 403),
        ("", "null", 403),
    ]:
        headers = {"Sec-Fetch-Site": fetch_site, "Origin": origin}
        assert web.post("/open", headers=headers).status_code == status, headers
        assert web.get("/open", headers=headers).status_code == 200


def test_a_fake_user(site, down):
    with fake_user("ada"):
        assert "ada" in site(down).get("/me").text
    with fake_user(None):
        assert site(down).get("/me").status_code == 401


def test_websockets(client, down, ada):
    cookie = Jar().login(client, ada).header
    for via, origin, code in (client, "http://blog.testserver", 1008), (down, "", 1013):
        with pytest.raises(WebSocketDisconnect) as caught:
            with fastapi_site(via).websocket_connect("/socket", headers={"cookie": cookie, "origin": origin}) as socket:
                socket.receive_text()
        assert getattr(caught.value, "status_code", caught.value.code) in (code, {1008: 403, 1013: 503}[code])
    with fastapi_site(client).websocket_connect("/socket", headers={"cookie": cookie}) as socket:
        client.end_all_sessions(ada)
        assert socket.receive_text() == "ended"


def test_flask_can_redirect_a_guest(down):
    web = flask_site(down)
    web.application.register_error_handler(Unauthenticated, lambda _: flask.redirect("/login"))
    assert web.get("/me").status_code == 302
    assert web.get("/me", headers={"Cookie": "a=b"}).status_code == 503


def test_a_fake_user_meets_demands_or_not(site, down):
    web = site(down)
    with fake_user("ada"):
        assert web.get("/recent").status_code == 200
        assert "acr_values" in web.get("/bound").headers["WWW-Authenticate"]
    with fake_user("ada", login_age=2 * MINUTE, bound=True):
        assert "max_age" in web.get("/recent").headers["WWW-Authenticate"]
        assert web.get("/bound").status_code == 200


@pytest.mark.parametrize("max_age", [None, 300, timedelta(0), print])
@pytest.mark.parametrize("guard", [keyquorum.flask.recent_login_required, keyquorum.fastapi.recent_user])
def test_a_wrong_age_is_refused_at_once(guard, max_age):
    with pytest.raises(Misconfigured, match="timedelta"):
        guard(max_age)


def test_flasks_handlers_get_neither_a_demand_as_a_guest_nor_a_redirect():
    with scripted(echo_url) as (client, _):
        web = flask_site(client)
        web.application.register_error_handler(Unauthenticated, lambda _: flask.redirect("/login"))
        web.application.register_error_handler(Error, lambda error: ("ours", error.status))
        assert web.get("/me", headers={"Cookie": "a=b"}).headers["Location"] == "/me"
        with fake_user("ada", login_age=2 * MINUTE):
            assert web.get("/recent").status_code == web.get("/bound").status_code == 401


@pytest.mark.parametrize("status", [400, 401, 500, 503])
def test_a_failed_call_does_not_end_a_binding(site, status):
    with scripted({"error": {"code": "any"}}, status) as (client, _):
        assert site(client).post(REFRESH_PATH).status_code == 503


def test_flask_below_a_prefix():
    with scripted(echo_url) as (client, _):
        web = flask_site(client)
        base = "https://shop.test:8443/shop"
        assert web.post(REFRESH_PATH, base_url=base).text == base + REFRESH_PATH
        middleware = web.application.wsgi_app
        middleware.app = ProxyFix(middleware.app, x_prefix=1)
        response = web.get("/me?a=%2F+b", headers={"Cookie": "a=b", "X-Forwarded-Prefix": "/a?b"})
        assert response.headers["Location"] == "/a%3Fb/me?a=%2F+b"


def test_fastapi_below_a_prefix():
    with scripted(echo_url) as (client, _):
        outer = fastapi.FastAPI()
        outer.mount("/shöp", fastapi_site(client).app)
        web = TestClient(outer)
        assert web.post("/shöp" + REFRESH_PATH).text == "/sh%C3%B6p" + REFRESH_PATH
        response = web.get("/shöp/me?a=%2F+b", headers={"Cookie": "a=b"}, follow_redirects=False)
        assert response.headers["Location"] == "/sh%C3%B6p/me?a=%2F+b"


def test_a_websocket_that_needs_a_refresh_is_not_logged_out():
    with scripted(echo_url) as (client, _), pytest.raises(WebSocketDisconnect) as caught:
        with fastapi_site(client).websocket_connect("/socket", headers={"cookie": "a=b"}) as socket:
            socket.receive_text()
    assert getattr(caught.value, "status_code", caught.value.code) in (1013, 307)


def call_wsgi(app, client):
    environ, heads = {"HTTP_COOKIE": "a=b", "QUERY_STRING": ""}, []
    setup_testing_defaults(environ)
    body = validator(wsgi.Middleware(app, client))(environ, lambda *head: heads.append(head))
    list(body)
    body.close()
    return heads[0]


@pytest.mark.parametrize("delay, cookies", [(0, [REFRESH, ACCESS]), (100, [ACCESS])])
def test_wsgi_decides_when_the_body_begins(monkeypatch, delay, cookies):
    def body():
        yield b""
        monkeypatch.setattr(time, "time", lambda later=time.time() + delay: later)
        yield b"text"

    def app(environ, start_response):
        environ["keyquorum"].require()
        start_response("200 OK", [("Content-Type", "text/plain")])
        return body()

    with scripted(REFRESHED) as (client, _):
        assert cookie_names(call_wsgi(app, client)[1]) == cookies


def test_wsgi_refuses_in_a_generator(down):
    def app(environ, start_response):
        start_response("200 OK", [("Content-Type", "text/plain")])
        yield environ["keyquorum"].require().id.encode()

    assert call_wsgi(app, down)[0] == "503 Service Unavailable"


@pytest.mark.parametrize("method, path, headers, status", [
    ("get", "/me?payment_method=card&q=_method&%zz", {}, 200), ("get", "/me?a=1;%5Fmethod=PUT", {}, 503),
    ("get", "/me", {"X-HTTP-Method-Override": "PUT"}, 503), ("get", "/me", {"Upgrade": "websocket"}, 503),
    ("post", "/me", {}, 503), ("post", "/search", {}, 200), ("get", "/strict", {}, 503), ("get", "/late", {}, 503),
    ("post", "/both", {}, 503),
])
def test_grace(site, down, method, path, headers, status):
    web = site(down)
    with fake_user("ada", in_grace=True):
        assert getattr(web, method)(path, headers=headers).status_code == status
    with fake_user("ada"):
        assert getattr(web, method)(path, headers=headers).status_code == 200


def test_a_websocket_has_no_grace(down):
    with fake_user("ada", in_grace=True), pytest.raises(WebSocketDisconnect) as caught:
        with fastapi_site(down).websocket_connect("/socket") as socket:
            socket.receive_text()
    assert getattr(caught.value, "status_code", caught.value.code) in (1013, 503)


def test_a_missing_variable_is_reported_at_the_start(site, app_env, monkeypatch, caplog):
    for name in "KEYQUORUM_APP_URL", "KEYQUORUM_APP_SECRET":
        monkeypatch.delenv(name, raising=False)
    for name in "KEYQUORUM_APP_URL", "KEYQUORUM_APP_SECRET":
        assert site(Client()).get("/open").status_code == 200
        assert name in caplog.text
        monkeypatch.setenv(name, app_env[name])
        caplog.clear()
    site(Client()).get("/open")
    assert not [record for record in caplog.records if record.name == "keyquorum"]
