"use strict";

const { STATUS_CODES } = require("node:http");
const { KeyquorumError } = require("./errors");
const { Sessions } = require("./sessions");
const { recentDemand } = require("./settings");
const { whenEnded } = require("./watch");

/** @typedef {import("./user").User} User */
/** @typedef {import("./visit").Visit} Visit */
/** @typedef {Response | Promise<Response>} Answer */

/**
 * Logins for handlers that turn a Request of the Fetch API into a Response. Its wrappers refuse cross-origin
 * writes, answer a KeyquorumError with its status, and add the cookies to the response. Each of them also serves the
 * paths of device-bound sessions.
 */
class FetchAuth extends Sessions {
  /** @type {WeakMap<Request, Visit>} The requests that are inside a wrapper. */
  #visits = new WeakMap();

  /**
   * Calls the handler only for a request with a user.
   * @template {Request} R
   * @template {unknown[]} Rest
   * @param {(request: R, user: User, ...rest: Rest) => Answer} handler
   * @returns {(request: R, ...rest: Rest) => Promise<Response>}
   */
  required(handler) {
    return (request, ...rest) => this.#serve(request, async (v) => handler(request, await v.required(), ...rest));
  }

  /**
   * Like `required`, but the user must have logged in within the last `maxAge` seconds.
   * @template {Request} R
   * @template {unknown[]} Rest
   * @param {number} maxAge
   * @param {(request: R, user: User, ...rest: Rest) => Answer} handler
   * @returns {(request: R, ...rest: Rest) => Promise<Response>}
   */
  recent(maxAge, handler) {
    const need = recentDemand(maxAge);
    return (request, ...rest) => this.#serve(request, async (v) => handler(request, await v.required(need), ...rest));
  }

  /**
   * Like `required`, but the session must be bound to a device.
   * @template {Request} R
   * @template {unknown[]} Rest
   * @param {(request: R, user: User, ...rest: Rest) => Answer} handler
   * @returns {(request: R, ...rest: Rest) => Promise<Response>}
   */
  bound(handler) {
    const need = { bound: true };
    return (request, ...rest) => this.#serve(request, async (v) => handler(request, await v.required(need), ...rest));
  }

  /**
   * Like `required`, but also calls the handler for a guest. An outage without grace is still a 503.
   * @template {Request} R
   * @template {unknown[]} Rest
   * @param {(request: R, user: User | undefined, ...rest: Rest) => Answer} handler
   * @returns {(request: R, ...rest: Rest) => Promise<Response>}
   */
  optional(handler) {
    return (request, ...rest) => this.#serve(request, async (v) => handler(request, await v.optional(), ...rest));
  }

  /**
   * For a handler that need not know the user, such as a login or a logout.
   * @template {Request} R
   * @template {unknown[]} Rest
   * @param {(request: R, ...rest: Rest) => Answer} handler
   * @returns {(request: R, ...rest: Rest) => Promise<Response>}
   */
  sameOrigin(handler) {
    return (request, ...rest) => this.#serve(request, () => handler(request, ...rest));
  }

  /**
   * Only serves the paths of device-bound sessions. Put it around a router that would not take them to another wrapper.
   * @template {Request} R
   * @template {unknown[]} Rest
   * @param {(request: R, ...rest: Rest) => Answer} handler
   * @returns {(request: R, ...rest: Rest) => Promise<Response>}
   */
  serveBinding(handler) {
    return async (request, ...rest) => {
      return this.bindingResponse(incoming(request))?.then(responseOf) ?? handler(request, ...rest);
    };
  }

  /**
   * Makes a guarded handler answer 503 in an outage, even if the gateway has `--grace`.
   * @template {Request} R
   * @template {unknown[]} Rest
   * @param {(request: R, ...rest: Rest) => Answer} handler
   * @returns {(request: R, ...rest: Rest) => Promise<Response>}
   */
  refuseGrace(handler) {
    return (request, ...rest) => this.#serve(request, (v) => v.refuseGrace().then(() => handler(request, ...rest)));
  }

  /**
   * Lets a guarded handler that only reads be served in grace, whatever the request's method. Put it around the guard.
   * @template {Request} R
   * @template {unknown[]} Rest
   * @param {(request: R, ...rest: Rest) => Answer} handler
   * @returns {(request: R, ...rest: Rest) => Promise<Response>}
   */
  allowGrace(handler) {
    return (request, ...rest) => this.#serve(request, (v) => (v.allowGrace(), handler(request, ...rest)));
  }

