"""The errors of operations, and the responses that they become."""

import logging
from collections.abc import Iterable
from http import HTTPStatus

from ._values import JSON, Headers

log = logging.getLogger("keyquorum")


class Error(Exception):
    """An operation has failed. Unless the application catches this, the middleware responds with status and headers."""

    status = 500
    _default_headers: Headers = []

    def __init__(self, message: str = "", *, field: str = "", headers: Iterable[tuple[str, str]] = ()) -> None:
        super().__init__(message or HTTPStatus(self.status).phrase)
        self.field = field
        self.headers = [(name, value) for name, value in headers or self._default_headers]


class Redirect(Error):
    """The browser must refresh its bound session, and then repeat the request. Let the middleware respond."""

    status = 307


class InvalidArgument(Error):
    """An argument, which field names, or the request's credentials cannot be used."""

    status = 400


class Unauthenticated(Error):
    """Nobody is logged in."""

    status = 401
    _default_headers = [("WWW-Authenticate", "Bearer")]


class LoginNotRecent(Error):
    """The user is logged in, but must log in again for this request."""

    status = 401


class NotBound(Error):
    """The user is logged in, but this request needs a session that is bound to a device."""

    status = 401


class Refused(Error):
    """The request is not allowed. A claims function raises this to refuse a login."""

    status = 403


class Misconfigured(Error):
    """The settings of this application or of the gateway are wrong."""


class Unavailable(Error):
    """There is no answer at present. This is not a logout: keep the cookies, and try again."""

    status = 503
    _default_headers = [("Retry-After", "1")]


def from_api(status: int, fault: JSON) -> Error:
    """Convert an error of the application API. Its 401 for a wrong secret must not look like a logout."""
    code, message = fault.get("code"), fault.get("message", f"the application API answered with status {status}")
    if code == "invalid_token":
        return Unauthenticated(message)
    if status == 401:
        return Misconfigured("the application API refuses the secret: check KEYQUORUM_APP_SECRET")
    kind = {400: InvalidArgument, 503: Unavailable}.get(status, Misconfigured)
    return kind(message, field=fault.get("field", ""))


def render(error: Error) -> tuple[int, Headers, bytes]:
    """Return the response for an error. The cause of a server's error goes to the log, and not to the browser."""
    text = str(error)
    if error.status >= 500:
        log.error("%s", text)
        text = HTTPStatus(error.status).phrase
    body = f"{text}\n".encode(errors="replace")
    headers = {
        "Content-Type": "text/plain; charset=utf-8", "Content-Length": str(len(body)),
        "X-Content-Type-Options": "nosniff", "Cache-Control": "no-store", **dict(error.headers),
    }
    return error.status, list(headers.items()), body
