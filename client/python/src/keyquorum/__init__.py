"""Keyquorum sessions for Python web applications.

The gateway's application API makes the decisions about cookies and sessions. This package adapts it to a framework: see
keyquorum.django, keyquorum.flask, keyquorum.fastapi, keyquorum.wsgi and keyquorum.asgi.

Each operation has two forms: logout() blocks, and alogout() is for asyncio.
"""

from ._browser import Browser
from ._client import Client
from ._errors import (
    Error, InvalidArgument, LoginNotRecent, Misconfigured, NotBound, Redirect, Refused, Unauthenticated, Unavailable,
)
from ._values import Claims, ClaimsResult, Device, LogoutResult, User
from ._watch import Watch

__all__ = [
    "Browser", "Claims", "ClaimsResult", "Client", "Device", "Error", "InvalidArgument", "LoginNotRecent",
    "LogoutResult", "Misconfigured", "NotBound", "Redirect", "Refused", "Unauthenticated", "Unavailable", "User",
    "Watch",
]
