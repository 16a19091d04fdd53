// guard returns 200 with the verdict, 401 for an invalid token, or 503 if no node gives a verdict. See docs/reference/http.md.
// It needs Node 18 or later.
const headers = { "Content-Type": "application/json", Authorization: "Bearer " + process.env.KEYQUORUM_API_TOKEN };

async function guard(token) {
  for (const node of process.env.KEYQUORUM_ADDR.split(",")) {
    try {
      const request = { method: "POST", headers, body: JSON.stringify({ token }), signal: AbortSignal.timeout(2000) };
      const answer = await fetch(node + "/keyquorum.v1.TokenService/Verify", request);
      const verdict = await answer.json();
      if (answer.ok && typeof verdict.valid === "boolean") return [verdict.valid ? 200 : 401, verdict];
      console.error("cannot verify at", node, verdict);
    } catch (error) { console.error("cannot verify at", node, error); }
  }
  return [503, null];
}
