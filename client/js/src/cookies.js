// The rules for a response's final headers, and the cookies that a proxy has refreshed.
"use strict";

/** How long after a proxy's refresh its refresh cookie may be sent. Later, it could overwrite a newer one. */
const PROXY_WITHIN_MS = 100_000;

/**
 * A response's headers, as far as the rules need them. Headers of the Fetch API fit.
 * @typedef {object} Outgoing
 * @property {() => Iterable<string>} keys In lower case.
 * @property {(name: string) => string | null} get Several lines are joined by a comma and a space.
 * @property {(name: string, value: string) => void} set
 * @property {(name: string, value: string) => void} append
 * @property {(name: string) => void} delete
 */

/** Returns the `name=value` of a Set-Cookie line. */
const pairOf = (/** @type {string} */ line) => line.replace(/;.*/, "").trim();
const nameOf = (/** @type {string} */ line) => line.replace(/=.*/, "").trim();

/**
 * Returns the Cookie header that a browser would send after these Set-Cookie lines.
 * @param {string | undefined} cookie
 * @param {string[]} lines
 */
function withCookies(cookie, lines) {
  const names = lines.map(nameOf);
  const others = (cookie ?? "").split(/; */).filter((pair) => pair && !names.includes(nameOf(pair)));
  return [...others, ...lines.map(pairOf).filter((pair) => !pair.endsWith("="))].join("; ");
}

/**
 * Adds a proxy's cookies to the verdict on its access cookie, unless the server has answered with cookies of its own.
 * @param {import("./wire").Verdict} verdict
 * @param {string} access
 * @param {string | undefined} refresh
 * @returns {import("./wire").Verdict}
 */
function withEcho(verdict, access, refresh) {
  const [accessName, refreshName] = verdict.cookieNames;
  if (!verdict.user || verdict.setCookie.length > 0 || nameOf(access) !== accessName) return verdict;
  const setCookie = refresh && nameOf(refresh) === refreshName ? [refresh] : [];
  return { ...verdict, setCookie: [access], refreshCookie: { setCookie, withinMs: PROXY_WITHIN_MS }, noStore: true };
}

/**
 * @param {Outgoing} headers
 * @param {string[]} names
 */
function setsCookie(headers, names) {
  return (headers.get("set-cookie") ?? "").split(", ").some((line) => names.includes(nameOf(line)));
}

/**
 * Keeps a response out of all caches, including those that prefer a header of their own.
 * @param {Outgoing} headers
 */
function forbidCaching(headers) {
  const streams = headers.get("cache-control")?.includes("no-transform"); // event streams depend on it
  for (const name of [...headers.keys()]) {
    if (/cache-control$|^(surrogate-control|edge-control|x-accel-expires|expires)$/.test(name)) headers.delete(name);
  }
  headers.set("Cache-Control", streams ? "no-store, no-transform" : "no-store");
}

module.exports = { forbidCaching, nameOf, pairOf, setsCookie, withCookies, withEcho };
