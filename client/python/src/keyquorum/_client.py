"""The settings, and the operations that need no request."""

import re
from collections.abc import Iterable

from ._errors import Misconfigured, log
from ._http import Transport
from ._io import Connection, blocking
from ._values import JSON, Claims, ClaimsResult
from ._watch import Watch

GUEST: JSON = {"guest": True}


class Client:
    """An application's access to Keyquorum. Threads, event loops and forked processes can share one.

    url and secret default to KEYQUORUM_APP_URL and KEYQUORUM_APP_SECRET, or the file KEYQUORUM_APP_SECRET_FILE.
    audience and cookie_name default to the gateway's. timeout is in seconds, for each call; one that can end sessions
    has 25 more once it is connected.

    trusted_origins, such as "https://app.example.com", may send writes and open WebSockets from their pages.
    echo_proxy_cookies delivers the cookies that a proxy's forward auth has refreshed. Set it only if the proxy
    overwrites the headers Keyquorum-Cookie and Keyquorum-Refresh-Cookie on every request.
    """

    def __init__(
        self, *, url: str | None = None, secret: str | None = None, audience: str | None = None,
        cookie_name: str | None = None, timeout: float = 10, trusted_origins: Iterable[str] = (),
        echo_proxy_cookies: bool = False,
    ) -> None:
        self._transport = Transport(url, secret, timeout)
        del secret  # error reports show variables
        self._scope = {"audience": audience, "cookieName": cookie_name}
        self.trusted_origins = frozenset(trusted_origins)
        self.echo_proxy_cookies = echo_proxy_cookies
        if not 0 < timeout < float("inf"):
            raise Misconfigured("timeout must be a positive number of seconds")
        if not all(re.fullmatch(r"[a-z][a-z0-9+.-]*://[a-z0-9_.:\[\]-]+", origin) for origin in self.trusted_origins):
            raise Misconfigured(
                "trusted_origins must be a list such as ['https://app.example.com']: lower case, no path, no wildcard"
            )

    async def aend_session(self, user: str, session: str) -> None:
        """End one session of a user. An empty session is an error, and never means all."""
        await self._post("end-session", user=user, session=session)

    async def aend_all_sessions(self, user: str) -> None:
        """Log a user out on all devices."""
        await self._post("end-all-sessions", user=user)

    async def aset_claims(self, user: str, claims: Claims, *, session: str | None = None) -> ClaimsResult:
        """Replace the claims of a user's sessions, or of one. Change your database first."""
        answer = await self._post("set-claims", user=user, claims=dict(claims), session=session)
        counts = "sessions", "plainSessions", "otherAudienceSessions", "laterSessions", "overtakenSessions", "note"
        return ClaimsResult(*(answer[name] for name in counts))

    end_session = blocking(aend_session)
    end_all_sessions = blocking(aend_all_sessions)
    set_claims = blocking(aset_claims)

    def close(self) -> None:
        """Close the idle connections. A later call opens a new one."""
        self._transport.close()

    def _warn_if_misconfigured(self) -> None:
        """Report wrong variables when a middleware starts. An error would break imports in builds and unit tests."""
        try:
            self._transport.check()
        except Misconfigured as error:
            log.warning("keyquorum: logins and guarded pages will fail: %s", error)

    def _allow_call(self) -> None:
        """Raise an error if no call may reach the server. A fake user needs none."""

    async def _post(self, name: str, **fields: object) -> JSON:
        self._allow_call()
        return await self._transport.post(name, {**self._scope, **fields})

    async def _ask_ahead(self, question: JSON) -> Connection | None:
        if _is_guest(question):
            return None
        return await self._transport.send_ahead("authenticate", {**self._scope, **question})

    async def _authenticate(self, question: JSON, asked: Connection | None) -> JSON:
        if _is_guest(question):
            return GUEST
        return await self._transport.post("authenticate", {**self._scope, **question}, asked)

    async def _watch(self, token: str) -> Watch:
        return Watch(*await self._transport.stream("watch", {**self._scope, "token": token}))


def _is_guest(question: JSON) -> bool:
    return not (question["cookie"] or question["authorization"] or question["secureSessionSkipped"])
