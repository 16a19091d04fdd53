"""As much HTTP as the application API needs. http.client is slow for so short a call, and cannot be awaited."""

import ipaddress
import json
import os
import re
import time
from collections import deque
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

from . import _errors, _io
from ._errors import Misconfigured, Unavailable
from ._io import Address, Connection
from ._values import JSON

_QUICK = "authenticate", "demand", "device", "devices"
_FINALITY_SECONDS = 25  # the other calls can end sessions, for which the gateway waits up to 30 s
_RETRY_SECONDS = 0.05
_FORGET_SECONDS = 60  # after so long without a failure, the API may have been back in between
_MAX_IDLE = 32
_MAX_HEAD = 65536
_STATUS = re.compile(rb"HTTP/1\.[01] (\d{3})")
_LENGTH = re.compile(rb"\r\ncontent-length: *(\d+)", re.IGNORECASE)
_NOT_THE_API = "the answer is not from the application API: check KEYQUORUM_APP_URL"


class Transport:
    """Calls to one application API, over connections that stay open. It needs no lock, so a fork cannot inherit one."""

    def __init__(self, url: str | None, secret: str | None, timeout: float) -> None:
        self._url, self._secret, self._timeout = url, secret, timeout
        self._target: tuple[Address, bytes] | None = None
        self._idle: deque[Connection] = deque()
        self._absence: tuple[float, float] | None = None  # the first and the last failed connection since an answer

    async def send_ahead(self, name: str, fields: JSON) -> Connection | None:
        """Send a call if a connection is idle. Pass the result to post for the same call, or else close it."""
        if connection := self._take():
            with suppress(OSError):
                await self._send(connection, f"/v1/{name} HTTP/1.1", fields, time.monotonic() + self._timeout)
                return connection
            connection.close()
        return None

    async def post(self, name: str, fields: JSON, sent: Connection | None = None) -> JSON:
        connected_by = time.monotonic() + self._timeout
        deadline = connected_by + (0 if name in _QUICK else _FINALITY_SECONDS)
        while True:
            kept = sent or self._take()
            connection = kept or await self._connect(connected_by)
            try:
                if not sent:
                    await self._send(connection, f"/v1/{name} HTTP/1.1", fields, deadline)
                status, head, rest = await _read_head(connection, deadline)
                self._absence = None
                answer = await _read_answer(connection, status, head, rest, deadline)
            except BaseException as error:
                connection.close()
                if not isinstance(error, OSError):
                    raise
                if not (kept and isinstance(error, ConnectionError)):  # else it was closed while idle
                    await self._await_restart(error, connected_by)
                sent = None
                continue  # every call can be repeated
            if len(self._idle) < _MAX_IDLE:
                self._idle.append(connection)
            else:
                connection.close()
            return answer

    async def stream(self, name: str, fields: JSON) -> tuple[Connection, bytes]:
        """Begin a call whose response goes on. Return its connection, and the start of the body."""
        deadline = time.monotonic() + self._timeout
        while True:
            connection = await self._connect(deadline)
            try:
                # With HTTP/1.0 the body has no chunks to decode.
                await self._send(connection, f"/v1/{name} HTTP/1.0", fields, deadline)
                status, head, rest = await _read_head(connection, deadline)
                self._absence = None
                if status != 200:
                    await _read_answer(connection, status, head, rest, deadline)
                return connection, rest or await connection.receive(deadline)
            except BaseException as error:
                connection.close()
                if not isinstance(error, OSError):
                    raise
                await self._await_restart(error, deadline)

    def check(self) -> None:
        """Raise Misconfigured if a call would do so now. The first call still reads the environment itself."""
        _parse_url(self._url or _variable("KEYQUORUM_APP_URL"))
        self._read_secret()

    def close(self) -> None:
        while connection := self._take():
            connection.close()

    __del__ = close

    def _take(self) -> Connection | None:
        with suppress(IndexError):
            while (connection := self._idle.pop()).pid != os.getpid():
                connection.close()  # the parent's: sharing it would give one user another's answer
            return connection
        return None

    async def _connect(self, deadline: float) -> Connection:
        address = self._configure()[0]
        while True:
            try:
                return await Connection.open(address, deadline)
            except OSError as error:
                await self._await_restart(error, deadline)

    async def _await_restart(self, error: OSError, deadline: float) -> None:
        """Pause before the next attempt. Raise Unavailable if the error is not a restart's, or has lasted too long."""
        if not isinstance(error, (ConnectionError, FileNotFoundError, BlockingIOError)):
            raise _unavailable(error) from None
        now, absence = time.monotonic(), self._absence
        since = absence[0] if absence and now - absence[1] < _FORGET_SECONDS else now
        self._absence = since, now
        if now + _RETRY_SECONDS >= min(deadline, since + self._timeout):
            raise _unavailable(error) from None
        await _io.sleep(_RETRY_SECONDS)

    async def _send(self, connection: Connection, line: str, fields: JSON, deadline: float) -> None:
        def request() -> bytes:
            body = json.dumps({k: v for k, v in fields.items() if v is not None}).encode()
            return b"POST %b\r\n%bContent-Length: %d\r\n\r\n%b" % (line.encode(), self._configure()[1], len(body), body)

        await connection.send(request, deadline)

    def _configure(self) -> tuple[Address, bytes]:
        """Read the environment at the first call, so that builds and unit tests can do without it."""
        if self._target is None:
            address, host = _parse_url(self._url or _variable("KEYQUORUM_APP_URL"))
            self._target = address, (
                f"Host: {host}\r\nAuthorization: Bearer {self._read_secret()}\r\nContent-Type: application/json\r\n"
            ).encode()
        return self._target

    def _read_secret(self) -> str:
        secret = self._secret or _variable("KEYQUORUM_APP_SECRET")
        if not secret and (path := _variable("KEYQUORUM_APP_SECRET_FILE")):
            try:
                secret = Path(path).read_text("latin-1")
            except OSError as error:
                raise Misconfigured(f"KEYQUORUM_APP_SECRET_FILE: {error}") from None
        if not re.fullmatch(r"[ -~]+", secret.strip()):
            del secret  # error reports show variables
            raise Misconfigured("KEYQUORUM_APP_SECRET is not set, or is not one line of ASCII: take it from app.env")
        return secret.strip()


