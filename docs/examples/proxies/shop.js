// A web application with login and logout, for Node 18 or later. See docs/guides/gateway.md.
const { createServer } = require("node:http");
const { randomUUID } = require("node:crypto");
const { text } = require("node:stream/consumers");

const LOG_IN = `<form method=post action=/login>
<input name=user> <input name=password type=password> <button>Log in</button></form>`;
const LOG_OUT = "<form method=post action=/logout><button>Log out</button></form>";
const escapeHTML = (text) => text.replace(/[&<>"']/g, (c) => `&#${c.charCodeAt(0)};`);

// Returns the response of the first node that has one, or null.
async function call(method, message, seconds) {
  const headers = { "Content-Type": "application/json", Authorization: "Bearer " + process.env.KEYQUORUM_API_TOKEN };
  for (const node of (process.env.KEYQUORUM_ADDR || "http://127.0.0.1:7400").split(",")) {
    try {
      const signal = AbortSignal.timeout(seconds * 1000);
      const request = { method: "POST", headers, body: JSON.stringify(message), signal };
      const response = await fetch(`${node}/keyquorum.v1.${method}`, request);
      if (response.ok) return await response.json();
      console.error(method, "at", node, await response.text());
    } catch (error) { console.error(method, "at", node, error); }
  }
  return null;
}

const cookies = (access, refresh, seconds) => [`__Host-session=${access}`, `__Host-refresh=${refresh}`]
  .map((cookie) => `${cookie}; Max-Age=${seconds}; Path=/; HttpOnly; Secure; SameSite=Lax`);

async function logIn(user, password) {
  // Look into your own database here.
  if (user !== "ada" || password !== "lovelace") return [401, "Wrong name or password." + LOG_IN];
  const response = await call("LoginService/Login", { user, requestId: randomUUID() }, 10);
  if (!response) return [503, "Please try again." + LOG_IN];
  return [303, "", { Location: "/", "Set-Cookie": cookies(response.token, response.refreshToken, 30 * 86400) }];
}

async function logOut(user, session) {
  if (!await call("TokenService/Revoke", { user, session }, 30)) {
    return [503, "You may still be logged in. Please try again." + LOG_OUT];
  }
  return [303, "", { Location: "/login", "Set-Cookie": cookies("", "", 0) }];
}

// Returns the gateway's status (200, 401, 403 or 503), the user, the session and refreshed cookies.
async function guard(method, path, { cookie = "", host = "" }) {
  const headers = { Cookie: cookie, "X-Forwarded-Method": method, "X-Forwarded-Host": host, "X-Forwarded-Uri": path };
  try {
    const response = await fetch("http://127.0.0.1:7480/auth", { headers, signal: AbortSignal.timeout(15000) });
    const identity = ["X-Auth-User", "X-Auth-Session"].map((name) => response.headers.get(name) || "");
    const lines = ["Keyquorum-Cookie", "Keyquorum-Refresh-Cookie"].map((name) => response.headers.get(name));
    return [response.status, ...identity.map(decodeURIComponent), lines.filter(Boolean)];
  } catch (error) {
    console.error("the gateway:", error);
    return [503, "", "", []];
  }
}

async function page(request) {
  const { method, url, headers } = request;
  if (method === "POST" && headers["sec-fetch-site"] === "cross-site") return [403, "This came from another site."];
  if (url === "/login" && method === "POST") {
    if (!(headers["content-length"] < 10000)) return [413, "This is too long."]; // or its length is not known
    const form = new URLSearchParams(await text(request));
    return logIn(form.get("user"), form.get("password"));
  }
  if (url === "/login") return [200, LOG_IN];
  const [status, user, session, refreshed] = await guard(method, url, headers);
  if (status === 401) return [303, "", { Location: "/login" }];
  if (status === 403) return [403, "You may not see this page."];
  if (status !== 200) return [503, "You may still be logged in. Please try again."];
  if (!user) return [200, "Hello, guest." + LOG_IN];
  if (url === "/logout" && method === "POST") return logOut(user, session);
  return [200, `Hello, ${escapeHTML(user)}.` + LOG_OUT, { "Set-Cookie": refreshed }];
}

createServer((request, response) => {
  const always = { "Content-Type": "text/html; charset=utf-8", "Cache-Control": "no-store" };
  const send = ([status, body, headers]) => response.writeHead(status, { ...always, ...headers }).end(body);
  page(request).then(send).catch((error) => { console.error(error); response.destroy(); });
}).listen(3000, "127.0.0.1");
