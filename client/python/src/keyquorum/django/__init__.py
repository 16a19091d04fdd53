"""Keyquorum behind django.contrib.auth.

Add "keyquorum.django" to INSTALLED_APPS, and put "keyquorum.django.SessionMiddleware" in the place of Django's own.
"""

from ._demands import bound_session_required, recent_login_required
from ._grace import allow_grace, refuse_grace
from ._middleware import SessionMiddleware
from ._users import get_client, login_claims, set_claims

__all__ = [
    "SessionMiddleware", "allow_grace", "bound_session_required", "get_client", "login_claims", "recent_login_required",
    "refuse_grace", "set_claims",
]
