"""One request: who has sent it, the operations on that browser's login, and the cookies for the response."""

import copy
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from datetime import timedelta

from ._client import GUEST, Client
from ._errors import (
    Error, InvalidArgument, LoginNotRecent, Misconfigured, NotBound, Redirect, Refused, Unauthenticated, Unavailable,
)
from ._io import Connection, blocking
from ._reads import SAFE_METHODS
from ._values import JSON, Claims, Device, Headers, LogoutResult, User, parse_time
from ._watch import Watch

ClaimsSource = Claims | Callable[[], Claims | Awaitable[Claims]] | None

_LOGIN_ATTEMPTS = 3
_PROXY_COOKIE_SECONDS = 100
_CACHE_HEADERS = {"surrogate-control", "edge-control", "x-accel-expires", "expires"}


class Browser:
    """The sender of one request. The middleware makes it, and adds its cookies to the response.

    header returns the request's header of a lower-case name, read as Latin-1, or "". url returns its path and query,
    as the browser knows them. Keyquorum is asked only when the application wants to know the user, so other pages cost
    nothing and work in an outage. A plain_read may be served in grace.
    """

    def __init__(
        self, client: Client, header: Callable[[str], str], *, url: Callable[[], str] = str, plain_read: bool = False,
    ) -> None:
        self.client = client
        self._header, self._url = header, url
        self._credentials = {
            "cookie": header("cookie"), "authorization": header("authorization"), "userAgent": header("user-agent"),
            "secureSessionSkipped": header("secure-session-skipped"),
        }
        self._plain_read = plain_read
        self._grace_choice: bool | None = None  # the application's
        self._answer: JSON | None = None  # of authenticate, or of a later login or logout
        self._failure: Error | None = None
        self._asked_at: tuple[float, float] | None = None
        self._asked: Connection | None = None  # has a call of authenticate whose answer is still unread
        self._changed: Headers | None = None  # the headers of a login or logout
        self._before_change: Callable[[str], None] | None = None  # gets the new user's id; "" at a logout
        self._cookies: list[str] = []
        self._refresh_cookies: list[tuple[str, _Deadline]] = []
        if client.echo_proxy_cookies:
            if line := header("keyquorum-cookie"):
                self._cookies.append(line)
                self._present([line])
            if line := header("keyquorum-refresh-cookie"):
                self._refresh_cookies.append((line, _Deadline(_now(), _PROXY_COOKIE_SECONDS)))

    def refuse_grace(self) -> None:
        """Accept only a user whom the cluster confirms. Raise Unavailable if one has already been accepted in grace."""
        self._grace_choice = False
        self._raise_if_refused()

    def allow_grace(self) -> None:
        """Let this request be served in grace whatever its method, unless that is refused. Call it before user()."""
        if self._grace_choice is None:
            self._grace_choice = True
            if not self._plain_read:
                self._drop_unread()  # it has asked for no grace

    async def auser(self) -> User | None:
        """Return the user, or None for a guest. Raise Unavailable if that is not known."""
        user = (await self._authenticate()).get("user")
        return _parse_user(user) if user else None

    async def arequire(self, *, recent: timedelta | None = None, bound: bool = False) -> User:
        """Return the user. Raise Unauthenticated for a guest, and Unavailable if that is not known.

        With recent, raise LoginNotRecent if the login is older. With bound, raise NotBound unless the session is bound
        to a device.
        """
        user = await self._require()
        if recent is not None or bound:
            await self._demand(user["token"], recent, bound)
        return _parse_user(user)

    async def areveal_token(self) -> str:
        """Return the user's access token, for a call to another service."""
        return str((await self._require())["token"])

    async def alogin(
        self, user: str, claims: ClaimsSource = None, *, remember: bool = True, idle: timedelta | None = None,
        max_age: timedelta | None = None, ttl: timedelta | None = None,
    ) -> User:
        """Log this browser in, and end its previous session. Check the user's credentials first.

        claims can be a function that returns them or raises Refused. It is called before and after the session begins,
        so a concurrent change or ban is not missed. With remember=False, the cookies end when the browser closes.
        """
        return await self._login("login", user, claims, remember, idle=idle, maxAge=max_age, ttl=ttl)

    async def arestart_login(
        self, user: str, claims: ClaimsSource = None, *, remember: bool | None = None, idle: timedelta | None = None,
        max_age: timedelta | None = None, ttl: timedelta | None = None,
    ) -> User:
        """End all sessions of the user, and log this browser in anew. Call it after a change of password.

        Check the user's credentials first, or a stolen cookie would become a new login. remember defaults to this
        browser's earlier choice.
        """
        return await self._login("restart-login", user, claims, remember, idle=idle, maxAge=max_age, ttl=ttl)

    async def alogout(self) -> LogoutResult:
        """End this browser's session, even if its tokens have expired. The cookies are deleted only after success."""
        answer = await self.client._post("logout", **self._credentials)
        self._change(answer, GUEST)
        return LogoutResult(answer["sessions"], answer["note"])

    async def adevices(self) -> list[Device]:
        """Return the user's sessions."""
        answer = await self.client._post("devices", token=await self.areveal_token())
        return [_parse_device(device) for device in answer["devices"]]

    async def aend_session(self, session: str) -> None:
        """End one of the user's own sessions. An empty session is an error, and never means all."""
        await self.client.aend_session((await self.arequire()).id, session)

    async def aend_other_sessions(self) -> None:
        """Log the user out on all other devices. A copy of this browser's cookies stays valid: see restart_login."""
        await self.client._post("end-other-sessions", token=await self.areveal_token())

    async def awatch(self) -> Watch:
        """Begin to watch the user's session. Call it before the response begins, so that it can still be refused."""
        return await self.client._watch(await self.areveal_token())

    user = blocking(auser)
    require = blocking(arequire)
    reveal_token = blocking(areveal_token)
    login = blocking(alogin)
    restart_login = blocking(arestart_login)
    logout = blocking(alogout)
    devices = blocking(adevices)
    end_session = blocking(aend_session)
    end_other_sessions = blocking(aend_other_sessions)
    watch = blocking(awatch)

    async def _aask_ahead(self) -> None:
        """Let the gateway work while the framework does. Call _drop_unread at the end of the request."""
        self._asked_at = _now()
        self._asked = await self.client._ask_ahead(self._question())

    _ask_ahead = blocking(_aask_ahead)

    def _redirect_ahead(self) -> None:
        """Raise Redirect now if the application would get it later. Other failures wait until it wants the user."""
        if self._failure:
            raise self._failure
        try:
            self.user()
        except Redirect:
            raise
        except Error:
            self._answer = self._failure = None

    def _drop_unread(self) -> None:
        if self._asked:
            self._asked.close()
            self._asked = None

    def _check_origin(self, method: str, websocket: bool = False) -> None:
        """Refuse a write that a page of another origin has caused. SameSite lets those of sibling subdomains pass."""
        if method in SAFE_METHODS and not websocket:
            return
        site, origin = self._header("sec-fetch-site"), self._header("origin")
        if site:
            own = site in ("same-origin", "none")
        else:  # an older browser, or with neither header no browser at all
            own = not origin or origin.partition("://")[2] == (self._header("host").lower() or None)
        if not own and origin not in self.client.trusted_origins:
            raise Refused("cross-origin request refused: its origin is not in trusted_origins")

    def _changes_headers(self) -> bool:
        no_store = (self._answer or GUEST).get("noStore")
        return bool(self._changed is not None or self._cookies or self._refresh_cookies or no_store)

    def _finish(self, headers: Headers) -> Headers:
        """Return the final headers of the response.

        A refresh cookie that arrives late could replace a newer one, and would then look stolen. So it is left out
        after its deadline, which does no harm. Call this just before the headers are sent.
        """
        if self._changed is not None:
            replaced = {name.lower() for name, _ in self._changed} - {"set-cookie"}
            return _forbid_caching([h for h in headers if h[0].lower() not in replaced] + self._changed, headers)
        if not self._changes_headers():
            return headers
        lines = self._cookies + [line for line, deadline in self._refresh_cookies if not deadline.passed()]
        ours = {*((self._answer or GUEST).get("cookieNames") or ()), *map(_cookie_name, lines)}
        if any(name.lower() == "set-cookie" and _cookie_name(value) in ours for name, value in headers):
            lines = []  # the handler has logged somebody in or out by other means
        return _forbid_caching(headers + [("Set-Cookie", line) for line in lines], headers)

    def _names_live_session(self) -> bool:
        """Report whether this guest has the cookies of a session that is over its budget, or bound to a device."""
        answer = self._answer or GUEST
        return bool(answer.get("needsProof") or (answer.get("refusal") or {}).get("status") == 503)

    def _allows_grace(self) -> bool:
        return self._plain_read if self._grace_choice is None else self._grace_choice

    def _known_user(self) -> str:
        """Return the user's id without a call; "" for a guest, and if nobody has asked yet."""
        return str(((self._answer or GUEST).get("user") or {}).get("id", ""))

    def _user_has(self, flag: str) -> bool:
        return bool(((self._answer or GUEST).get("user") or {}).get(flag))

    def _raise_if_refused(self) -> None:
        if self._user_has("inGrace") and not self._allows_grace():
            self._failure = Unavailable("the cluster cannot confirm the session, and this request has no grace")
            raise self._failure

    def _question(self) -> JSON:
        return {**self._credentials, "url": self._url() or None, "grace": self._allows_grace()}

    async def _authenticate(self) -> JSON:
        if self._answer is None and self._failure is None:
            began, asked, self._asked = self._asked_at or _now(), self._asked, None
            try:
                answer = await self.client._authenticate(self._question(), asked)
            except Error as error:
                self._failure = error
            else:
                self._answer = answer
                self._cookies += answer.get("setCookie") or ()
                if refresh := answer.get("refreshCookie"):
                    deadline = _Deadline(began, refresh["withinMs"] / 1000)
                    self._refresh_cookies += [(line, deadline) for line in refresh["setCookie"]]
                if not answer.get("user") and not answer.get("guest"):
                    self._failure = _refusal(answer)
                self._raise_if_refused()  # the question may have been sent ahead of the choice
        if self._failure:
            raise self._failure
        return self._answer or GUEST

    async def _require(self) -> JSON:
        answer = await self._authenticate()
        user: JSON | None = answer.get("user")
        if not user:
            raise _refusal(answer)
        return user

    async def _demand(self, token: str, recent: timedelta | None, bound: bool) -> None:
        answer = await self.client._post(
            "demand", token=token, maxAge=None if recent is None else _seconds(check_recent(recent)), bound=bound,
            cookie=self._credentials["cookie"] if self._changed is None else None,  # a 307 would repeat the login
            url=self._url() or None, grace=self._allows_grace(),
        )
        if refusal := answer["refusal"]:
            lines = [value for name, value in refusal["headers"] if name.lower() == "set-cookie"]
            self._cookies = [old for old in self._cookies if _cookie_name(old) not in map(_cookie_name, lines)] + lines
            raise _refusal(answer)

    async def _login(
        self, call: str, user: str, source: ClaimsSource, remember: bool | None, **limits: timedelta | None,
    ) -> User:
        seconds = {name: _seconds(limit) for name, limit in limits.items() if limit is not None}
        try:
            claims = await _read_claims(source)
        except Exception:
            if call == "restart-login":  # the password has changed all the same
                await self.client.aend_all_sessions(user)
            raise
        for _ in range(_LOGIN_ATTEMPTS):
            answer = await self.client._post(
                call, user=user, claims=claims, remember=remember, **seconds, **self._credentials,
            )
            session = answer["user"]["session"]
            try:
                issued, claims = claims, await _read_claims(source)
            except Exception:
                await self.client.aend_session(user, session)
                raise
            if claims == issued:
                self._change(answer, {"user": answer["user"]})
                return _parse_user(answer["user"])
            await self.client.aend_session(user, session)
        raise Unavailable("the claims changed during each attempt to log in: leave times and random values out of them")

    def _change(self, answer: JSON, state: JSON) -> None:
        if self._before_change:
            self._before_change(state["user"]["id"] if "user" in state else "")
        self._changed = [(name, value) for name, value in answer["headers"]]
        self._answer, self._failure = state, None
        self._present(value for name, value in self._changed if name.lower() == "set-cookie")

    def _present(self, lines: Iterable[str]) -> None:
        """Make later calls present the cookies that the browser would have after these Set-Cookie lines."""
        new = {_cookie_name(line): line.partition(";")[0] for line in lines}
        kept = [pair.strip(" ") for pair in self._credentials["cookie"].split(";") if _cookie_name(pair) not in new]
        added = [pair for pair in new.values() if pair.partition("=")[2]]
        self._credentials["cookie"] = "; ".join(filter(None, kept + added))


