"""Decorators that demand more than login_required."""

import functools
import inspect
from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import TypeVar, cast
from urllib.parse import urlsplit

from asgiref.sync import sync_to_async
from django.http import HttpRequest, HttpResponse
from django.utils.encoding import iri_to_uri

from .._browser import check_recent
from .._errors import LoginNotRecent

View = TypeVar("View", bound=Callable[..., object])

_PROMPT_COOKIE = "keyquorum_prompt"  # has the path of a login page that must ask again
_PROMPT_SECONDS = 900


def recent_login_required(max_age: timedelta, login_url: str | None = None) -> Callable[[View], View]:
    """Like login_required, but a login that is older than max_age must be repeated.

    A request for a page is sent to the login page, and any other gets the 401 of LoginNotRecent.
    """
    check_recent(max_age)
    return lambda view: _demanding(view, login_url, recent=max_age)


def bound_session_required(view: View) -> View:
    """Like login_required, but a session that is not bound to a device gets the 401 of NotBound.

    That is no redirect: a browser that cannot bind would come back from the login page as it was.
    """
    return _demanding(view, None, bound=True)


def hide_user_from_login_page(request: HttpRequest) -> None:
    """A login page may send a user straight back, as with redirect_authenticated_user. That would be a loop.

    request.session keeps the login, so auth.login still deletes its data if another user logs in.
    """
    if _PROMPT_COOKIE in request.COOKIES and request.COOKIES[_PROMPT_COOKIE] == iri_to_uri(request.path):
        from django.contrib.auth.models import AnonymousUser  # the models are loaded after this module

        request.user = AnonymousUser()


def _demanding(view: View, login_url: str | None, recent: timedelta | None = None, bound: bool = False) -> View:
    def refusal(request: HttpRequest) -> HttpResponse | None:
        from django.contrib.auth.views import redirect_to_login  # it needs the models

        if not request.user.is_authenticated:
            return redirect_to_login(request.get_full_path(), login_url)
        try:
            request.keyquorum.require(recent=recent, bound=bound)
        except LoginNotRecent:
            if "text/html" not in request.headers.get("Accept", ""):
                raise
            response = redirect_to_login(request.get_full_path(), login_url)
            page = urlsplit(response.url).path
            response.set_cookie(_PROMPT_COOKIE, page, _PROMPT_SECONDS, path=page, httponly=True, samesite="Lax")
            return response
        return None

    @functools.wraps(view)
    def run(request: HttpRequest, *args: object, **kwargs: object) -> object:
        return refusal(request) or view(request, *args, **kwargs)

    @functools.wraps(view)
    async def arun(request: HttpRequest, *args: object, **kwargs: object) -> object:
        return await sync_to_async(refusal)(request) or await cast(Awaitable[object], view(request, *args, **kwargs))

    return cast(View, arun if inspect.iscoroutinefunction(view) else run)
