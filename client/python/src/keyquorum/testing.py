"""A fake user, for unit tests that need no server."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime, timedelta, timezone
from typing import Any
from unittest.mock import patch

from ._client import GUEST, Client
from ._errors import InvalidArgument, Misconfigured
from ._io import Connection
from ._values import JSON, Claims, parse_time
from ._watch import Watch

__all__ = ["Fake", "fake_user"]

_HEADERS = "cookie", "authorization", "userAgent", "secureSessionSkipped"


class Fake:
    """One browser's login. calls has the name and the fields of each operation but watches and guards."""

    def __init__(self) -> None:
        self.calls: list[tuple[str, JSON]] = []
        self._user: JSON | None = None
        self._watches: list[socket.socket] = []

    @property
    def user(self) -> str | None:
        """The id of the user who is logged in."""
        return self._user["id"] if self._user else None

    def _begin(self, user: str | None, claims: Claims | None, age: timedelta = timedelta(), **flags: bool) -> None:
        """Replace the login, and end the watches of the previous one."""
        while self._watches:
            with self._watches.pop() as watch, suppress(ConnectionError):
                watch.sendall(b"data: ended\n\n")
        now = datetime.now(timezone.utc)
        self._user = None if user is None else {
            "id": user, "session": f"fake-{len(self.calls)}", "claims": dict(claims or {}), "token": "fake",
            "expiresAt": (now + timedelta(minutes=15)).isoformat(), "loggedInAt": (now - age).isoformat(), **flags,
        }

    async def _ask_ahead(self, _: JSON) -> None:
        pass

    async def _authenticate(self, *_: object) -> JSON:
        return {"user": self._user} if self._user else GUEST

    async def _watch(self, _: str) -> Watch:
        ours, theirs = socket.socketpair()
        self._watches.append(ours)
        return Watch(Connection(theirs), b"")

    def _demand(self, max_age: float | None, bound: bool) -> JSON:
        user = self._user or {}
        if max_age and datetime.now(timezone.utc) - parse_time(user["loggedInAt"]) > timedelta(seconds=max_age):
            lacks = f'max_age="{max_age}"'
        elif bound and not user.get("bound"):
            lacks = 'acr_values="device-bound"'
        else:
            return {"refusal": None}
        challenge = f'Bearer error="insufficient_user_authentication", {lacks}'
        return {"refusal": {"status": 401, "headers": [("WWW-Authenticate", challenge)]}}

    async def _post(self, name: str, **fields: Any) -> JSON:
        if name == "demand":
            return self._demand(fields["maxAge"], fields["bound"])
        if name == "device":
            raise Misconfigured("a fake user has no device: test that with `keyquorum dev --bind-sessions`")
        given = {k: v for k, v in fields.items() if v is not None and k not in _HEADERS}
        self.calls.append((name, given))
        if name == "end-session" and not given.get("session"):
            raise InvalidArgument("session is required", field="session")
        old = self._user or {}
        own = bool(old) and given.get("user", old["id"]) == old["id"]
        own = own and given.get("session", old["session"]) == old["session"]
        if name in ("login", "restart-login"):
            self._begin(given["user"], given.get("claims"))
        elif own and name in ("logout", "end-session", "end-all-sessions"):
            self._begin(None, None)
        elif own and name == "set-claims":
            old["claims"] = given["claims"]
        now = datetime.now(timezone.utc).isoformat()
        device = {**old, "label": "Fake", "current": True, "startedAt": now, "renewedAt": now}
        return {
            "user": self._user, "headers": [], "devices": [device], "sessions": int(own), "note": "",
            "plainSessions": 0, "otherAudienceSessions": 0, "laterSessions": 0, "overtakenSessions": 0,
        }


@contextmanager
def fake_user(
    user: str | None, claims: Claims | None = None, *, in_grace: bool = False, login_age: timedelta = timedelta(),
    bound: bool = False,
) -> Iterator[Fake]:
    """Make every request of this process come from a user, or with None from a guest. No Client calls a server.

    A login or logout changes the user of the following requests. With in_grace, a request without grace gets 503.
    login_age and bound are for views that demand a recent login or a bound session.
    """
    fake = Fake()
    fake._begin(user, claims, login_age, inGrace=in_grace, bound=bound)
    with patch.multiple(
        Client, _ask_ahead=fake._ask_ahead, _authenticate=fake._authenticate, _post=fake._post, _watch=fake._watch,
        _warn_if_misconfigured=lambda _: None,
    ):
        try:
            yield fake
        finally:
            for watch in fake._watches:
                watch.close()
