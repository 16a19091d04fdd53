"""Middleware for any ASGI application that runs on asyncio."""

from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any

from . import _binding
from ._browser import Browser
from ._client import Client
from ._errors import Error, Redirect, render
from ._reads import is_plain_read
from ._values import Headers

__all__ = ["Middleware"]

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
Application = Callable[[Scope, Receive, Send], Awaitable[None]]

_HEADS = {"http.response.start", "websocket.accept", "websocket.http.response.start"}


class Middleware:
    """Puts a Browser into scope["keyquorum"], and responds to a keyquorum.Error.

    It refuses cross-origin writes and WebSockets, and serves the paths of device-bound sessions itself.
    """

    def __init__(self, app: Application, client: Client | None = None) -> None:
        self.app = app
        self.client = client or Client()
        self.client._warn_if_misconfigured()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] not in ("http", "websocket"):
            return await self.app(scope, receive, send)

        def header(name: str) -> str:
            wanted = name.encode()
            values = [value for key, value in scope["headers"] if key == wanted]
            return (b"; " if name == "cookie" else b", ").join(values).decode("latin-1")

        query = scope.get("query_string", b"").decode("latin-1")
        read = scope["type"] == "http" and is_plain_read(scope["method"], query, header)
        url = _url(scope)  # before a router changes the scope
        browser = scope["keyquorum"] = Browser(self.client, header, url=lambda: url, plain_read=read)
        if scope["type"] == "http" and scope["path"].endswith(_binding.PATHS):
            return await _respond(send, "http.response", *await _binding.aserve(browser, scope["method"]))
        begun = False

        async def send_with_cookies(message: Message) -> None:
            nonlocal begun
            begun = True
            if message["type"] in _HEADS:
                headers = [(k.decode("latin-1"), v.decode("latin-1")) for k, v in message.get("headers") or ()]
                message = {**message, "headers": _encode(browser._finish(headers))}
            await send(message)

        try:
            browser._check_origin(scope.get("method", "GET"), scope["type"] == "websocket")
            await self.app(scope, receive, send_with_cookies)
        except Error as error:
            if begun:
                raise
            await _refuse(error, scope, send_with_cookies)


def _url(scope: Scope) -> str:
    root, path = scope.get("root_path", "").rstrip("/"), scope["path"]
    if not f"{path}/".startswith(f"{root}/"):  # servers differ in whether the path has the prefix
        path = root + path
    return _binding.url_of(path.encode(errors="replace"), scope.get("query_string", b""))


async def _respond(send: Send, kind: str, status: int, headers: Headers, body: bytes) -> None:
    await send({"type": f"{kind}.start", "status": status, "headers": _encode(headers)})
    await send({"type": f"{kind}.body", "body": body})


async def _refuse(error: Error, scope: Scope, send: Send) -> None:
    status, headers, body = render(error)
    kind = "http.response" if scope["type"] == "http" else "websocket.http.response"
    if scope["type"] == "http" or kind in (scope.get("extensions") or ()):
        await _respond(send, kind, status, headers, body)
    elif status >= 500 or isinstance(error, Redirect):  # closing at once would give 403, which looks like a logout
        await send({"type": "websocket.accept"})
        await send({"type": "websocket.close", "code": 1013})  # try again later
    else:
        await send({"type": "websocket.close", "code": 1008})


def _encode(headers: Headers) -> list[tuple[bytes, bytes]]:
    return [(name.lower().encode("latin-1"), value.encode("latin-1")) for name, value in headers]
