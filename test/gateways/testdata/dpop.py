"""An app that refreshes with DPoP (RFC 9449). Its arguments: a node's URL, the gateway's, and the CA file for that."""
import http.client
import json
import secrets
import ssl
import sys
import time
import urllib.parse
from dataclasses import dataclass
from typing import Any, Optional

from jwcrypto import jwk, jwt

NODE, GATEWAY, CA_FILE = sys.argv[1:]
TLS = ssl.create_default_context(cafile=CA_FILE)


@dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: dict[str, Any]


def send(method: str, url: str, headers: list[tuple[str, str]], body: str = "") -> Response:
    """Sends a request in which a header can be repeated."""
    parts = urllib.parse.urlsplit(url)
    connection = (http.client.HTTPSConnection(parts.netloc, timeout=30, context=TLS) if parts.scheme == "https"
                  else http.client.HTTPConnection(parts.netloc, timeout=30))
    connection.putrequest(method, parts.path)
    for name, value in [*headers, ("Content-Length", str(len(body)))]:
        connection.putheader(name, value)
    connection.endheaders(body.encode())
    response = connection.getresponse()
    text = response.read()
    connection.close()
    return Response(response.status, response.headers, json.loads(text) if text.startswith(b"{") else {})


def post_form(url: str, form: dict[str, str], *proofs: str) -> Response:
    headers = [("Content-Type", "application/x-www-form-urlencoded"), *(("DPoP", proof) for proof in proofs)]
    return send("POST", url, headers, urllib.parse.urlencode(form))


METADATA = send("GET", GATEWAY + "/.well-known/oauth-authorization-server", []).body
TOKEN_URL: str = METADATA["token_endpoint"]


class Key:
    def __init__(self, algorithm: str) -> None:
        self.algorithm = algorithm
        self.jwk = (jwk.JWK.generate(kty="EC", crv="P-256") if algorithm == "ES256"
                    else jwk.JWK.generate(kty="RSA", size=2048))

    def proof(self, nonce: Optional[str] = None, method: str = "POST", url: str = TOKEN_URL) -> str:
        header = {"typ": "dpop+jwt", "alg": self.algorithm, "jwk": json.loads(self.jwk.export_public())}
        claims: dict[str, Any] = {"jti": secrets.token_urlsafe(), "htm": method, "htu": url, "iat": int(time.time())}
        token = jwt.JWT(header=header, claims={**claims, "nonce": nonce} if nonce else claims)
        token.make_signed_token(self.jwk)
        return str(token.serialize())


def log_in(key: Optional[Key]) -> str:
    """Does what the app's server does, and returns the refresh token."""
    request = {"user": "ada", "audience": ["shop"], **({"dpopJkt": key.jwk.thumbprint()} if key else {})}
    response = send("POST", NODE + "/keyquorum.v1.LoginService/Login", [("Content-Type", "application/json")],
                    json.dumps(request))
    assert response.status == 200, response
    return str(response.body["refreshToken"])


def refresh(token: str, *proofs: str) -> Response:
    return post_form(TOKEN_URL, {"grant_type": "refresh_token", "refresh_token": token}, *proofs)


def refused(response: Response, error: str) -> None:
    assert (response.status, response.body.get("error")) == (400, error), response


def nonce_of(response: Response) -> str:
    refused(response, "use_dpop_nonce")
    return str(response.headers["DPoP-Nonce"])


def user_of(response: Response) -> str:
    """Returns whom the gateway takes the bearer of a new access token for."""
    assert response.status == 200 and response.body["token_type"] == "Bearer", response
    verdict = send("GET", GATEWAY + "/auth", [("Authorization", "Bearer " + response.body["access_token"])])
    return str(verdict.headers["X-Auth-User"])


def use_bound_session(key: Key, other: Key) -> None:
    token = log_in(key)
    nonce = nonce_of(refresh(token, key.proof()))
    good = key.proof(nonce)
    wrong: list[list[str]] = [
        [],
        [good, good],
        [other.proof(nonce)],
        [key.proof(nonce, url=GATEWAY + "/revoke")],
        [key.proof(nonce, url=TOKEN_URL.replace("https:", "http:"))],
        [key.proof(nonce, method="GET")],
        [good.rpartition(".")[0] + "." + key.proof(nonce).rpartition(".")[2]],
    ]
    for proofs in wrong:
        refused(refresh(token, *proofs), "invalid_dpop_proof")
    nonce_of(refresh(token, key.proof("made-up")))
    nonce_of(refresh(token, key.proof(nonce_of(refresh(log_in(key), key.proof())))))  # of another session

    first = refresh(token, good)  # none of the above has used the nonce, or ended the session
    assert user_of(first) == "ada" and "refresh_token" not in first.body
    nonce_of(refresh(token, good))  # a replay

    # If that response was lost, the app repeats its request with the nonce that it still has.
    nonce = nonce_of(refresh(token, key.proof(nonce)))
    last = refresh(token, key.proof(nonce))
    assert user_of(last) == "ada"

    nonce = nonce_of(refresh(token, key.proof()))
    assert post_form(METADATA["revocation_endpoint"], {"token": token}).status == 200
    assert user_of(last) == ""
    refused(refresh(token, key.proof(nonce)), "invalid_grant")


def use_unbound_session(key: Key) -> None:
    token = log_in(None)
    assert user_of(refresh(token, key.proof())) == "ada"
    assert user_of(refresh(token)) == "ada", "a proof does not bind a session"


assert METADATA["dpop_signing_alg_values_supported"] == ["ES256", "RS256"], METADATA
for name in METADATA["dpop_signing_alg_values_supported"]:
    own = Key(name)
    use_bound_session(own, Key(name))
    use_unbound_session(own)
