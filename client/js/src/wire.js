// The messages of the application API.
"use strict";

/** @typedef {Record<string, unknown>} Claims The application's own claims, as JSON. */
/** @typedef {[name: string, value: string][]} HeaderLines */
/** @typedef {{cookie?: string, authorization?: string, userAgent?: string, secureSessionSkipped?: string}} Browser */
/** @typedef {Browser & {url: string, grace: boolean}} Question */
/** @typedef {{maxAge?: number, bound?: boolean}} Demand */
/** @typedef {{status: number, headers: HeaderLines}} Refusal */
/** @typedef {{status: number, headers: HeaderLines, body: string}} DeviceResponse */
/** @typedef {{cookie?: string, secureSessionId?: string, secureSessionResponse?: string}} DeviceHeaders */
/** @typedef {{startedAt: string, renewedAt: string}} Times */
/** @typedef {{session: string, label: string, current: boolean, bound: boolean} & Times} WireDevice */
/** @typedef {Browser & {user: string, claims?: Claims, remember?: boolean} & Limits} LoginRequest */
/** @typedef {{idle?: number, maxAge?: number, ttl?: number}} Limits */
/** @typedef {{user: WireUser, headers: HeaderLines}} LoginResponse */

/**
 * @typedef {object} WireUser
 * @property {string} id
 * @property {string} session
 * @property {Claims | null} [claims]
 * @property {string} expiresAt
 * @property {string} token
 * @property {boolean} [inGrace]
 * @property {string | null} [loggedInAt]
 * @property {boolean} [bound]
 */

/**
 * @typedef {object} Verdict
 * @property {WireUser | null} user
 * @property {Refusal | null} refusal
 * @property {boolean} guest
 * @property {string[]} setCookie
 * @property {{setCookie: string[], withinMs: number} | null} refreshCookie
 * @property {string[]} cookieNames
 * @property {boolean} noStore
 */

/**
 * @typedef {object} ClaimsResult
 * @property {number} sessions How many sessions have the new claims.
 * @property {number} plainSessions Left out, because they cannot refresh.
 * @property {number} otherAudienceSessions Left out, because they belong to another audience.
 * @property {number} laterSessions Left out, because they began after the call.
 * @property {number} overtakenSessions Left out, because a newer call has changed them.
 * @property {string} note Says in words what was left out.
 */

/**
 * The request and the response of each call.
 * @typedef {{
 *   "authenticate": [Question, Verdict],
 *   "demand": [Demand & {token: string, url: string, cookie?: string, grace: boolean}, {refusal: Refusal | null}],
 *   "device": [DeviceHeaders & {url: string, method: string}, DeviceResponse],
 *   "login": [LoginRequest, LoginResponse],
 *   "restart-login": [LoginRequest, LoginResponse],
 *   "logout": [Browser, {sessions: number, note: string, headers: HeaderLines}],
 *   "devices": [{token: string}, {devices: WireDevice[]}],
 *   "end-session": [{user: string, session: string}, {}],
 *   "end-other-sessions": [{token: string}, {}],
 *   "end-all-sessions": [{user: string}, {}],
 *   "set-claims": [{user: string, claims: Claims, session?: string}, ClaimsResult],
 * }} Calls
 */

/**
 * What the adapters need of a server.
 * @typedef {object} Backend
 * @property {<N extends keyof Calls>(name: N, request: Calls[N][0]) => Promise<Calls[N][1]>} call
 * @property {(question: Question) => Promise<Verdict>} authenticate
 * @property {(request: Calls["demand"][0]) => Promise<Refusal | null>} demand
 * @property {(token: string) => Promise<import("./watch").Watch>} watch
 */

/** @type {Verdict} The verdict on a request that has no credentials at all. */
const GUEST = {
  user: null,
  refusal: { status: 401, headers: [["WWW-Authenticate", "Bearer"]] },
  guest: true,
  setCookie: [],
  refreshCookie: null,
  cookieNames: [],
  noStore: false,
};

module.exports = { GUEST };
