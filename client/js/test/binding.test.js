// The conformance suite has bound sessions and demands with a real gateway. These are the cases that it cannot arrange.
"use strict";

const assert = require("node:assert/strict");
const http = require("node:http");
const { it } = require("node:test");
const express = require("express");
const { ExpressAuth, FetchAuth, fakeUser } = require("keyquorum");
const { Browser, listen, mockApi, refreshed, setCookies, verdict } = require("./support");

const REFRESH = "/_keyquorum/device/refresh?cookie=access";
const PAGE = { accept: "text/html" };

/** Each serves /shop/recent and /shop/bound, and has only `serveBinding` in front of its routes. */
const sites = {
  async Express(t, options) {
    const auth = new ExpressAuth({ onError() {}, ...options });
    const shop = express.Router().use(auth.serveBinding);
    shop.get("/recent", auth.recent(60), (req, res) => res.json(req.user));
    shop.get("/bound", auth.bound, (req, res) => res.json(req.user));
    return new Browser(`${await listen(t, http.createServer(express().use("/shop", shop)))}/shop`);
  },
  async Fetch(t, options) {
    const auth = new FetchAuth({ onError() {}, ...options });
    const show = (_, user) => Response.json(user);
    const routes = { "/shop/recent": auth.recent(60, show), "/shop/bound": auth.bound(show) };
    const route = (request) => routes[new URL(request.url).pathname]?.(request) ?? new Response("", { status: 404 });
    return new Browser("http://shop.test:8443/shop", auth.serveBinding(route));
  },
};

for (const [name, site] of Object.entries(sites)) {
  it(`${name}: the gateway gets the URL with its prefix and port`, async (t) => {
    const headers = [["Set-Cookie", "a=1"], ["Set-Cookie", "b=2"]];
    const api = await mockApi(t, ({ name, body: { url } }) => (name === "device"
      ? { status: 200, headers, body: url }
      : verdict({ user: null, refusal: { status: 307, headers: [["Location", url]] } })));
    const browser = await site(t, { ...api.options, loginUrl: "/login" });
    const response = await browser.post(REFRESH);
    const url = browser.base.replace("http:", "https:") + REFRESH;
    assert.deepEqual([await response.text(), setCookies(response)], [url, ["a=1", "b=2"]]);
    assert.equal((await browser.get("/bound?a=%2F", PAGE)).headers.get("location"), "/shop/bound?a=%2F");
    assert.equal(await browser.status(`/other?next=${REFRESH}`), 404);
  });

  it(`${name}: a failed call does not end a binding`, async (t) => {
    const error = { code: "invalid_argument", message: "no" };
    const api = await mockApi(t, (_, res) => Object.assign(res, { statusCode: 400 }) && { error });
    const reported = [];
    const browser = await site(t, { ...api.options, onError: (failure) => reported.push(failure.cause.code) });
    assert.deepEqual([(await browser.post(REFRESH)).status, reported], [503, ["invalid_argument"]]);
  });

  it(`${name}: a demand's cookie replaces that of a refresh`, async (t) => {
    const refusal = { status: 307, headers: [["Location", "/"], ["Set-Cookie", "access=; Max-Age=0"]] };
    const api = await mockApi(t, (call) => (call.name === "demand" ? { refusal } : refreshed()));
    const response = await (await site(t, api.options)).get("/bound", { cookie: "refresh=old" });
    assert.deepEqual([response.status, setCookies(response)], [307, ["access=; Max-Age=0", "refresh=new"]]);
  });

  it(`${name}: a page goes to loginUrl only if a login can help`, async (t) => {
    const ask = async (user, path, headers = PAGE) => {
      const response = await (await site(t, { fakeUser: user, loginUrl: "/login?a=1#form" })).get(path, headers);
      return response.headers.get("location") ?? response.status;
    };
    const old = fakeUser("ada", {}, { loginAge: 61, bound: true });
    assert.equal(await ask(null, "/bound"), "/login?a=1#form");
    assert.equal(await ask(old, "/recent"), "/login?a=1&prompt=login#form");
    assert.equal(await ask(old, "/recent", {}), 401);
    assert.equal(await ask(old, "/bound"), 200);
    assert.equal(await ask(fakeUser("ada"), "/recent"), 200);
    assert.equal(await ask(fakeUser("ada"), "/bound"), 401);
  });
}

it("a wrong age is refused at once", () => {
  for (const Auth of [ExpressAuth, FetchAuth]) {
    for (const maxAge of [undefined, 0, "300", NaN, () => {}]) {
      assert.throws(() => new Auth({ fakeUser: null }).recent(maxAge), { field: "maxAge" });
    }
  }
});
