# guard returns 200 with the verdict, 401 for an invalid token, or 503 if no node gives a verdict. See docs/reference/http.md.
import json, os, ssl, urllib.request

tls = ssl.create_default_context(cafile=os.environ.get("KEYQUORUM_TLS_CA"))
headers = {"Content-Type": "application/json", "Authorization": "Bearer " + os.environ.get("KEYQUORUM_API_TOKEN", "")}

def guard(token):
    for node in os.environ["KEYQUORUM_ADDR"].split(","):
        try:
            url, body = node + "/keyquorum.v1.TokenService/Verify", json.dumps({"token": token}).encode()
            verdict = json.load(urllib.request.urlopen(urllib.request.Request(url, body, headers), timeout=2, context=tls))
            return (200 if verdict["valid"] else 401), verdict
        except Exception as error:
            print("cannot verify at", node, error)
    return 503, None
