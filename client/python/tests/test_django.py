"""Tests of the example's project, with some more views."""

import asyncio
import os
import runpy
import time
from datetime import timedelta

import django
import pytest
from django.conf import settings
from django.contrib import auth
from django.contrib.auth.decorators import login_required
from django.core import checks
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.db import connection, transaction
from django.http import HttpResponse, JsonResponse, StreamingHttpResponse
from django.test import AsyncClient, Client, override_settings
from django.test.utils import CaptureQueriesContext, setup_test_environment, teardown_test_environment
from django.urls import path, re_path
from django.utils.decorators import method_decorator
from django.views import View

import keyquorum.django
from keyquorum import Misconfigured, Unavailable
from keyquorum.testing import fake_user
from support import ACCESS, DOCS, REFRESH, REFRESH_PATH, REFRESHED, Jar, echo_url, scripted

urlpatterns = []


def cart(request):
    if request.GET:
        request.session["cart"] = request.GET["add"]
    return JsonResponse({"cart": request.session.get("cart")})


def swallow(request):
    try:
        return HttpResponse(str(request.user))
    except Unavailable:
        return HttpResponse("guest")


def login_with(request):
    user = auth.get_user_model().objects.get(username=request.GET["name"])
    auth.login(request, user)
    request.session.set_expiry(0)
    if "password" in request.GET:
        type(user).objects.filter(pk=user.pk).update(password="changed meanwhile")
    return HttpResponse(status=int(request.GET.get("status", 200)))


def in_order(request):
    """Take the steps in the query. Those that end in 2 are for the second user."""
    def claims():
        return keyquorum.django.login_claims(user)

    steps = {
        "auth.login": lambda: auth.login(request, user),
        "auth.logout": lambda: auth.logout(request),
        "pop": lambda: request.session.pop(auth.SESSION_KEY, None),
        "set_keys": lambda: [request.session.__setitem__(key, value) for key, value in [
            (auth.SESSION_KEY, str(user.pk)), (auth.BACKEND_SESSION_KEY, settings.AUTHENTICATION_BACKENDS[0]),
            (auth.HASH_SESSION_KEY, user.get_session_auth_hash()),
        ]],
        "peek": lambda: request.session.get(auth.SESSION_KEY),
        "user": lambda: str(request.user),
        "password": lambda: user.set_password("new") or user.save(),
        "update_hash": lambda: auth.update_session_auth_hash(request, user),
        "delete": request.session.delete,
        "read": lambda: request.session.get("cart"),
        "write": lambda: request.session.update({"cart": "tea"}),
        "login": lambda: request.keyquorum.login(str(user.pk), claims),
        "restart_login": lambda: request.keyquorum.restart_login(str(user.pk), claims),
        "logout": request.keyquorum.logout,
    }
    for step in request.GET["steps"].split():
        user = auth.get_user_model().objects.get(username=request.GET["name"] + "2" * step.endswith("2"))
        steps[step.removesuffix("2")]()
    return HttpResponse(status=int(request.GET.get("status", 200)))


async def asynchronous(request):
    return JsonResponse({"id": await request.session.aget(auth.SESSION_KEY), "data": await request.session.aload()})


def hello(request):
    return HttpResponse(str(request.user))


def write_first(request):
    request.META["writes"].append(1)
    return hello(request)


class Strict(View):
    @method_decorator(keyquorum.django.refuse_grace)
    def get(self, request):
        return hello(request)


