"use strict";

const { isDeepStrictEqual } = require("node:util");
const { forbidCaching, nameOf, pairOf, setsCookie, withCookies, withEcho } = require("./cookies");
const { KeyquorumError, UnavailableError } = require("./errors");
const { checkOrigin } = require("./origin");
const { isPlainRead } = require("./reads");
const { checkNames } = require("./settings");
const { User } = require("./user");

/** @typedef {import("./wire").Claims} Claims */
/** @typedef {() => Claims | null | undefined | Promise<Claims | null | undefined>} ClaimsFunction */
/** @typedef {{sessions: number, note: string}} LogoutResult How many sessions ended; if none, `note` says why. */

/**
 * @typedef {object} Incoming
 * @property {string} method
 * @property {string} url The path and the query, as the browser knows them.
 * @property {(name: string) => string | undefined} header
 */

/**
 * @typedef {object} LoginOptions
 * @property {Claims | ClaimsFunction} [claims] A function is called before the login and again after it, so that a
 *   concurrent change is not missed. It refuses the login by returning null or undefined, or by throwing.
 * @property {boolean} [remember] With false, the cookies end with the browser.
 * @property {number} [idle] After how many seconds without a refresh the session ends.
 * @property {number} [maxAge] After how many seconds the session ends in any case.
 * @property {number} [ttl] How many seconds an access token lasts.
 */

const LOGIN_ATTEMPTS = 3;

/** One request's dealings with Keyquorum, whatever the framework. */
class Visit {
  #backend;
  #options;
  #request;
  /** @type {import("./wire").Browser} */
  #browser;
  /** @type {Promise<import("./wire").Verdict> | undefined} */
  #asked;
  /** @type {import("./wire").Verdict | undefined} */
  #verdict;
  /** @type {boolean | undefined} The application's. */
  #graceChoice;
  /** @type {import("./wire").HeaderLines} Those of logins and logouts. */
  #lines = [];
  // The wall clock can be set back, and the other one stops while the machine sleeps.
  #began = { wall: Date.now(), steady: performance.now() };

