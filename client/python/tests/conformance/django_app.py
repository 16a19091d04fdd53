"""The conformance suite's application for Django: python3 django_app.py PORT.

It logs in and out with the functions of django.contrib.auth, as the stock views do.
"""

import secrets

from django.conf import settings
from django.contrib import auth
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.db.backends.signals import connection_created
from django.http import JsonResponse, StreamingHttpResponse
from django.middleware.csrf import get_token
from django.urls import path

import keyquorum.django
import shared


class Sessions(keyquorum.django.SessionMiddleware):
    def claims(self, request, user):
        return request.claims()

    def login_options(self, request):
        return {"ttl": shared.ttl(request.GET.get("ttl"))}


def person(name):
    return auth.get_user_model().objects.get_or_create(name=name)[0]


def public(request):
    user = request.keyquorum.user()
    return JsonResponse({"user": request.user.pk, "inGrace": bool(user and user.in_grace)})


def me(request):
    user = request.keyquorum.require()
    if request.user.pk != user.id:
        raise keyquorum.Unauthenticated()
    shared.pass_gate(request.GET.get("gate"))
    return JsonResponse(shared.describe(user), headers=shared.CACHE_HEADERS)


def login(request):
    user = person(request.GET.get("user", ""))
    request.claims = shared.claims_of(user.pk, request.GET.get("gate"))
    auth.login(request, user)
    request.session.set_expiry(0 if request.GET.get("remember") == "0" else None)
    return JsonResponse({"user": user.pk})


def logout(request):
    result = request.keyquorum.logout()  # auth.logout alone would do, but returns nothing
    auth.logout(request)
    return JsonResponse(shared.count(result))


def password(request):
    request.claims = shared.claims_of(request.keyquorum.require().id)
    request.user.set_password(secrets.token_hex())
    request.user.save()
    auth.update_session_auth_hash(request, request.user)
    return JsonResponse({"user": request.user.pk})


def role(request):
    user = request.GET["user"]
    shared.roles[user] = request.GET["role"]
    if request.GET.get("push") != "1":
        return JsonResponse({})
    return JsonResponse(shared.count(keyquorum.django.set_claims(person(user), {"role": request.GET["role"]})))


def end(request):
    request.keyquorum.end_session(request.GET.get("session", ""))
    return JsonResponse({})


def end_others(request):
    request.keyquorum.end_other_sessions()
    return JsonResponse({})


def events(request):
    return StreamingHttpResponse(shared.events(request.keyquorum.watch()), content_type="text/event-stream")


urlpatterns = [
    path("csrf", lambda request: JsonResponse({"token": get_token(request)})),
    path("public", public),
    path("me", me),
    path("slow", me),
    path("strict", keyquorum.django.refuse_grace(me)),
    path("search", keyquorum.django.allow_grace(me)),
    path("recent", keyquorum.django.recent_login_required(shared.RECENT)(me)),
    path("bound", keyquorum.django.bound_session_required(me)),
    path("login", login),
    path("logout", logout),
    path("password", password),
    path("role", role),
    path("devices", lambda request: JsonResponse(shared.describe_devices(request.keyquorum.devices()))),
    path("devices/end", end),
    path("devices/end-others", end_others),
    path("events", events),
]


def skip_fsync(connection, **_):
    connection.cursor().execute("PRAGMA synchronous = OFF")


def serve(session_middleware):
    """Serve the main module's urlpatterns. The tests with Chromium have other pages."""
    settings.configure(
        SECRET_KEY="only for tests",
        ALLOWED_HOSTS=["*"],
        ROOT_URLCONF="__main__",
        INSTALLED_APPS=[
            "django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions", "django_people",
            "keyquorum.django",
        ],
        MIDDLEWARE=[
            session_middleware,
            "django.middleware.common.CommonMiddleware",
            "django.middleware.csrf.CsrfViewMiddleware",
            "django.contrib.auth.middleware.AuthenticationMiddleware",
        ],
        AUTH_USER_MODEL="django_people.Person",
        PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db", "OPTIONS": {"timeout": 30}}},
        MIGRATION_MODULES=dict.fromkeys(["auth", "contenttypes", "sessions"]),
        LOGGING={
            "version": 1,
            "handlers": {"stderr": {"class": "logging.StreamHandler", "level": "ERROR"}},
            "root": {"handlers": ["stderr"]},
        },
    )
    connection_created.connect(skip_fsync)
    application = get_wsgi_application()
    call_command("migrate", run_syncdb=True, verbosity=0)
    shared.serve(application)


if __name__ == "__main__":
    serve("__main__.Sessions")