@pytest.fixture(scope="module", autouse=True)
def project(tmp_path_factory):
    os.environ["DJANGO_SECRET_KEY"] = "only for tests"
    example = {k: v for k, v in runpy.run_path(DOCS / "examples/django/settings.py").items() if k.isupper()}
    example["DATABASES"]["default"]["NAME"] = tmp_path_factory.mktemp("django") / "db"
    example["TEMPLATES"][0]["DIRS"] = [DOCS / "examples/django/templates"]
    settings.configure(**{
        **example, "ROOT_URLCONF": __name__, "ALLOWED_HOSTS": ["testserver"],
        "PASSWORD_HASHERS": ["django.contrib.auth.hashers.MD5PasswordHasher"],
        "MIGRATION_MODULES": dict.fromkeys(["admin", "auth", "contenttypes", "sessions"]),
    })
    django.setup()
    connection.cursor().execute("PRAGMA synchronous = OFF")
    call_command("migrate", run_syncdb=True, verbosity=0)
    from django.contrib.auth.views import LoginView
    recent = keyquorum.django.recent_login_required(timedelta(minutes=1), "/bouncing/login")
    urlpatterns.extend(runpy.run_path(DOCS / "examples/django/urls.py")["urlpatterns"] + [
        path("cart", cart), path("swallow", swallow), path("login-with", login_with), path("async", asynchronous),
        path("strict", login_required(keyquorum.django.refuse_grace(hello))),
        path("strict-async", keyquorum.django.refuse_grace(asynchronous)),
        path("strict-method", login_required(Strict.as_view())),
        path("search", login_required(keyquorum.django.allow_grace(hello))),
        path("bouncing/login", LoginView.as_view(redirect_authenticated_user=True)),
        path("recent", recent(hello)), path("recent-async", recent(asynchronous)),
        path("bound", keyquorum.django.bound_session_required(hello)), path("write-first", write_first),
        re_path("^_keyquorum/.*/$", hello), path("in-order", in_order),
        path("maybe", lambda request: HttpResponse(str(request.user) if request.GET else "")),
        path("may", lambda request: JsonResponse({"may": request.user.has_perm("auth.view_group")})),
        path("stream", lambda request: request.keyquorum.require() and StreamingHttpResponse(request.META["chunks"])),
    ])


@pytest.fixture
def user(client, ada):
    return auth.get_user_model().objects.create_user(ada, password="old")


@pytest.fixture
def use(monkeypatch):
    return lambda client: monkeypatch.setattr(keyquorum.django.get_client(), "_transport", client._transport)


def login(user, web=None, at="/accounts/login/"):
    web = web or Client()
    assert web.post(at, {"username": user.username, "password": "old"}).status_code == 302
    assert logged_in(web)
    return web


def logged_in(web):
    return {200: True, 302: False}[web.get("/").status_code]


def clone(web):
    copy = Client()
    copy.cookies.load({name: cookie.value for name, cookie in web.cookies.items()})
    return copy


def known_to_keyquorum(web, client):
    return bool(Jar({name: cookie.value for name, cookie in web.cookies.items()}).browser(client).user())


def test_the_stock_views_log_in_and_out(user):
    web = login(user)
    cookie, copy = web.cookies[ACCESS], clone(web)
    assert cookie["httponly"] and cookie["secure"] and cookie["samesite"] == "Lax" and int(cookie["max-age"]) > 0
    assert web.post("/accounts/logout/")["Cache-Control"] == "no-store"
    assert web.cookies[ACCESS].value == web.cookies[REFRESH].value == ""
    assert not logged_in(copy)


@pytest.mark.parametrize("steps, stays", [
    ("login auth.logout", False), ("restart_login auth.logout", False), ("login pop", False),
    ("auth.logout login auth.logout", False), ("auth.login auth.logout", False), ("auth.login logout", False),
    ("logout auth.logout", False), ("auth.logout logout", False), ("auth.logout auth.login logout", False),
    ("auth.logout login", True), ("login auth.logout login", True), ("login user", True),
    ("auth.logout auth.login", True), ("logout auth.login", True), ("login auth.logout auth.login", True),
    ("auth.logout login pop", False), ("peek password restart_login user", True),
])
def test_the_last_login_or_logout_of_a_request_counts(user, client, steps, stays):
    web = login(user)
    before = clone(web)
    assert web.get("/in-order", {"name": user.username, "steps": steps}).status_code == 200
    assert logged_in(web) == stays and not known_to_keyquorum(before, client)
    assert len(Jar().login(client, str(user.pk)).browser(client).devices()) == 1 + stays


