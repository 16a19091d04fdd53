"""request.session, with the login taken out of it.

django.contrib.auth keeps a login in three keys of the session. Here they come from Keyquorum's token and are never
stored, so Django's own functions and views work unchanged, and request.user needs no query for the session. All other
keys go to the project's SESSION_ENGINE, marked with the Keyquorum session that they belong to.
"""

from typing import Any

from asgiref.sync import sync_to_async
from django.contrib.auth import BACKEND_SESSION_KEY, HASH_SESSION_KEY, SESSION_KEY
from django.contrib.sessions.backends.base import SessionBase

from .._browser import Browser
from ._users import CLAIM

_LOGIN_KEYS = SESSION_KEY, BACKEND_SESSION_KEY, HASH_SESSION_KEY
_OWNER_KEY = "_keyquorum_session"


class Session(SessionBase):
    """Goes before an engine's SessionStore. It only notes a login or logout; the middleware carries it out."""

    def __init__(self, session_key: str | None, browser: Browser) -> None:
        super().__init__(session_key)
        self._browser = browser
        self._login: dict[str, str] | None = None
        self.logged_in = self.logged_out = self.hidden = False
        self.replaced_hash: str | None = None
        self._holder: str | None = None  # whose data this is after a login or logout; "" for a guest
        browser._before_change = self._follow

    def _follow(self, user: str) -> None:
        """Follow a login or logout through request.keyquorum. It cancels one that the middleware has yet to do."""
        self._pass_to(user)
        self._login = self.replaced_hash = None
        self.logged_in = self.logged_out = False

    def _pass_to(self, user: str) -> None:
        """Drop what this request has loaded or written for another user. load() checks data that is still stored."""
        holder = self._browser._known_user() if self._holder is None else self._holder
        if holder not in ("", user) and hasattr(self, "_session_cache"):
            super().clear()
            self._session_key = None  # deleting the stored data here would block an event loop
        self._holder = user

    @property
    def login(self) -> dict[str, str]:
        self.accessed = True
        if self._login is None:
            user = self._browser.user()
            claim = user.claims.get(CLAIM) if user else None
            self._login = dict(zip(_LOGIN_KEYS, (user.id, claim["backend"], claim["hash"]))) if user and claim else {}
        return self._login

    def __contains__(self, key: str) -> bool:
        return key in self.login if key in _LOGIN_KEYS else bool(super().__contains__(key))

    has_key = __contains__

    def __getitem__(self, key: str) -> Any:
        return self.login[key] if key in _LOGIN_KEYS else super().__getitem__(key)

    def get(self, key: str, default: object = None) -> Any:
        return self.login.get(key, default) if key in _LOGIN_KEYS else super().get(key, default)

    def __setitem__(self, key: str, value: Any) -> None:
        if key not in _LOGIN_KEYS:
            super().__setitem__(key, value)
            return
        if key == SESSION_KEY:
            self._get_session()  # or the middleware would load the previous user's data, and take it for this one's
            self._pass_to(value)
            self.logged_in = True
        elif key == HASH_SESSION_KEY and self.login.get(key) != value:
            self.replaced_hash = self.login.get(key)
        self.login[key] = value

    def __delitem__(self, key: str) -> None:
        self.pop(key) if key in _LOGIN_KEYS else super().__delitem__(key)

    def pop(self, key: str, *default: object) -> Any:
        if key not in _LOGIN_KEYS:
            return super().pop(key, *default)
        self.logged_out |= key in self.login
        return self.login.pop(key, *default)

    def clear(self) -> None:
        """Log out, as with Django's own sessions. flush() and aflush() call this."""
        super().clear()
        self._login, self._holder, self.logged_in, self.logged_out = {}, "", False, True

    def load(self) -> dict[str, Any]:
        """Delete data whose Keyquorum session has ended, or is not this browser's, or that has a login of its own."""
        data: dict[str, Any] = super().load()
        if SESSION_KEY in data or _OWNER_KEY in data and data[_OWNER_KEY] != self._owner():
            self.hidden = self._browser._names_live_session()
            if not self.hidden:
                self.delete()
            self._session_key = None
            return {}
        return data

    def bind(self) -> None:
        """Mark the data as the present Keyquorum session's. A guest's data has no mark, and passes into a login."""
        if (owner := self._owner()) and self.get(_OWNER_KEY) != owner:
            self[_OWNER_KEY] = owner

    def _owner(self) -> list[str] | None:
        user = self._browser.user()
        return [user.id, user.session] if user else None

    # Django's asynchronous forms would bypass the methods above.

    async def aload(self) -> dict[str, Any]:
        return dict(await sync_to_async(self.load)())

    async def ahas_key(self, key: str) -> bool:
        return bool(await sync_to_async(self.has_key)(key))

    async def aget(self, key: str, default: object = None) -> Any:
        return await sync_to_async(self.get)(key, default)

    async def aset(self, key: str, value: object) -> None:
        await sync_to_async(self.__setitem__)(key, value)

    async def apop(self, key: str, *default: object) -> Any:
        return await sync_to_async(self.pop)(key, *default)