def _now() -> tuple[float, float]:
    """Read both clocks: the wall clock can be set back, and the other stands still while the machine sleeps."""
    return time.monotonic(), time.time()


class _Deadline:
    def __init__(self, began: tuple[float, float], seconds: float) -> None:
        self._began, self._seconds = began, seconds

    def passed(self) -> bool:
        return any(now - began >= self._seconds for now, began in zip(_now(), self._began))


async def _read_claims(source: ClaimsSource) -> JSON | None:
    if source is None:
        return None
    result = source() if callable(source) else source
    claims = await result if isinstance(result, Awaitable) else result
    if not isinstance(claims, Mapping):  # None is more likely "no such user" than "no claims"
        raise TypeError("claims must be a dict, or a function that returns one or raises keyquorum.Refused")
    return copy.deepcopy(dict(claims))  # the function may change and return the same object


def check_recent(max_age: timedelta) -> timedelta:
    if not isinstance(max_age, timedelta) or max_age < timedelta(seconds=1):
        raise Misconfigured("the age of a recent login must be a timedelta of at least a second")
    return max_age


def _seconds(limit: timedelta) -> float:
    seconds = limit.total_seconds()
    return int(seconds) if seconds.is_integer() else seconds


def _parse_user(user: JSON) -> User:
    return User(
        user["id"], user["session"], user.get("claims") or {}, parse_time(user["expiresAt"]), bool(user.get("inGrace")),
        parse_time(user["loggedInAt"]) if user.get("loggedInAt") else None, bool(user.get("bound")),
    )