@pytest.mark.parametrize("before, steps, suffix, cart", [
    ("", "auth.login logout login2", "2", None), ("", "auth.login login2", "2", None),
    ("", "auth.login write logout", None, None), ("", "login write logout", None, None),
    ("", "login write pop", None, None), ("", "user login pop", None, None),
    ("", "write login", "", "tea"), ("", "login logout write", None, "tea"),
    ("auth.login", "user write logout", None, None),
    ("auth.login write", "read logout auth.login2", "2", None), ("auth.login write", "write login2", "2", None),
    ("auth.login write", "user read login2 auth.login2", "2", None),
    ("auth.login write", "write restart_login", "", "tea"), ("auth.login", "auth.logout write", None, "tea"),
    ("auth.login write", "read restart_login", "", "tea"), ("auth.login write", "read delete logout", None, None),
    ("write", "login", "", "tea"), ("auth.login write", "set_keys2", "2", None),
    ("auth.login write", "set_keys", "", "tea"),
])
def test_a_users_data_does_not_pass_to_somebody_else(user, before, steps, suffix, cart):
    type(user).objects.create_user(user.username + "2", password="old")
    web = Client()
    for request in before, steps:
        assert web.get("/in-order", {"name": user.username, "steps": request}).status_code == 200
    assert web.get("/maybe?ask").content.decode() == ("AnonymousUser" if suffix is None else user.username + suffix)
    assert web.get("/cart").json() == {"cart": cart}


@pytest.mark.parametrize("before, steps", [
    ("auth.login write", "read logout"), ("auth.login write", "read pop"), ("auth.login write", "read login2"),
    ("write", "login"), ("write", "user login auth.login"),
])
def test_old_cookies_do_not_reach_the_data_after_a_change_of_user(user, before, steps):
    type(user).objects.create_user(user.username + "2", password="old")
    web = Client()
    web.get("/in-order", {"name": user.username, "steps": before})
    copy = clone(web)
    web.get("/in-order", {"name": user.username, "steps": steps})
    web.get("/cart?add=milk")
    assert copy.get("/cart").json() == {"cart": None} and web.get("/cart").json() == {"cart": "milk"}


@pytest.mark.parametrize("steps, call", [
    ("logout auth.logout", "logout"), ("auth.login login", "login"), ("user password update_hash login", "login"),
])
def test_the_middleware_does_not_repeat_a_login_or_logout(user, monkeypatch, steps, call):
    web, transport, calls = login(user), keyquorum.django.get_client()._transport, []
    post = transport.post
    monkeypatch.setattr(transport, "post", lambda name, *more: calls.append(name) or post(name, *more))
    web.get("/in-order", {"name": user.username, "steps": steps})
    assert [name for name in calls if "log" in name] == [call]


def test_what_a_login_through_keyquorum_leaves_in_the_session_store(user):
    type(user).objects.create_user(user.username + "2", password="old")
    web = Client()
    web.get("/in-order", {"name": user.username, "steps": "login"})
    assert settings.SESSION_COOKIE_NAME not in web.cookies
    web.get("/cart?add=tea")
    store = web.session
    web.get("/in-order", {"name": user.username, "steps": "user login2"})
    assert not store.exists(store.session_key)


def test_a_view_that_fails_after_a_login_through_keyquorum_keeps_the_guests_data(user):
    web = Client()
    web.get("/cart?add=tea")
    web.get("/in-order", {"name": user.username, "steps": "login", "status": 500})
    assert web.get("/cart").json() == {"cart": "tea"}


def test_a_guarded_page_queries_only_the_user(user):
    web = login(user)
    with CaptureQueriesContext(connection) as queries:
        assert "Cookie" in web.get("/")["Vary"]
    assert len(queries) == 1 and "auth_user" in queries[0]["sql"]
    assert auth.SESSION_KEY not in web.session


