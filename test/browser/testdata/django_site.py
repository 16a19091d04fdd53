"""The pages of bindingSite in Django, with no line for binding. Usage: django_site.py PORT

It needs the folder client/python/tests/conformance in its path.
"""
from datetime import timedelta

from django.contrib import auth
from django.contrib.auth.decorators import login_required
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect
from django.urls import path
from django.utils.html import format_html
from django.views.decorators.cache import never_cache
from django.views.decorators.csrf import csrf_exempt

import django_app
from keyquorum.django import bound_session_required, recent_login_required, set_claims


@never_cache
def page(request: HttpRequest, text: str) -> HttpResponse:
    stored = request.session.get("name", "nobody")  # so the pages for users show if the session's data is lost
    name = (request.user.pk or "guest") if request.path == "/" else stored
    user = request.keyquorum.user()
    return HttpResponse(format_html("<html>{} {}, role {}", text, name, user.claims.get("role", "") if user else ""))


@csrf_exempt
def login(request: HttpRequest) -> HttpResponse:
    auth.login(request, django_app.person(request.POST["user"]))
    request.session["name"] = request.user.pk
    return redirect(request.POST["next"])


@csrf_exempt
def logout(request: HttpRequest) -> HttpResponse:
    auth.logout(request)
    return redirect("/")


@csrf_exempt
def role(request: HttpRequest) -> HttpResponse:
    set_claims(django_app.person("ada"), {"role": request.GET["role"]})
    return HttpResponse()


recent = recent_login_required(timedelta(minutes=1))
urlpatterns = [
    path("", page, {"text": "Welcome,"}),
    path("account", login_required(page), {"text": "Account of"}),
    path("sensitive", recent(bound_session_required(page)), {"text": "Secrets of"}),
    path("login", login),
    path("logout", logout),
    path("role", role),
]

django_app.serve("keyquorum.django.SessionMiddleware")
