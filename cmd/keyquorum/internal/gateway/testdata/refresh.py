"""Uses a quiet session through Authlib, whose access token has expired."""
import sys
import requests
from authlib.integrations.requests_client import OAuth2Session, OAuthError
from authlib.oauth2.rfc8414 import AuthorizationServerMetadata

gateway, password, first = sys.argv[1:]
metadata = AuthorizationServerMetadata(requests.get(gateway + "/.well-known/oauth-authorization-server").json())
metadata.validate()
endpoint = metadata["token_endpoint"]
expired = {"access_token": "expired", "token_type": "Bearer", "expires_at": 1, "refresh_token": first}
session = OAuth2Session("phone", password or None, token=expired, token_endpoint=endpoint)

assert session.get(gateway + "/auth").headers["X-Auth-User"] == "ada"
second = session.token["refresh_token"]
assert second != first and 890 < session.token["expires_in"] <= 901
assert session.refresh_token(endpoint)["refresh_token"] == second, "a response without an offer keeps the token"

assert session.revoke_token(metadata["revocation_endpoint"], second, "refresh_token").status_code == 200
assert session.get(gateway + "/auth").status_code == 401
try:
    session.refresh_token(endpoint)
    sys.exit("an ended session was refreshed")
except OAuthError as error:
    assert error.error == "invalid_grant", error
