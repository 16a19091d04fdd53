"use strict";

const { readFileSync } = require("node:fs");
const { KeyquorumError } = require("./errors");

/**
 * @typedef {object} Options
 * @property {string} [url] `http://127.0.0.1:PORT` or `unix:/PATH`. The default is `KEYQUORUM_APP_URL`.
 * @property {string} [secret] The default is `KEYQUORUM_APP_SECRET`, or the file `KEYQUORUM_APP_SECRET_FILE`.
 * @property {string} [audience] The default is the server's.
 * @property {string} [cookieName] The default is the server's.
 * @property {number} [timeoutMs] How long a guard may take, and any call may try to connect. The default is 10,000.
 * @property {number} [changeTimeoutMs] How long a call that changes sessions may take. The default is 35,000, since
 *   the server waits up to 30 seconds for such a change to be final.
 * @property {string[]} [trustedOrigins] Other origins that may write and open WebSockets.
 * @property {string} [loginUrl] Where `required` sends a guest who asks for a page. By default it answers 401.
 *   `recent` sends a user there too, with `prompt=login` in the query.
 * @property {boolean} [echoProxyCookies] Delivers the cookies that a proxy's forward auth has refreshed.
 * @property {(error: unknown) => void} [onError] Gets the failures that the package itself answers with 500 or 503.
 *   The default is `console.error`.
 * @property {import("./user").User | null} [fakeUser] For unit tests: every request is this user's, or with null a
 *   guest's, and no server is needed.
 */

/** @typedef {{path: string} | {host: string, port: number}} Address */

const NAMES = [
  "url", "secret", "audience", "cookieName", "timeoutMs", "changeTimeoutMs", "trustedOrigins", "loginUrl",
  "echoProxyCookies", "onError", "fakeUser",
];

/**
 * @param {string} field
 * @param {string} problem
 */
function misconfigured(field, problem) {
  return new KeyquorumError("misconfigured", `${field}: ${problem}`, { field });
}

/**
 * Refuses a misspelled option, which would otherwise leave a default in force.
 * @param {object} options
 * @param {string[]} names
 */
function checkNames(options, names) {
  const unknown = Object.keys(options).find((name) => !names.includes(name));
  if (unknown !== undefined) throw misconfigured(unknown, `no such option: use one of ${names.join(", ")}`);
}

/**
 * Returns the demand for a recent login. A missing age must not become no demand.
 * @param {number} maxAge
 */
function recentDemand(maxAge) {
  if (!Number.isFinite(maxAge) || maxAge < 1) throw misconfigured("maxAge", "give a number of seconds, such as 300");
  return { maxAge };
}

/** @param {Options} options */
function checkOptions(options) {
  checkNames(options, NAMES);
  const { timeoutMs = 1, changeTimeoutMs = 1, trustedOrigins = [], echoProxyCookies = false } = options;
  for (const [field, ms] of Object.entries({ timeoutMs, changeTimeoutMs })) {
    if (!Number.isFinite(ms) || ms < 1 || ms >= 2 ** 31) {
      throw misconfigured(field, "give a positive number of milliseconds, such as 10000");
    }
  }
  if (!Array.isArray(trustedOrigins) || trustedOrigins.some((o) => parseUrl(o)?.origin !== o || o.includes("*"))) {
    throw misconfigured("trustedOrigins", "give a list such as ['https://app.example.com'], without path or wildcard");
  }
  if (typeof echoProxyCookies !== "boolean") throw misconfigured("echoProxyCookies", "give true or false");
}

/**
 * @param {Options} options
 * @returns {Address}
 */
function addressOf({ url = variable("KEYQUORUM_APP_URL") }) {
  if (!url) throw misconfigured("url", "set KEYQUORUM_APP_URL, from the app.env of `keyquorum start DIR --app-api`");
  if (url.startsWith("unix:/")) return { path: url.slice("unix:".length) };
  const parsed = parseUrl(url);
  // The secret can log in as anyone, and is sent without TLS.
  if (!parsed || parsed.href !== `http://${parsed.host}/` || !/^(localhost|127[.\d]+|\[::1\])$/.test(parsed.hostname)) {
    throw misconfigured("url", "KEYQUORUM_APP_URL must be http://127.0.0.1:PORT or unix:/PATH: take it from app.env");
  }
  return { host: parsed.hostname.replace(/[[\]]/g, ""), port: Number(parsed.port || 80) };
}

/** @param {Options} options */
function secretOf({ secret = variable("KEYQUORUM_APP_SECRET") || readSecretFile() }) {
  if (!/^[!-~]+$/.test(secret)) {
    throw misconfigured("secret", "set KEYQUORUM_APP_SECRET or KEYQUORUM_APP_SECRET_FILE to one word of ASCII");
  }
  return secret;
}

function readSecretFile() {
  const file = variable("KEYQUORUM_APP_SECRET_FILE");
  try {
    return file ? readFileSync(file, "utf8").trim() : "";
  } catch (error) {
    const { code } = /** @type {NodeJS.ErrnoException} */ (error); // its message has the name, which may be the secret
    throw misconfigured("secret", `cannot read the file that KEYQUORUM_APP_SECRET_FILE names: ${code}`);
  }
}

/**
 * Reads a variable of app.env. Docker's --env-file leaves its quotes in the value.
 * @param {string} name
 */
function variable(name) {
  return process.env[name]?.replace(/^(["'])(.*)\1$/, "$2");
}

/** @param {string} text */
function parseUrl(text) {
  try {
    return new URL(text);
  } catch {
    return undefined;
  }
}

module.exports = { addressOf, checkNames, checkOptions, misconfigured, parseUrl, recentDemand, secretOf };
