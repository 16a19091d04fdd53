"""The two paths at which a browser registers its device's key, and refreshes with it. The gateway decides it all."""

import re
from urllib.parse import quote

from ._browser import Browser
from ._errors import Error, Unavailable, render
from ._io import blocking
from ._values import Headers

PATHS = "/_keyquorum/device/register", "/_keyquorum/device/refresh"  # below the cookies' path


def url_of(path: bytes, query: bytes) -> str:
    """Return a request's URL for the gateway. Servers have decoded the path, but not the query."""
    return quote(path, "/:@!$&'()*+,;=") + ("?" + quote(query, bytes(range(0x21, 0x7f))) if query else "")


async def aserve(browser: Browser, method: str) -> tuple[int, Headers, bytes]:
    """Return the response to a request for one of PATHS. Every failure is a 503, since a 4xx ends the binding."""
    header = browser._header
    # A binding for several subdomains names the port, unless that is the default.
    origin = f"https://{header('host')}" if re.fullmatch(r"[a-zA-Z0-9.-]+:[0-9]+", header("host")) else ""
    try:
        answer = await browser.client._post(
            "device", url=origin + browser._url(), method=method, cookie=header("cookie"),
            secureSessionId=header("sec-secure-session-id"), secureSessionResponse=header("secure-session-response"),
        )
    except Error as error:
        return render(Unavailable(str(error)))
    return answer["status"], [(name, value) for name, value in answer["headers"]], answer["body"].encode()


serve = blocking(aserve)
