// The Fetch handlers that the conformance suite runs for device-bound sessions: node fetch.js PORT
"use strict";

const { createServer } = require("node:http");
const { FetchAuth } = require("keyquorum");
const { setCookies } = require("../support");

const auth = new FetchAuth({ timeoutMs: 8000 });
const query = (request, name) => new URL(request.url).searchParams.get(name);
const json = (handler) => async (...args) => Response.json(await handler(...args));
const me = json((_, user) => ({ ...user, user: user?.id, role: user?.claims.role }));

const routes = {
  "/csrf": json(() => ({ token: "" })),
  "/public": auth.optional(me),
  "/me": auth.required(me),
  "/search": auth.required(me),
  "/recent": auth.recent(300, me),
  "/bound": auth.bound(me),
  "/login": auth.sameOrigin(json((request) => auth.login(request, query(request, "user")))),
  "/logout": auth.sameOrigin(json((request) => auth.logout(request))),
  "/role": auth.sameOrigin(json((r) => auth.setClaims(query(r, "user"), { role: query(r, "role") }))),
  "/devices": auth.required(json(async (_, user) => ({ devices: await auth.devices(user) }))),
};
const route = auth.serveBinding((request) => routes[new URL(request.url).pathname](request));

createServer(async ({ method, url, headers }, res) => {
  const response = await route(new Request(`http://${headers.host}${url}`, { method, headers }));
  res.writeHead(response.status, { ...Object.fromEntries(response.headers), "set-cookie": setCookies(response) });
  res.end(await response.text());
}).listen(Number(process.argv[2]), "127.0.0.1");
