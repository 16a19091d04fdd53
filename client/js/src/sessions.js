"use strict";

const { backendOf } = require("./backend");
const { KeyquorumError, UnavailableError } = require("./errors");
const { checkNames } = require("./settings");
const { User } = require("./user");
const { Visit } = require("./visit");

/**
 * @typedef {object} Device
 * @property {string} session
 * @property {string} label A short description of the browser. It comes from the user: escape it.
 * @property {boolean} current Whether this is the session that asked.
 * @property {boolean} bound Whether only the device's key can refresh the session.
 * @property {Date} startedAt
 * @property {Date} renewedAt
 */

/** The paths at which a browser registers its device's key, and refreshes with it. They are below the cookies' path. */
const BINDING = /^[^?]*\/_keyquorum\/device\/(register|refresh)(\?|$)/;

/** The operations that need no request, as in a background job. ExpressAuth and FetchAuth have them too. */
class Sessions {
  #backend;
  #options;

  /** @param {import("./settings").Options} [options] */
  constructor(options = {}) {
    this.#backend = backendOf(options);
    this.#options = { ...options };
  }

  /**
   * Lists the user's sessions.
   * @param {User} user
   * @returns {Promise<Device[]>}
   */
  async devices(user) {
    const { devices } = await this.#backend.call("devices", { token: tokenOf(user) });
    return devices.map((d) => ({ ...d, startedAt: new Date(d.startedAt), renewedAt: new Date(d.renewedAt) }));
  }

  /**
   * Ends one session. A missing session id is an error, and never means all.
   * @param {string} userId
   * @param {string} session
   */
  async endSession(userId, session) {
    await this.#backend.call("end-session", { user: userId, session });
  }

  /**
   * Ends the user's other sessions. A copy of this browser's cookies survives it, but not `restartLogin`.
   * @param {User} user
   */
  async endOtherSessions(user) {
    await this.#backend.call("end-other-sessions", { token: tokenOf(user) });
  }

  /**
   * Ends all of the user's sessions.
   * @param {string} userId
   */
  async endAllSessions(userId) {
    await this.#backend.call("end-all-sessions", { user: userId });
  }

  /**
   * Replaces the claims in all of the user's sessions, or in one. Update your database first.
   * @param {string} userId
   * @param {import("./wire").Claims} claims
   * @param {{session?: string}} [options]
   * @returns {Promise<import("./wire").ClaimsResult>}
   */
  async setClaims(userId, claims, options = {}) {
    checkNames(options, ["session"]);
    const session = "session" in options ? options.session ?? "" : undefined;
    if (session === "") {
      throw new KeyquorumError("invalid_argument", "session: give an id, or omit it for all", { field: "session" });
    }
    return this.#backend.call("set-claims", { user: userId, claims, session });
  }

  /**
   * Begins to watch the session of a user whom a guard has just returned. The caller must stop the watch.
   * @param {User} user
   * @returns {Promise<import("./watch").Watch>}
   */
  async watch(user) {
    return this.#backend.watch(tokenOf(user));
  }

  /**
   * @protected
   * @param {import("./visit").Incoming} request
   */
  newVisit(request) {
    return new Visit(this.#backend, this.#options, request);
  }

  /**
   * Returns the response to a request for a path of device-bound sessions, and undefined for any other. Every failure
   * is a 503, since a 4xx ends the binding.
   * @protected
   * @param {import("./visit").Incoming} request
   * @returns {Promise<import("./wire").DeviceResponse> | undefined}
   */
  bindingResponse({ method, url, header }) {
    if (!BINDING.test(url)) return undefined;
    // A binding for several subdomains names the port, unless that is the default.
    const withPort = url.startsWith("/") && /^[a-z0-9.-]+:\d+$/i.test(header("host") ?? "");
    return this.#backend.call("device", {
      method,
      url: withPort ? `https://${header("host")}${url}` : url,
      cookie: header("cookie"),
      secureSessionId: header("sec-secure-session-id"),
      secureSessionResponse: header("secure-session-response"),
    }).catch((cause) => {
      this.report(new UnavailableError("a device cannot register or refresh", { cause }));
      return { status: 503, headers: [["Retry-After", "1"], ["Cache-Control", "no-store"]], body: "" };
    });
  }

  /**
   * Reports a failure that no framework will see.
   * @protected
   * @param {unknown} error
   */
  report(error) {
    if (!(error instanceof KeyquorumError) || error.status >= 500) (this.#options.onError ?? console.error)(error);
  }
}

/** @param {User} user */
function tokenOf(user) {
  if (user instanceof User) return user.revealToken();
  throw new TypeError("keyquorum: user must be the User from a guard or a login");
}

module.exports = { Sessions };