def test_a_call_that_is_sent_ahead_answers_only_its_own_request(user):
    web, other = login(user), login(type(user).objects.create_user(user.username + "2", password="old"))
    other.handler = web.handler  # one middleware
    for _ in range(2):
        assert web.get("/maybe?ask").content.decode() == user.username
        assert web.get("/maybe").wsgi_request.keyquorum._asked_at
        assert other.get("/maybe?ask").content.decode() == user.username + "2"
        assert other.get("/maybe?ask").wsgi_request.keyquorum._asked_at
    web.get("/maybe")
    assert not web.get("/maybe").wsgi_request.keyquorum._asked_at


def test_the_admin_site(user, client):
    user.is_staff = user.is_superuser = True
    user.save()
    call_command("check")
    web = login(user, at="/admin/login/")
    assert web.post("/admin/auth/group/add/", {"name": user.username}).status_code == 302
    copy = clone(web)
    web.post(f"/admin/auth/user/{user.pk}/password/", {"password1": "new", "password2": "new"})
    assert web.get("/admin/").status_code == 200 and not logged_in(copy)
    copy = clone(web)
    web.post("/admin/logout/")
    assert not known_to_keyquorum(copy, client)


def test_a_changed_password_keeps_only_this_browser(user, client):
    web, phone = Client(), login(user)
    web.post(f"/login-with?name={user.username}")
    web.get("/cart?add=tea")
    copy = clone(web)
    web.post("/accounts/password_change/", {"old_password": "old", "new_password1": "new", "new_password2": "new"})
    assert logged_in(web) and web.get("/cart").json() == {"cart": "tea"}
    assert web.cookies[REFRESH].value and not web.cookies[REFRESH]["max-age"]
    assert not known_to_keyquorum(copy, client) and not known_to_keyquorum(phone, client)


@pytest.mark.parametrize("change", [{"password": "other"}, {"is_active": False}])
def test_a_changed_user_is_logged_out(user, client, change):
    web = login(user)
    user.first_name = "Ada"
    user.save()
    assert known_to_keyquorum(web, client)
    vars(user).update(change)
    with transaction.atomic():
        user.save()
        assert not known_to_keyquorum(web, client)
        concurrent = Jar().login(client, str(user.pk))
    assert concurrent.browser(client).user() is None


@pytest.mark.parametrize("change", [{"password": "other"}, {"is_active": False}])
def test_a_change_without_signals_is_noticed_too(user, change):
    web = login(user)
    type(user).objects.filter(pk=user.pk).update(**change)
    assert not logged_in(web)


def test_a_deleted_user_is_logged_out(user, client):
    web = login(user)
    user.delete()
    assert not known_to_keyquorum(web, client)


def test_a_changed_group_counts_at_once(user):
    from django.contrib.auth.models import Permission
    web, group = login(user), user.groups.create(name=user.username)
    group.permissions.add(Permission.objects.get(codename="view_group"))
    assert web.get("/may").json() == {"may": True}
    user.groups.clear()
    assert web.get("/may").json() == {"may": False}


@pytest.mark.parametrize("engine", ["db", "cache", "signed_cookies"])
def test_session_data_does_not_outlive_a_logout_elsewhere(user, client, engine):
    with override_settings(SESSION_ENGINE=f"django.contrib.sessions.backends.{engine}"):
        web = Client()
        web.get("/cart?add=tea")
        assert login(user, web).get("/cart").json() == {"cart": "tea"}
        client.end_all_sessions(str(user.pk))
        assert web.get("/cart").json() == {"cart": None}


def test_another_user_gets_neither_the_data_nor_the_old_session(user):
    web = login(user)
    web.get("/cart?add=tea")
    copy = clone(web)
    login(type(user).objects.create_user(user.username + "2", password="old"), web)
    assert web.get("/cart").json() == {"cart": None} and not logged_in(copy)


def test_a_stored_login_of_djangos_own_sessions_does_not_count(user):
    web = Client()
    web.force_login(user)
    assert not logged_in(web)


@pytest.mark.parametrize("query, status", [("password", 403), ("status=500", 500)])
def test_no_login_after_a_new_password_or_a_failure(user, client, query, status):
    response = Client().post(f"/login-with?name={user.username}&{query}")
    assert response.status_code == status and ACCESS not in response.cookies
    assert client.set_claims(str(user.pk), {}).sessions == 0


