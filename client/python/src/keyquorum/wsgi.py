"""Middleware for any WSGI application."""

from collections.abc import Callable, Iterable, Iterator
from http import HTTPStatus
from typing import Any

from . import _binding
from ._browser import Browser
from ._client import Client
from ._errors import Error, render
from ._reads import is_plain_read
from ._values import Headers

__all__ = ["Middleware"]

Environ = dict[str, Any]
Write = Callable[[bytes], object]
StartResponse = Callable[..., Write]
Application = Callable[[Environ, StartResponse], Iterable[bytes]]


class Middleware:
    """Puts a Browser into environ["keyquorum"], refuses cross-origin writes, and responds to a keyquorum.Error.

    It serves the paths of device-bound sessions itself.
    """

    def __init__(self, app: Application, client: Client | None = None) -> None:
        self.app = app
        self.client = client or Client()
        self.client._warn_if_misconfigured()

    def __call__(self, environ: Environ, start_response: StartResponse) -> Iterable[bytes]:
        browser = environ["keyquorum"] = _browser(self.client, environ, lambda: _url(environ))
        if environ.get("PATH_INFO", "").endswith(_binding.PATHS):
            status, headers, body = _binding.serve(browser, environ["REQUEST_METHOD"])
            start_response(_status_line(status), headers)
            return [body]
        response = _Response(browser, start_response)
        try:
            browser._check_origin(environ["REQUEST_METHOD"], "websocket" in environ.get("HTTP_UPGRADE", "").lower())
            response.body = self.app(environ, response.start)
        except Error as error:
            return [response.refuse(error)]
        if response.head and not browser._refresh_cookies:
            response.send_head()
            return response.body  # unwrapped, so that the server can still send a file directly
        return response


def _url(environ: Environ) -> str:
    """Call it late: an inner middleware, such as Werkzeug's ProxyFix, may be the one that knows the prefix."""
    path, query = environ.get("SCRIPT_NAME", "") + environ.get("PATH_INFO", ""), environ.get("QUERY_STRING", "")
    return _binding.url_of(path.encode("latin-1"), query.encode("latin-1"))


def _status_line(status: int) -> str:
    return f"{status} {HTTPStatus(status).phrase}"


def _browser(client: Client, environ: Environ, url: Callable[[], str]) -> Browser:
    def header(name: str) -> str:
        return str(environ.get("HTTP_" + name.upper().replace("-", "_"), ""))

    read = is_plain_read(environ.get("REQUEST_METHOD", ""), environ.get("QUERY_STRING", ""), header)
    return Browser(client, header, url=url, plain_read=read)


class _Response:
    """Holds the headers back until the body begins. Servers send them only then, maybe too late for a cookie."""

    def __init__(self, browser: Browser, start_response: StartResponse) -> None:
        self._browser, self._start_response = browser, start_response
        self._write: Write | None = None
        self.head: tuple[str, Headers] | None = None
        self.body: Iterable[bytes] = ()

    def start(self, status: str, headers: Headers, exc_info: object = None) -> Write:
        if self._write:  # the server knows whether they can still be replaced
            return self._start_response(status, self._browser._finish(headers), exc_info)
        self.head = status, headers
        return lambda data: self.send_head()(data)

    def send_head(self) -> Write:
        if not self._write:
            if not self.head:
                raise RuntimeError("the application has not called start_response")
            self._write = self._start_response(self.head[0], self._browser._finish(self.head[1]))
        return self._write

    def refuse(self, error: Error) -> bytes:
        if self._write:
            raise error
        status, headers, body = render(error)
        self.head = _status_line(status), headers
        self.send_head()
        return body

    def __iter__(self) -> Iterator[bytes]:
        try:
            for chunk in self.body:
                if chunk or self._write:
                    self.send_head()
                    yield chunk
            self.send_head()
        except Error as error:
            yield self.refuse(error)

    def close(self) -> None:
        if hasattr(self.body, "close"):
            self.body.close()
