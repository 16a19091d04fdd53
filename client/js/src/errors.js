"use strict";

/** The status that the application should answer with. A refused secret is a 500, so that it looks like no logout. */
const STATUS = new Map([
  ["redirect", 307],
  ["invalid_argument", 400],
  ["invalid_token", 401],
  ["login_not_recent", 401],
  ["not_bound", 401],
  ["cross_origin", 403],
  ["login_refused", 403],
  ["unavailable", 503],
]);

/** A refusal or a failure. Express's own error handler answers with its `status` and `headers`. */
class KeyquorumError extends Error {
  /**
   * @param {string} code
   * @param {string} message
   * @param {{field?: string, headers?: Record<string, string>, cause?: unknown}} [details]
   */
  constructor(code, message, details = {}) {
    super(`keyquorum: ${message}`, details);
    this.name = new.target.name;
    this.code = code;
    /** The argument or option that is wrong, if one is. */
    this.field = details.field;
    this.status = STATUS.get(code) ?? 500;
    this.headers = details.headers ?? {};
  }
}

/** Keyquorum cannot answer at present. The user may well be logged in, and a change may have taken effect. */
class UnavailableError extends KeyquorumError {
  /**
   * @param {string} message
   * @param {{headers?: Record<string, string>, cause?: unknown}} [details]
   */
  constructor(message, details = {}) {
    super("unavailable", message, { headers: { "Retry-After": "1" }, ...details });
  }
}

/** Returns the error for an answer of another server, such as a node's own port. */
function notTheApi() {
  const problem = "the answer is not from the application API: take KEYQUORUM_APP_URL from app.env, or --app-listen";
  return new KeyquorumError("misconfigured", problem, { field: "url" });
}

/**
 * Returns the error for a response of the application API whose status is not 200.
 * @param {number} status
 * @param {string} body
 */
function responseError(status, body) {
  /** @type {{code?: string, message?: string, field?: string}} */
  let error;
  try {
    error = JSON.parse(body).error ?? {};
  } catch {
    error = {};
  }
  const { code, message, field } = error;
  if (status === 503) return new UnavailableError(message ?? "the application API is unavailable");
  if (!code || !message) return notTheApi();
  if (code !== "unauthenticated") return new KeyquorumError(code, message, { field });
  const problem = "the application API refuses KEYQUORUM_APP_SECRET: take it from app.env, or --app-secret-file";
  return new KeyquorumError(code, problem, { field: "secret" });
}

module.exports = { KeyquorumError, UnavailableError, notTheApi, responseError };