def test_the_password_is_compared_again_after_the_commit(user, client, monkeypatch):
    def claims(*_):
        type(user).objects.filter(pk=user.pk).update(password="changed meanwhile")
        return {}

    monkeypatch.setattr(keyquorum.django.SessionMiddleware, "claims", claims)
    assert Client().post(f"/login-with?name={user.username}").status_code == 403
    assert client.set_claims(str(user.pk), {}).sessions == 0


def test_changed_claims_keep_the_login(user):
    web = login(user)
    assert keyquorum.django.set_claims(user, {"role": "admin"}).sessions == 1
    response = web.get("/")
    assert response.wsgi_request.keyquorum.user().claims["role"] == "admin" and ACCESS in response.cookies
    assert response.status_code == 200


def test_a_new_secret_key_is_no_new_password(user, monkeypatch):
    web, phone, old = login(user), login(user), user.get_session_auth_hash()
    monkeypatch.setattr(type(user), "get_session_auth_fallback_hash", lambda _: [old], raising=False)
    request = web.get("/").wsgi_request
    with override_settings(SECRET_KEY="another"):
        request.session[auth.HASH_SESSION_KEY] = user.get_session_auth_hash()  # as get_user does since Django 4.1.8
        keyquorum.django.SessionMiddleware(print).process_response(request, HttpResponse())
        assert logged_in(web)
    assert logged_in(phone)


def test_an_outage_is_no_logout(user, client, down, use):
    web = login(user)
    web.get("/cart?add=tea")
    use(down)
    for response in web.get("/"), web.get("/swallow"), web.get("/cart"), web.post("/accounts/logout/"):
        assert (response.status_code, list(response.cookies)) == (503, [])
    assert Client().post(f"/login-with?name={user.username}").status_code == 503
    use(client)
    assert logged_in(web) and web.get("/cart").json() == {"cart": "tea"}


def test_an_outage_refuses_a_new_password(user, down, use):
    use(down)
    user.set_password("new")
    for change in user.save, user.delete:
        with pytest.raises(Unavailable):
            change()
    assert type(user).objects.get(pk=user.pk).check_password("old")


def test_a_session_over_its_budget_keeps_its_data(user, client, use):
    web = login(user)
    web.get("/cart?add=tea")
    with scripted({"guest": True, "refusal": {"status": 503}}) as (busy, _):
        use(busy)
        assert web.get("/cart").json() == {"cart": None}
    use(client)
    assert web.get("/cart").json() == {"cart": "tea"}


@pytest.mark.parametrize("delay, cookies", [(0, [ACCESS, REFRESH]), (100, [ACCESS])])
def test_a_stream_has_the_refresh_cookie_unless_it_begins_late(use, monkeypatch, delay, cookies):
    def chunks():
        monkeypatch.setattr(time, "time", lambda later=time.time() + delay: later)
        yield from "ab"

    with scripted(REFRESHED) as (client, _):
        use(client)
        response = Client(HTTP_COOKIE="a=b").get("/stream", chunks=chunks())
    assert (list(response.cookies), response.getvalue()) == (cookies, b"ab")


def test_a_sibling_subdomain_cannot_write(user):
    web = login(user, Client())
    web.handler.enforce_csrf_checks = True
    headers = {"HTTP_ORIGIN": "http://blog.testserver", "HTTP_X_CSRFTOKEN": web.cookies["csrftoken"].value}
    assert web.post("/accounts/logout/", **headers).status_code == 403
    assert web.post("/accounts/logout/", **{**headers, "HTTP_ORIGIN": "http://testserver", "HTTP_HOST": "testserver"})
    assert not logged_in(web)


def test_under_asgi(user, client):
    web = AsyncClient()
    web.cookies = login(user).cookies
    assert asyncio.run(web.get("/async")).json()["id"] == str(user.pk)
    client.end_all_sessions(str(user.pk))
    assert asyncio.run(web.get("/async")).json() == {"id": None, "data": {}}