def _variable(name: str) -> str:
    """Read a variable of app.env. Docker's --env-file keeps the quotes around a value."""
    value = os.environ.get(name, "")
    return value[1:-1] if value[:1] in ("'", '"') and value[-1] == value[0] else value


def _parse_url(url: str) -> tuple[Address, str]:
    """Return the address and the Host header. The secret is not encrypted, so it must stay on this machine."""
    if url.startswith("unix:/"):
        return url.removeprefix("unix:"), "localhost"
    with suppress(ValueError):
        parts = urlsplit(url)
        host = "127.0.0.1" if parts.hostname == "localhost" else parts.hostname or ""
        plain = url.rstrip("/") == f"http://{parts.netloc}" and "@" not in url
        if plain and parts.port and ipaddress.ip_address(host).is_loopback:
            return (host, parts.port), parts.netloc
    raise Misconfigured(
        "KEYQUORUM_APP_URL must be http://127.0.0.1:PORT or unix:/PATH: "
        "take it from the app.env that `keyquorum start DIR --app-api` writes"
    )


async def _read_head(connection: Connection, deadline: float) -> tuple[int, bytes, bytes]:
    data = b""
    while b"\r\n\r\n" not in data and len(data) < _MAX_HEAD:
        data += await connection.receive(deadline)
    head, _, rest = data.partition(b"\r\n\r\n")
    if not (status := _STATUS.match(head)):
        raise Misconfigured(_NOT_THE_API)
    return int(status[1]), head, rest


async def _read_answer(connection: Connection, status: int, head: bytes, body: bytes, deadline: float) -> JSON:
    answer = None
    if length := _LENGTH.search(head):
        while len(body) < int(length[1]):
            body += await connection.receive(deadline)
        with suppress(ValueError):
            answer = json.loads(body.decode())
    if status == 200 and isinstance(answer, dict):
        return answer
    if isinstance(answer, dict) and isinstance(fault := answer.get("error"), dict):
        raise _errors.from_api(status, fault)
    raise Unavailable("the application API is unavailable") if status == 503 else Misconfigured(_NOT_THE_API)


def _unavailable(error: OSError) -> Unavailable:
    return Unavailable(f"no answer from the application API at KEYQUORUM_APP_URL ({error}): is Keyquorum running?")