  /**
   * Logs the browser in as a user whose credentials you have checked, and ends its previous session.
   * @param {Request} request
   * @param {string} userId
   * @param {import("./visit").LoginOptions} [options]
   */
  async login(request, userId, options) {
    return this.#visit(request).login("login", userId, options);
  }

  /**
   * Ends all of the user's sessions, and logs this browser in anew, as after a change of password. Check the user's
   * credentials first, or a stolen access cookie becomes a new login.
   * @param {Request} request
   * @param {string} userId
   * @param {import("./visit").LoginOptions} [options]
   */
  async restartLogin(request, userId, options) {
    return this.#visit(request).login("restart-login", userId, options);
  }

  /**
   * Ends the browser's session, and then deletes its cookies.
   * @param {Request} request
   */
  async logout(request) {
    return this.#visit(request).logout();
  }

  /**
   * Returns the response with a body that ends when the session ends, or cannot be confirmed. The original body is
   * then cancelled.
   * @param {Request} request
   * @param {Response} response
   * @returns {Promise<Response>}
   */
  async closeAtLogout(request, response) {
    if (!response.body) return response;
    const source = response.body.getReader();
    try {
      const watch = await this.watch(await this.#visit(request).required());
      return new Response(watchedBody(source, watch, request.signal), response);
    } catch (error) {
      source.cancel(error).catch(() => {});
      throw error;
    }
  }

  /**
   * @param {Request} request
   * @param {(visit: Visit) => Answer} handler
   * @returns {Promise<Response>}
   */
  async #serve(request, handler) {
    const outer = this.#visits.get(request);
    if (outer) return this.#answer(outer, handler);
    const asked = incoming(request);
    const binding = this.bindingResponse(asked);
    if (binding) return responseOf(await binding);
    const visit = this.newVisit(asked);
    this.#visits.set(request, visit);
    try {
      return finalized(await this.#answer(visit, handler), visit);
    } catch (thrown) {
      throw thrown instanceof Response ? finalized(thrown, visit) : thrown; // some frameworks throw their redirects
    } finally {
      this.#visits.delete(request);
    }
  }

  /**
   * @param {Visit} visit
   * @param {(visit: Visit) => Answer} handler
   */
  async #answer(visit, handler) {
    try {
      visit.checkOrigin();
      return await handler(visit);
    } catch (error) {
      if (!(error instanceof KeyquorumError)) throw error;
      this.report(error);
      const refusal = visit.refusal(error);
      return new Response(STATUS_CODES[refusal.status], refusal);
    }
  }

  /** @param {Request} request */
  #visit(request) {
    const visit = this.#visits.get(request);
    if (visit) return visit;
    throw new TypeError("keyquorum: call this inside required, optional or sameOrigin, with the handler's own request");
  }
}

/**
 * @param {Request} request
 * @returns {import("./visit").Incoming}
 */
function incoming({ method, url, headers }) {
  const { host, pathname, search } = new URL(url);
  const header = (/** @type {string} */ name) => headers.get(name) ?? (name === "host" ? host : undefined);
  return { method, url: pathname + search, header };
}

/** @param {import("./wire").DeviceResponse} response */
function responseOf({ status, headers, body }) {
  return new Response(body || null, { status, headers });
}

/**
 * Adds the visit's cookies to a copy, since the handler's response may be immutable, or shared between users.
 * @param {Response} response
 * @param {Visit} visit
 */
function finalized(response, visit) {
  if (!visit.changesHeaders || response.status < 200) return response;
  const copy = new Response(response.body, response);
  visit.finalize(copy.headers);
  return copy;
}

/**
 * @param {ReadableStreamDefaultReader<Uint8Array>} source
 * @param {import("./watch").Watch} watch
 * @param {AbortSignal} disconnected
 * @returns {ReadableStream<Uint8Array>}
 */
function watchedBody(source, watch, disconnected) {
  /** @param {unknown} [reason] */
  function release(reason) {
    watch.stop();
    source.cancel(reason).catch(() => {}); // a pending read is then done; pull has reported any error
  }
  whenEnded(watch, release);
  if (disconnected.aborted) release();
  disconnected.addEventListener("abort", release);
  source.closed.then(watch.stop, watch.stop);
  return new ReadableStream({
    async pull(controller) {
      const chunk = await source.read();
      if (chunk.done) controller.close();
      else controller.enqueue(chunk.value);
    },
    cancel: release,
  }, { highWaterMark: 0 });
}

module.exports = { FetchAuth };