def test_a_fake_user(user, down, use):
    use(down)
    with fake_user(str(user.pk), keyquorum.django.login_claims(user)):
        assert logged_in(Client())
    with fake_user(None) as fake:
        login(user)
        assert fake.user == str(user.pk)


def test_a_test_run_logs_no_real_user_out(user):
    web = login(user)
    setup_test_environment()
    try:
        user.set_password("new")
        with pytest.raises(Misconfigured, match="KEYQUORUM_LIVE_TESTS"):
            user.save()
        with fake_user(None):
            keyquorum.django.get_client().end_all_sessions(str(user.pk))
        with override_settings(KEYQUORUM_LIVE_TESTS=True):
            assert logged_in(web)
    finally:
        teardown_test_environment()


class Subclass(keyquorum.django.SessionMiddleware):
    pass


OURS, STOCK = "keyquorum.django.SessionMiddleware", "django.contrib.sessions.middleware.SessionMiddleware"


@pytest.mark.parametrize("middleware, warnings", [
    ([OURS], []),
    ([f"{__name__}.Subclass", f"{__name__}.cart", "no.such.Middleware"], []),
    ([], ["keyquorum.W001"]),
    ([STOCK], ["keyquorum.W001"]),
    ([OURS, STOCK], ["keyquorum.W002"]),
    ([STOCK, OURS], ["keyquorum.W002"]),
])
def test_check_warns_of_a_half_done_setup(middleware, warnings):
    with override_settings(MIDDLEWARE=middleware):
        assert [message.id for message in checks.run_checks(tags=[checks.Tags.security])] == warnings


def in_grace(user):
    return faked(user, in_grace=True)


def eager(get_response):
    """A middleware that wants the user before the view is known."""
    return lambda request: str(request.user) and get_response(request)


@pytest.mark.parametrize("more", [[], [f"{__name__}.eager"]])
def test_views_and_the_admin_site_refuse_grace(user, more):
    type(user).objects.filter(pk=user.pk).update(is_staff=True)
    with override_settings(MIDDLEWARE=settings.MIDDLEWARE + more):
        for page in "/strict", "/strict-async", "/strict-method", "/admin/":
            with in_grace(user):
                response = Client().get(page)
                assert (page, response.status_code, list(response.cookies)) == (page, 503, [])
            with fake_user(str(user.pk), keyquorum.django.login_claims(user)):
                assert Client().get(page).status_code == 200


def test_reads_in_grace_keep_the_login_and_the_data(user):
    web = Client()
    with in_grace(user) as fake:
        web.get("/cart?add=tea")
        assert logged_in(web) and web.get("/accounts/login/").status_code == web.post("/search").status_code == 200
        assert web.post("/").status_code == web.post("/cart").status_code == 503
        assert web.get("/cart").json() == {"cart": "tea"} and not fake.calls


@pytest.mark.parametrize("page", ["/accounts/logout/", "/admin/logout/"])
def test_a_logout_in_grace_reaches_the_gateway(user, page):
    type(user).objects.filter(pk=user.pk).update(is_staff=True)
    with in_grace(user) as fake:
        Client().post(page)
        assert fake.calls == [("logout", {})]


def test_a_new_secret_key_waits_for_the_end_of_grace(user, monkeypatch):
    old = user.get_session_auth_hash()
    monkeypatch.setattr(type(user), "get_session_auth_fallback_hash", lambda _: [old], raising=False)
    with in_grace(user) as fake:
        request = Client().get("/").wsgi_request
        with override_settings(SECRET_KEY="another"):
            request.session[auth.HASH_SESSION_KEY] = user.get_session_auth_hash()
            response = keyquorum.django.SessionMiddleware(print).process_response(request, HttpResponse())
        assert response.status_code == 200 and not fake.calls