def _parse_device(device: JSON) -> Device:
    times = parse_time(device["startedAt"]), parse_time(device["renewedAt"])
    return Device(device["session"], device["label"], device["current"], *times, bool(device.get("bound")))


def _refusal(answer: JSON) -> Error:
    refusal = answer.get("refusal") or {"status": 401}
    headers = [(name, value) for name, value in refusal.get("headers") or () if name.lower() != "set-cookie"]
    challenge = "".join(value for name, value in headers if name.lower() == "www-authenticate")
    if refusal["status"] == 307:
        return Redirect(headers=headers)
    if "max_age=" in challenge:
        return LoginNotRecent("the login is not recent enough: log in again", headers=headers)
    if "acr_values=" in challenge:
        return NotBound("the session is not bound to a device: log in with a browser that can do so", headers=headers)
    if refusal["status"] == 401:
        return Unauthenticated("not logged in", headers=headers)
    if refusal["status"] == 400:
        return InvalidArgument("the request's tokens are ambiguous: log in again", headers=headers)
    return Unavailable("the gateway cannot check the request's session at present", headers=headers)


def _cookie_name(line: str) -> str:
    return line.partition("=")[0].strip(" ")


def _forbid_caching(headers: Headers, handlers: Headers) -> Headers:
    """Keep a response out of all caches, including those that prefer a header of their own."""
    streams = any(name.lower() == "cache-control" and "no-transform" in value for name, value in handlers)
    kept = [h for h in headers if not h[0].lower().endswith("cache-control") and h[0].lower() not in _CACHE_HEADERS]
    return kept + [("Cache-Control", "no-store, no-transform" if streams else "no-store")]
