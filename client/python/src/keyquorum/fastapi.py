"""Dependencies for FastAPI. They need app.add_middleware(Middleware), and work for WebSockets too."""

from collections.abc import Awaitable, Callable
from datetime import timedelta

from starlette.requests import HTTPConnection

from ._browser import Browser, check_recent
from ._errors import Misconfigured
from ._values import User
from .asgi import Middleware

__all__ = [
    "Middleware", "allow_grace", "bound_user", "current_browser", "optional_user", "recent_user", "refuse_grace",
    "required_user",
]


async def current_browser(connection: HTTPConnection) -> Browser:
    """The request's Browser, to log in and out."""
    browser: Browser | None = connection.scope.get("keyquorum")
    if browser is None:
        raise Misconfigured("the middleware is missing: call app.add_middleware(keyquorum.fastapi.Middleware)")
    return browser


async def required_user(connection: HTTPConnection) -> User:
    """The user. A guest gets 401, and everybody else 503 in an outage, except in grace."""
    return await (await current_browser(connection)).arequire()


def recent_user(max_age: timedelta) -> Callable[[HTTPConnection], Awaitable[User]]:
    """Return a dependency like required_user. A login that is older than max_age gets the 401 of LoginNotRecent."""
    check_recent(max_age)

    async def user(connection: HTTPConnection) -> User:
        return await (await current_browser(connection)).arequire(recent=max_age)

    return user


async def bound_user(connection: HTTPConnection) -> User:
    """Like required_user, but a session that is not bound to a device gets the 401 of NotBound."""
    return await (await current_browser(connection)).arequire(bound=True)


async def optional_user(connection: HTTPConnection) -> User | None:
    """The user, or None for a guest. An outage is still a 503, except in grace."""
    return await (await current_browser(connection)).auser()


async def refuse_grace(connection: HTTPConnection) -> None:
    """For the dependencies of a route or router: a user gets 503 in an outage, even if the gateway has --grace."""
    (await current_browser(connection)).refuse_grace()


async def allow_grace(connection: HTTPConnection) -> None:
    """For the dependencies of a route that only reads: it is served in grace whatever the request's method."""
    (await current_browser(connection)).allow_grace()