def test_a_missing_variable_is_reported_by_a_server_and_not_by_a_command(use, monkeypatch, caplog):
    monkeypatch.delenv("KEYQUORUM_APP_URL", raising=False)
    use(keyquorum.Client())
    call_command("check")
    assert not caplog.text
    get_wsgi_application()
    assert "KEYQUORUM_APP_URL" in caplog.text


def faked(user, **options):
    return fake_user(str(user.pk), keyquorum.django.login_claims(user), **options)


@pytest.mark.parametrize("page", ["/recent", "/recent-async"])
def test_an_old_login_is_repeated_without_a_loop(user, page):
    web = Client(HTTP_ACCEPT="text/html")
    with fake_user(None):
        assert web.get(page).url == f"/bouncing/login?next={page}"
    with faked(user, login_age=timedelta(minutes=2)):
        assert "max_age" in Client().get(page)["WWW-Authenticate"]
        assert Client().get("/bouncing/login").status_code == 302
        response = web.get(page, follow=True)
        assert (response.status_code, response.redirect_chain) == (200, [(f"/bouncing/login?next={page}", 302)])
        assert logged_in(web)
        response = web.post("/bouncing/login", {"username": user.username, "password": "old", "next": page})
        assert response.url == page and web.get(page).status_code == 200


def test_a_repeated_login_of_another_user_gets_no_data(user):
    web, other = Client(HTTP_ACCEPT="text/html"), type(user).objects.create_user(user.username + "2", password="old")
    with faked(user, login_age=timedelta(minutes=2)):
        web.get("/cart?add=tea")
        login(other, web, at=web.get("/recent").url)
        assert web.get("/cart").json() == {"cart": None}


def test_an_unbound_session_is_not_sent_to_the_login_page(user):
    web = Client(HTTP_ACCEPT="text/html")
    with fake_user(None):
        assert web.get("/bound").url == "/accounts/login/?next=/bound"
    with faked(user):
        assert "acr_values" in web.get("/bound")["WWW-Authenticate"]
    with faked(user, bound=True):
        assert web.get("/bound").status_code == 200


class OwnErrorPage(keyquorum.django.SessionMiddleware):
    def refuse(self, request, error):
        return HttpResponse("sorry", status=error.status)


def test_a_devices_paths_pass_no_other_check(use, caplog):
    middleware = [f"{__name__}.OwnErrorPage", "django.middleware.common.CommonMiddleware", *settings.MIDDLEWARE[2:]]
    with scripted(echo_url) as (client, calls), override_settings(
        MIDDLEWARE=middleware, FORCE_SCRIPT_NAME="/shop", SESSION_SAVE_EVERY_REQUEST=True,
    ):
        use(client)
        web = Client(enforce_csrf_checks=True, HTTP_COOKIE="sessionid=abcdefghijk")
        response = web.post(REFRESH_PATH, HTTP_HOST="not.allowed", HTTP_SEC_FETCH_SITE="cross-site")
        assert (response.content.decode(), response["Secure-Session-Challenge"]) == ("/shop" + REFRESH_PATH, '"c"')
        assert len(calls) == 1 and not response.cookies and not caplog.text
        assert web.get("/swallow?a=%2F")["Location"] == "/shop/swallow?a=%2F"


def test_a_write_is_redirected_before_it_begins(user, use, down):
    web, writes = Client(HTTP_COOKIE="a=b"), []
    with faked(user, bound=True):
        assert logged_in(web)
    with scripted(echo_url) as (client, _):
        use(client)
        assert web.post("/write-first", writes=writes).status_code == 307 and not writes
    use(down)
    assert web.post("/maybe").status_code == 200


@pytest.mark.parametrize("needs_proof, left", [(True, "tea"), (False, None)])
def test_copied_cookies_of_a_bound_session_do_not_delete_its_data(user, use, needs_proof, left):
    web = Client()
    with faked(user):
        web.get("/cart?add=tea")
    with scripted({"guest": True, "needsProof": needs_proof}) as (client, _):
        use(client)
        assert clone(web).get("/cart").json() == {"cart": None}
    with faked(user):
        assert web.get("/cart").json() == {"cart": left}
