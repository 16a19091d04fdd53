"""Carries out the logins and logouts of django.contrib.auth, and delivers the cookies."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Any

import django
from django.apps import apps
from django.conf import settings
from django.contrib import auth
from django.contrib.sessions import middleware
from django.core.exceptions import ImproperlyConfigured
from django.http import HttpRequest, HttpResponse
from django.utils.cache import patch_vary_headers
from django.utils.crypto import constant_time_compare

from .. import _binding, wsgi
from .._browser import Browser
from .._errors import Error, Redirect, Refused, render
from .._reads import SAFE_METHODS
from .._values import Claims, Headers
from ._demands import hide_user_from_login_page
from ._session import Session
from ._users import auth_hash, get_client, login_claims

if TYPE_CHECKING:
    from django.contrib.auth.base_user import AbstractBaseUser

_MAX_PATHS = 4096


class SessionMiddleware(middleware.SessionMiddleware):
    """Takes the place of Django's SessionMiddleware, and sets request.keyquorum to the request's Browser.

    A login is committed after the view has returned. By then the view's transaction has ended, and it has had the
    chance to call set_expiry(0). A subclass can override claims, login_options and refuse.
    """

    apps_without_grace: Collection[str] = ("admin",)
    """The application namespaces of URLs that refuse grace."""

    def __init__(self, get_response: Callable[[HttpRequest], object]) -> None:
        super().__init__(get_response)
        if not apps.is_installed("keyquorum.django"):
            raise ImproperlyConfigured('Add "keyquorum.django" to INSTALLED_APPS.')
        get_client()._warn_if_misconfigured()  # runserver gets here, and other commands do not
        store = self.SessionStore
        self._store = type(store.__qualname__, (Session, store), {})  # the name is part of the data's signature
        self._wants_user: set[int] = set()  # the hashes of paths whose latest request did
        self._has_met_binding = False
        self._django_checks_origin = (
            django.VERSION >= (4,) and "django.middleware.csrf.CsrfViewMiddleware" in settings.MIDDLEWARE
        )

    def claims(self, request: HttpRequest, user: AbstractBaseUser) -> Claims:
        """Return further claims for a login, or raise Refused. It is called before and after the session begins."""
        return {}

    def login_options(self, request: HttpRequest) -> dict[str, Any]:
        """Return keyword arguments of Browser.login, such as idle and max_age."""
        return {}

    def refuse(self, request: HttpRequest, error: Error) -> HttpResponse:
        """Return the response for an error. It must not use request.user, which fails in an outage."""
        return _response(*render(error))

    def process_request(self, request: HttpRequest) -> HttpResponse | None:
        request.keyquorum = wsgi._browser(get_client(), request.META, request.get_full_path)
        if hash(request.path) in self._wants_user:
            request.keyquorum._ask_ahead()
        request.session = self._store(request.COOKIES.get(settings.SESSION_COOKIE_NAME), request.keyquorum)
        if not request.path.endswith(_binding.PATHS):
            return None
        response = _response(*_binding.serve(request.keyquorum, request.method))
        response._has_been_logged = True  # or Django would warn of the 403 that each refresh begins with
        return response

    def process_view(self, request: HttpRequest, view: object, *_: object) -> HttpResponse | None:
        hide_user_from_login_page(request)
        if not self._django_checks_origin and not getattr(view, "csrf_exempt", False):
            try:
                request.keyquorum._check_origin(request.method)
            except Refused as error:
                return self.refuse(request, error)
        try:
            self._choose_grace(request, view)
            if self._has_met_binding and request.method not in SAFE_METHODS:
                # A view may write first, and want the user only in its template. A 307 would then repeat the write.
                request.keyquorum._redirect_ahead()
        except Error as error:  # also if another middleware has already got the user, in grace
            return self.process_exception(request, error)
        return None

    def _choose_grace(self, request: HttpRequest, view: object) -> None:
        from django.contrib.auth.views import LogoutView  # it needs the models, which are loaded after this module

        match = request.resolver_match
        admin_logout = (match.app_name, match.url_name) == ("admin", "logout")
        if admin_logout or issubclass(getattr(view, "view_class", object), LogoutView):
            # These read request.user first. The logout must get past that to the gateway, which then ends the grace.
            request.keyquorum.allow_grace()
        elif any(name in self.apps_without_grace for name in match.app_names):
            request.keyquorum.refuse_grace()
        if choose := getattr(view, "keyquorum_grace", None):
            choose(request.keyquorum)

    def process_exception(self, request: HttpRequest, error: Exception) -> HttpResponse | None:
        if not isinstance(error, Error):
            return None
        request._keyquorum_error = error
        return HttpResponse(status=error.status)  # process_response replaces it

    def process_response(self, request: HttpRequest, response: HttpResponse) -> HttpResponse:
        if request.path.endswith(_binding.PATHS):
            return response
        browser: Browser = request.keyquorum
        # Templates swallow errors, and other middleware turns them into 500, so the response may not show a failure.
        error = browser._failure or getattr(request, "_keyquorum_error", None)
        try:
            if not browser._failure:
                self._commit(request, failed=error is not None or response.status_code >= 500)
            if not error and (request.session.modified or not request.session.hidden):
                response = super().process_response(request, response)
        except Error as late:
            error = late
        if error:
            response = _response(*render(error)) if isinstance(error, Redirect) else self.refuse(request, error)
        if isinstance(error, Redirect) or browser._user_has("bound"):
            self._has_met_binding = True
        if browser._answer is not None and not request.session.accessed:  # else Django has done it
            patch_vary_headers(response, ("Cookie",))
        if browser._answer is not None and "HTTP_AUTHORIZATION" in request.META:
            patch_vary_headers(response, ("Authorization",))
        if browser._changes_headers():
            _add_cookies(request, response)
        browser._drop_unread()
        # A call that is sent ahead of the view would ask for the wrong kind of answer if the view chooses.
        wants_user = browser._answer is not None and browser._changed is None and browser._grace_choice is None
        self._note(hash(request.path), wants_user)
        return response

    def _note(self, path: int, wants_user: bool) -> None:
        if not wants_user:
            self._wants_user.discard(path)
            return
        if len(self._wants_user) >= _MAX_PATHS:
            self._wants_user.clear()
        self._wants_user.add(path)

    def _commit(self, request: HttpRequest, failed: bool) -> None:
        session, browser = request.session, request.keyquorum
        logged_in = (session.logged_in or session.replaced_hash is not None) and len(session.login) == 3 and not failed
        if not failed and browser._changed is not None and browser._known_user() and session.session_key:
            session.cycle_key()  # after request.keyquorum.login, as auth.login does
        if logged_in:
            self._log_in(request)
        elif session.logged_out and (browser._changed is None or browser._known_user()):
            browser.logout()
        if not failed and (logged_in or session.modified) and not session.is_empty():
            session.bind()

    def _log_in(self, request: HttpRequest) -> None:
        session, browser = request.session, request.keyquorum
        user_id, backend = session[auth.SESSION_KEY], session[auth.BACKEND_SESSION_KEY]
        # This also loads the data, while it still belongs to the present Keyquorum session.
        remember = not session.get_expire_at_browser_close()

        def stored_user() -> AbstractBaseUser:
            user = auth.load_backend(backend).get_user(auth.get_user_model()._meta.pk.to_python(user_id))
            if user is None or not constant_time_compare(auth_hash(user), session[auth.HASH_SESSION_KEY]):
                raise Refused("the user is not active, or the password has just changed: log in again")
            return user

        def claims() -> Claims:
            user = stored_user()
            return {**self.claims(request, user), **login_claims(user, backend)}

        if session.logged_in:
            browser.login(user_id, claims, **{"remember": remember, **self.login_options(request)})
        elif session.replaced_hash in getattr(stored_user(), "get_session_auth_fallback_hash", tuple)():
            user = browser.require()  # SECRET_KEY has changed, and not the password
            if not user.in_grace:  # else a request after the outage does it
                claimed = {**user.claims, **login_claims(stored_user(), backend)}
                browser.client.set_claims(user_id, claimed, session=user.session)
        else:  # update_session_auth_hash
            browser.restart_login(user_id, claims, **self.login_options(request))


def _response(status: int, headers: Headers, body: bytes) -> HttpResponse:
    response = HttpResponse(body, status=status)
    _set_headers(response, headers)
    return response


def _add_cookies(request: HttpRequest, response: HttpResponse) -> None:
    if request.keyquorum._refresh_cookies and response.streaming and not hasattr(request, "scope"):
        # A WSGI server sends the headers with the first chunk. Only then is it known whether they are late.
        chunks = (chunk for chunk in iter(response) if chunk)
        response.streaming_content = itertools.chain([next(chunks, b"")], chunks)
    before = [*response.items(), *(("Set-Cookie", f"{name}=") for name in response.cookies)]
    after = request.keyquorum._finish(before)
    request._cache_update_cache = False  # UpdateCacheMiddleware of older releases ignores no-store
    for name, _ in set(before) - set(after):
        del response[name]
    _set_headers(response, [header for header in after if header not in before])


def _set_headers(response: HttpResponse, headers: Headers) -> None:
    for name, value in headers:
        if name.lower() != "set-cookie":
            response[name] = value
        else:
            response.cookies.pop(value.partition("=")[0], None)  # load would keep an earlier line's attributes
            response.cookies.load(value)
