"""The results of operations. None has a token, so all can be logged or serialized."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

Claims = Mapping[str, Any]
JSON = dict[str, Any]
Headers = list[tuple[str, str]]


@dataclass(frozen=True)
class User:
    """Who has sent a request. expires_at is the end of the access token, not of the session.

    in_grace means that the cluster is unavailable, and the session was valid just before. It may have ended since.
    logged_in_at is None if it is not known. bound means that only the device's key can refresh the session.
    """

    id: str
    session: str
    claims: Claims
    expires_at: datetime
    in_grace: bool = False
    logged_in_at: datetime | None = None
    bound: bool = False


@dataclass(frozen=True)
class Device:
    """One of a user's sessions. The label comes from a User-Agent header: escape it in HTML."""

    session: str
    label: str
    current: bool
    started_at: datetime
    renewed_at: datetime
    bound: bool = False


@dataclass(frozen=True)
class LogoutResult:
    """How many sessions a logout has ended. If none, the note says why."""

    sessions: int
    note: str


@dataclass(frozen=True)
class ClaimsResult:
    """How many sessions have the new claims, and how many were left out. The note says why they were."""

    sessions: int
    plain_sessions: int
    other_audience_sessions: int
    later_sessions: int
    overtaken_sessions: int
    note: str


def parse_time(text: str) -> datetime:
    """Read a time of the application API. Python 3.10 does not take its Z."""
    return datetime.fromisoformat(text.replace("Z", "+00:00"))