  /**
   * @param {import("./wire").Backend} backend
   * @param {import("./settings").Options} options
   * @param {Incoming} request
   */
  constructor(backend, options, request) {
    const { header } = request;
    this.#backend = backend;
    this.#options = options;
    this.#request = request;
    this.#browser = {
      cookie: header("cookie"),
      authorization: header("authorization"),
      userAgent: header("user-agent"),
      secureSessionSkipped: header("secure-session-skipped"),
    };
  }

  checkOrigin() {
    checkOrigin(this.#request, this.#options.trustedOrigins);
  }

  /** Accepts only a user whom the cluster confirms. It throws if a guard has already accepted one in grace. */
  async refuseGrace() {
    this.#graceChoice = false;
    if (this.#asked) this.#unlessRefused(await this.#asked);
  }

  /** Lets the request be served in grace whatever its method, unless that is refused. */
  allowGrace() {
    this.#graceChoice ??= true;
  }

  get #allowsGrace() {
    return this.#graceChoice ?? isPlainRead(this.#request);
  }

  /** @param {import("./wire").Verdict} verdict */
  #unlessRefused(verdict) {
    if (!verdict.user?.inGrace || this.#allowsGrace) return verdict;
    throw new UnavailableError("the cluster cannot confirm the session, and this request has no grace");
  }

  /** Returns the user, or undefined for a guest. */
  async optional() {
    const verdict = await this.#authenticate();
    return verdict.guest && !verdict.user ? undefined : userOf(verdict);
  }

  /** @param {import("./wire").Demand} [demand] */
  async required(demand) {
    const verdict = await this.#authenticate();
    const user = userOf(verdict);
    const refusal = demand && await this.#backend.demand({
      ...demand,
      token: user.revealToken(),
      url: this.#request.url,
      cookie: this.#browser.cookie,
      grace: this.#allowsGrace,
    });
    if (!refusal) return user;
    const lines = cookiesOf(refusal.headers);
    const kept = verdict.setCookie.filter((line) => !lines.map(nameOf).includes(nameOf(line)));
    this.#verdict = { ...verdict, setCookie: [...kept, ...lines] };
    throw errorOf(refusal);
  }

  async #authenticate() {
    this.checkOrigin();
    return this.#unlessRefused(await (this.#asked ??= this.#ask()));
  }

  async #ask() {
    const { header, url } = this.#request;
    const question = { ...this.#browser, url, grace: this.#allowsGrace };
    const echo = this.#options.echoProxyCookies && this.#lines.length === 0 && header("keyquorum-cookie");
    if (!echo || pairOf(echo).endsWith("=")) return (this.#verdict = await this.#backend.authenticate(question));
    const cookie = withCookies(this.#browser.cookie, [echo]);
    const verdict = await this.#backend.authenticate({ ...question, cookie });
    return (this.#verdict = withEcho(verdict, echo, header("keyquorum-refresh-cookie")));
  }

  /**
   * @param {"login" | "restart-login"} call
   * @param {string} userId
   * @param {LoginOptions} [options]
   */
  async login(call, userId, options = {}) {
    this.checkOrigin();
    checkNames(options, ["claims", "remember", "idle", "maxAge", "ttl"]);
    const { claims, ...rest } = options;
    const request = { ...this.#browser, ...rest, user: userId };
    const { user, headers } = typeof claims === "function"
      ? await this.#checkedLogin(call, request, claims)
      : await this.#backend.call(call, { ...request, claims });
    this.#changed(headers);
    return new User(user);
  }

  /**
   * @param {"login" | "restart-login"} call
   * @param {import("./wire").LoginRequest} request
   * @param {ClaimsFunction} read
   */
  async #checkedLogin(call, request, read) {
    for (let attempt = 0; attempt < LOGIN_ATTEMPTS; attempt++) {
      const claims = await snapshot(read).catch(async (error) => {
        // The password has changed all the same, so a thief's sessions must not live on.
        if (call === "restart-login") await this.#backend.call("end-all-sessions", { user: request.user });
        throw error;
      });
      const login = await this.#backend.call(call, { ...request, claims });
      let confirmed = false;
      try {
        confirmed = isDeepStrictEqual(claims, await snapshot(read));
      } finally {
        if (!confirmed) await this.#backend.call("end-session", { user: login.user.id, session: login.user.session });
      }
      if (confirmed) return login;
    }
    throw new UnavailableError("the claims changed during each attempt to log in: keep times and random values out");
  }

  /** @returns {Promise<LogoutResult>} */
  async logout() {
    this.checkOrigin();
    const { sessions, note, headers } = await this.#backend.call("logout", this.#browser);
    this.#changed(headers);
    return { sessions, note };
  }

  /**
   * Notes a login or a logout, so that later calls for this request see its result.
   * @param {import("./wire").HeaderLines} lines
   */
  #changed(lines) {
    this.#browser = { userAgent: this.#browser.userAgent, cookie: withCookies(this.#browser.cookie, cookiesOf(lines)) };
    this.#lines.push(...lines);
    this.#asked = this.#verdict = undefined;
  }

  /**
   * Returns the status and headers with which to answer an error.
   * @param {KeyquorumError} error
   * @returns {{status: number, headers: Record<string, string>}}
   */
  refusal({ code, status, headers }) {
    const { loginUrl } = this.#options;
    const { method, header } = this.#request;
    const loginHelps = status === 401 && code !== "not_bound"; // a browser that cannot bind would come back as it was
    if (loginHelps && loginUrl && method === "GET" && header("accept")?.includes("text/html")) {
      const location = code === "login_not_recent" ? withPrompt(loginUrl) : loginUrl;
      return { status: 303, headers: { Location: location, "Cache-Control": "no-store" } };
    }
    return { status, headers: { ...headers, "Content-Type": "text/plain", "Cache-Control": "no-store" } };
  }

  /** Whether `finalize` has anything to do. */
  get changesHeaders() {
    const verdict = this.#verdict;
    return this.#lines.length > 0 || Boolean(verdict?.noStore || verdict?.setCookie.length || verdict?.refreshCookie);
  }

  /**
   * Adds the cookies to a response's headers, once the handler can no longer change them.
   * @param {import("./cookies").Outgoing} headers
   */
  finalize(headers) {
    if (!this.changesHeaders) return;
    forbidCaching(headers);
    for (const [name, value] of this.#lines) {
      if (isSetCookie(name)) headers.append(name, value);
      else if (name.toLowerCase() !== "cache-control") headers.set(name, value);
    }
    if (this.#lines.length > 0 || !this.#verdict || setsCookie(headers, this.#verdict.cookieNames)) return;
    const { setCookie, refreshCookie } = this.#verdict;
    const elapsed = Math.max(Date.now() - this.#began.wall, performance.now() - this.#began.steady);
    const timely = refreshCookie && elapsed < refreshCookie.withinMs ? refreshCookie.setCookie : [];
    for (const line of [...setCookie, ...timely]) headers.append("Set-Cookie", line);
  }
}

/** @param {string} name */
function isSetCookie(name) {
  return name.toLowerCase() === "set-cookie";
}

/** @param {import("./wire").HeaderLines} lines */
function cookiesOf(lines) {
  return lines.filter(([name]) => isSetCookie(name)).map(([, value]) => value);
}

/**
 * Tells a login page to ask again, and not to send the user back.
 * @param {string} url
 */
function withPrompt(url) {
  return url.replace(/^[^#]*/, (start) => `${start}${start.includes("?") ? "&" : "?"}prompt=login`);
}

/**
 * Returns the verdict's user, or throws its refusal.
 * @param {import("./wire").Verdict} verdict
 */
function userOf({ user, refusal }) {
  if (user) return new User(user);
  throw errorOf(refusal ?? { status: 503, headers: [] });
}

/** @param {import("./wire").Refusal} refusal */
function errorOf({ status, headers: lines }) {
  const details = { headers: Object.fromEntries(lines.filter(([name]) => !isSetCookie(name))) };
  const challenge = lines.find(([name]) => name.toLowerCase() === "www-authenticate")?.[1] ?? "";
  if (status === 307) return new KeyquorumError("redirect", "the browser must refresh its session first", details);
  if (challenge.includes("max_age=")) return new KeyquorumError("login_not_recent", "the login is too old", details);
  if (challenge.includes("acr_values=")) return new KeyquorumError("not_bound", "the session is not bound", details);
  if (status === 401) return new KeyquorumError("invalid_token", "the user is not logged in", details);
  if (status === 400) return new KeyquorumError("invalid_argument", "the tokens are of two users", details);
  return new UnavailableError("the session cannot be verified", details);
}

/**
 * Returns the claims as the token will have them. It copies, since the application may change its object in place.
 * @param {ClaimsFunction} read
 * @returns {Promise<Claims>}
 */
async function snapshot(read) {
  const claims = await read();
  if (!claims) throw new KeyquorumError("login_refused", "the claims function has refused the login");
  return JSON.parse(JSON.stringify(claims));
}

module.exports = { Visit };
