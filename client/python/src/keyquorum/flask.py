"""The extension for Flask."""

import functools
from collections.abc import Callable
from datetime import timedelta
from typing import Any, TypeVar, cast

from flask import Flask, Response, current_app, request
from werkzeug.local import LocalProxy

from ._browser import Browser, check_recent
from ._client import Client
from ._errors import Error, Misconfigured, Redirect, render
from .wsgi import Middleware

__all__ = [
    "Keyquorum", "allow_grace", "bound_session_required", "browser", "login_required", "recent_login_required",
    "refuse_grace",
]

View = TypeVar("View", bound=Callable[..., Any])


class Keyquorum:
    """Gives each request a browser, refuses cross-origin writes, and responds to a keyquorum.Error."""

    def __init__(self, app: Flask | None = None, client: Client | None = None) -> None:
        self.client = client or Client()
        if app is not None:
            self.init_app(app)

    def init_app(self, app: Flask) -> None:
        app.extensions["keyquorum"] = self
        setattr(app, "wsgi_app", Middleware(app.wsgi_app, self.client))
        app.register_error_handler(Error, _respond)
        app.register_error_handler(Redirect, _respond)  # even if the application has its own handler for Error


def _respond(error: Error) -> Response:
    status, headers, body = render(error)
    return Response(body, status, headers)


def _current_browser() -> Browser:
    current: Browser | None = request.environ.get("keyquorum")
    if current is None:
        raise Misconfigured("the extension is missing: call keyquorum.flask.Keyquorum(app)")
    return current


browser = cast(Browser, LocalProxy(_current_browser))
"""The Browser of the current request."""


def login_required(view: View) -> View:
    """Guard a view: a guest gets 401, and an outage without grace is a 503. Put it below the route's decorator."""
    return _after(Browser.require, view)


def recent_login_required(max_age: timedelta) -> Callable[[View], View]:
    """Like login_required, but a login that is older than max_age gets the 401 of LoginNotRecent."""
    check_recent(max_age)
    return lambda view: _after(lambda current: current.require(recent=max_age), view)


def bound_session_required(view: View) -> View:
    """Like login_required, but a session that is not bound to a device gets the 401 of NotBound."""
    return _after(lambda current: current.require(bound=True), view)


def refuse_grace(view: View) -> View:
    """Make a view that wants the user a 503 in an outage, even if the gateway has --grace."""
    return _after(Browser.refuse_grace, view)


def allow_grace(view: View) -> View:
    """Serve a view that only reads in grace, whatever the request's method. Put it above login_required."""
    return _after(Browser.allow_grace, view)


def _after(step: Callable[[Browser], object], view: View) -> View:
    @functools.wraps(view)
    def wrapper(*args: object, **kwargs: object) -> object:
        step(_current_browser())
        return current_app.ensure_sync(view)(*args, **kwargs)

    return cast(View, wrapper)
