"use strict";

const { setTimeout: sleep } = require("node:timers/promises");
const { KeyquorumError, UnavailableError, responseError } = require("./errors");
const { Pool } = require("./pool");
const { addressOf, checkOptions, misconfigured, secretOf } = require("./settings");
const { openWatch } = require("./watch");
const { GUEST } = require("./wire");

/** @typedef {import("./wire").Backend} Backend */

/** The errors while the server stops or is down, or its queue is full. */
const RESTARTING = ["ECONNRESET", "EPIPE", "ECONNREFUSED", "ENOENT", "EAGAIN"];
/** The calls that end no session, and so do not wait for finality. */
const QUICK = ["authenticate", "demand", "device", "devices"];
const RETRY_MS = 50;
/** After so long without a failure, the server may have been back in between. */
const FORGET_MS = 60_000;

/**
 * Checks the options, and returns the server that they name. It connects at the first call.
 * @param {import("./settings").Options} options
 * @returns {Backend}
 */
function backendOf(options) {
  checkOptions(options);
  if (options.fakeUser !== undefined) return fakeBackend(options.fakeUser);
  const { audience, cookieName, timeoutMs = 10_000, changeTimeoutMs = 35_000 } = options;
  const address = addressOf(options);
  const pool = new Pool(address);
  const patience = new Patience(timeoutMs);
  const secret = secretOf(options);
  const headers = { Host: "localhost", Authorization: `Bearer ${secret}`, "Content-Type": "application/json" };
  const head = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`).join("");
  const target = { headers, ...("path" in address ? { socketPath: address.path } : address) };
  const encode = (/** @type {object} */ request) => JSON.stringify({ audience, cookieName, ...request });

  /** @type {Backend["call"]} */
  async function call(name, request) {
    const body = encode(request);
    const message = `POST /v1/${name} HTTP/1.1\r\n${head}Content-Length: ${Buffer.byteLength(body)}\r\n\r\n${body}`;
    const limitMs = QUICK.includes(name) ? timeoutMs : changeTimeoutMs;
    const reply = await patience.persist(limitMs, (deadline) => pool.send(message, deadline));
    if (reply.status !== 200) throw responseError(reply.status, reply.body);
    try {
      return JSON.parse(reply.body);
    } catch {
      throw responseError(reply.status, ""); // a SyntaxError would quote the body
    }
  }

  return {
    call,
    authenticate: async (question) => {
      const { cookie, authorization, secureSessionSkipped } = question;
      return cookie || authorization || secureSessionSkipped ? call("authenticate", question) : GUEST;
    },
    demand: async (request) => (await call("demand", request)).refusal,
    watch: (token) => patience.persist(timeoutMs, (deadline) => openWatch(target, encode({ token }), deadline)),
  };
}

/** Waits for a server that restarts, but not for one that stays away. */
class Patience {
  #timeoutMs;
  /** @type {{first: number, last: number} | undefined} The failed connections since the last response. */
  #absence;

  /** @param {number} timeoutMs */
  constructor(timeoutMs) {
    this.#timeoutMs = timeoutMs;
  }

  /**
   * Repeats an attempt while its connection is refused or closed. Every call can be repeated.
   * @template T
   * @param {number} limitMs
   * @param {(deadline: number) => Promise<T>} attempt Gets the end of the limit, by `performance.now`.
   * @returns {Promise<T>}
   */
  async persist(limitMs, attempt) {
    const began = performance.now();
    for (;;) {
      try {
        const result = await attempt(began + limitMs);
        this.#absence = undefined;
        return result;
      } catch (cause) {
        if (cause instanceof KeyquorumError) throw cause;
        const { code = "", message } = /** @type {NodeJS.ErrnoException} */ (cause);
        if (!RESTARTING.includes(code) || performance.now() + RETRY_MS >= Math.min(began + limitMs, this.#failed())) {
          const problem = `no answer from the application API at KEYQUORUM_APP_URL (${message}): is Keyquorum running?`;
          throw new UnavailableError(problem, { cause });
        }
      }
      await sleep(RETRY_MS);
    }
  }

  /** Records a failed connection, and returns until when calls wait. */
  #failed() {
    const last = performance.now();
    const first = this.#absence && last - this.#absence.last < FORGET_MS ? this.#absence.first : last;
    this.#absence = { first, last };
    return first + this.#timeoutMs;
  }
}

/**
 * @param {import("./user").User | null} fake
 * @returns {Backend}
 */
function fakeBackend(fake) {
  const loggedInAt = fake?.loggedInAt?.toISOString();
  const user = fake && { ...fake, expiresAt: fake.expiresAt.toISOString(), loggedInAt, token: fake.revealToken() };
  return {
    call: (name) => Promise.reject(misconfigured("fakeUser", `${name} needs a server: test it with \`keyquorum dev\``)),
    authenticate: async () => (user ? { ...GUEST, user, refusal: null, guest: false } : GUEST),
    async demand({ maxAge, bound }) {
      const old = maxAge && Date.now() - Number(fake?.loggedInAt ?? 0) > maxAge * 1000;
      if (!old && (!bound || fake?.bound)) return null;
      const lacks = old ? `max_age="${maxAge}"` : "acr_values=\"device-bound\"";
      const challenge = `Bearer error="insufficient_user_authentication", ${lacks}`;
      return { status: 401, headers: [["WWW-Authenticate", challenge]] };
    },
    watch: async () => ({ signal: new AbortController().signal, stop() {} }),
  };
}

module.exports = { backendOf };
