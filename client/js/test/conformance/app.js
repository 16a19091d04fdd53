// The Express application that the conformance suite runs: node app.js PORT
"use strict";

const express = require("express");
const { ExpressAuth } = require("keyquorum");

const auth = new ExpressAuth({ timeoutMs: 8000 });
const roles = new Map();
const app = express();

const me = ({ user }) => ({ ...user, user: user.id, role: user.claims.role });
const pass = async (gate) => gate && (await fetch(gate)).arrayBuffer();
const json = (handler) => auth.handle(async (req, res) => res.json((await handler(req, res)) ?? {}));

function claimsOf(user, gate) {
  return async () => {
    const role = roles.get(user) ?? "member";
    const once = gate;
    gate = undefined;
    await pass(once);
    return role === "banned" ? null : { role };
  };
}

function cacheable(req, res, next) {
  res.set({ "Cache-Control": "public, max-age=60", "CDN-Cache-Control": "max-age=60" });
  res.set("Surrogate-Control", "max-age=60");
  next();
}

app.use(auth.sameOrigin);
app.get("/csrf", json(() => ({ token: "" })));
app.get("/public", auth.optional, json((req) => (req.user ? me(req) : { user: null })));
app.get("/me", auth.required, cacheable, json(me));
app.get("/slow", auth.required, cacheable, json((req) => pass(req.query.gate).then(() => me(req))));
app.get("/strict", auth.refuseGrace, auth.required, json(me));
app.post("/search", auth.allowGrace, auth.required, json(me));
app.get("/recent", auth.recent(300), json(me));
app.get("/bound", auth.bound, json(me));

app.post("/login", auth.optional, json(async (req, res) => {
  const { user, remember, ttl, gate } = req.query;
  const options = { claims: claimsOf(user, gate), remember: remember !== "0", ttl: ttl ? Number(ttl) : undefined };
  await auth.login(req, res, user, options);
  return me(req);
}));
app.post("/logout", json((req, res) => auth.logout(req, res)));
app.post("/password", auth.required, json(async (req, res) => {
  await auth.restartLogin(req, res, req.user.id, { claims: claimsOf(req.user.id) });
  return me(req);
}));
app.post("/role", json(({ query: { user, role, push } }) => {
  roles.set(user, role);
  return push === "1" ? auth.setClaims(user, { role }) : { sessions: 0, note: "" };
}));

app.get("/devices", auth.required, json(async (req) => ({ devices: await auth.devices(req.user) })));
app.post("/devices/end", auth.required, json((req) => auth.endSession(req.user.id, req.query.session)));
app.post("/devices/end-others", auth.required, json((req) => auth.endOtherSessions(req.user)));

app.get("/events", auth.required, auth.handle(async (req, res) => {
  await auth.closeAtLogout(req, res);
  res.type("text/event-stream").write("data: open\n\n");
}));

app.listen(Number(process.argv[2]), "127.0.0.1");
