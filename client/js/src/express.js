"use strict";

const { STATUS_CODES } = require("node:http");
const { KeyquorumError } = require("./errors");
const { finalizeBeforeSending } = require("./response");
const { Sessions } = require("./sessions");
const { recentDemand } = require("./settings");
const { whenEnded } = require("./watch");

/** @typedef {import("node:http").IncomingMessage & {user?: import("./user").User, originalUrl?: string}} Req */
/** @typedef {import("node:http").ServerResponse} Res */
/** @typedef {(error?: unknown) => void} Next */
/** @typedef {(req: Req, res: Res, next: Next) => void} Middleware */
/** @typedef {import("node:stream").Duplex} Socket */
/** @typedef {import("./visit").Visit} Visit */

/**
 * A WebSocket of the package ws.
 * @typedef {object} WebSocketLike
 * @property {(code: number, reason: string) => void} close
 * @property {() => void} terminate
 * @property {(event: "message") => unknown} removeAllListeners
 */

/**
 * A WebSocketServer of the package ws.
 * @typedef {object} WebSocketServerLike
 * @property {(req: Req, socket: Socket, head: Buffer, done: (ws: WebSocketLike) => void) => void} handleUpgrade
 * @property {(event: "headers", listener: (lines: string[], req: Req) => void) => unknown} on
 * @property {(event: "connection", ws: WebSocketLike, req: Req) => unknown} emit
 * @property {{noServer?: boolean}} options
 */

/** How long an ended stream may take to deliver what was written before the logout. */
const DRAIN_MS = 1000;

/**
 * Logins for Express 4 and 5. It uses only Node's own request and response. Each of its middleware also serves the
 * paths of device-bound sessions.
 */
class ExpressAuth extends Sessions {
  /** @type {WeakMap<Req, Visit>} */
  #visits = new WeakMap();

  /**
   * Passes only requests with a user, who is then `req.user`. It refuses cross-origin writes.
   * @type {Middleware}
   */
  required = this.#middleware(async (visit, req) => (req.user = await visit.required()));

  /**
   * Like `required`, but the user must have logged in within the last `maxAge` seconds.
   * @param {number} maxAge
   * @returns {Middleware}
   */
  recent(maxAge) {
    const demand = recentDemand(maxAge);
    return this.#middleware(async (visit, req) => (req.user = await visit.required(demand)));
  }

  /**
   * Like `required`, but the session must be bound to a device.
   * @type {Middleware}
   */
  bound = this.#middleware(async (visit, req) => (req.user = await visit.required({ bound: true })));

  /**
   * Like `required`, but passes a guest, whose `req.user` is undefined. An outage without grace is still a 503.
   * @type {Middleware}
   */
  optional = this.#middleware(async (visit, req) => (req.user = await visit.optional()));

  /**
   * Only refuses cross-origin writes. It makes no call.
   * @type {Middleware}
   */
  sameOrigin = this.#middleware(async (visit) => visit.checkOrigin());

  /**
   * Only serves the paths of device-bound sessions, for an application that mounts no other middleware of this object
   * before its routes and its CSRF check.
   * @type {Middleware}
   */
  serveBinding = this.#middleware(async () => {});

  /**
   * Makes the guards answer 503 in an outage, even if the gateway has `--grace`. It makes no call.
   * @type {Middleware}
   */
  refuseGrace = this.#middleware((visit) => visit.refuseGrace());

  /**
   * Lets a route that only reads be served in grace, whatever the request's method. Put it before the first guard.
   * @type {Middleware}
   */
  allowGrace = this.#middleware(async (visit) => visit.allowGrace());

  /**
   * Gives the rejection of an async handler to Express. Express 5 does so itself; in Express 4 it ends the process.
   * @template {Req} Request
   * @template {Res} Response
   * @param {(req: Request, res: Response, next: Next) => unknown} handler
   * @returns {(req: Request, res: Response, next: Next) => void}
   */
  handle(handler) {
    return (req, res, next) => {
      (async () => handler(req, res, next))().catch((error) => next(error || new Error("the handler was rejected")));
    };
  }

  /**
   * Logs the browser in as a user whose credentials you have checked, and ends its previous session.
   * @param {Req} req
   * @param {Res} res
   * @param {string} userId
   * @param {import("./visit").LoginOptions} [options]
   */
  async login(req, res, userId, options) {
    return (req.user = await this.#unsent(req, res).login("login", userId, options));
  }

  /**
   * Ends all of the user's sessions, and logs this browser in anew, as after a change of password. Check the user's
   * credentials first, or a stolen access cookie becomes a new login.
   * @param {Req} req
   * @param {Res} res
   * @param {string} userId
   * @param {import("./visit").LoginOptions} [options]
   */
  async restartLogin(req, res, userId, options) {
    return (req.user = await this.#unsent(req, res).login("restart-login", userId, options));
  }

  /**
   * Ends the browser's session, and then deletes its cookies. It needs no guard.
   * @param {Req} req
   * @param {Res} res
   */
  async logout(req, res) {
    const result = await this.#unsent(req, res).logout();
    req.user = undefined;
    return result;
  }

  /**
   * Ends a streamed response when the session ends, or cannot be confirmed. Await it before the first write.
   * @param {Req} req
   * @param {Res} res
   * @returns {Promise<AbortSignal>} Aborts when the response is over, whoever has ended it.
   */
  async closeAtLogout(req, res) {
    const watch = await this.watch(await this.#visit(req, res).required());
    const over = new AbortController();
    const release = () => (watch.stop(), over.abort());
    if (res.destroyed || req.socket.destroyed) release();
    res.once("close", release);
    whenEnded(watch, (reason) => {
      res.on("error", () => {}); // a write after the end would otherwise be an uncaught exception
      if (!res.headersSent) res.statusCode = reason.status;
      res.end();
      const timer = setTimeout(() => res.destroy(), DRAIN_MS).unref();
      res.once("close", () => clearTimeout(timer));
      over.abort(reason);
    });
    return over.signal;
  }

  /**
   * Returns a listener for a server's event "upgrade". It accepts a WebSocket only from this origin and with a user,
   * who is `req.user` in the event "connection". It cuts the connection when the session ends.
   * @param {WebSocketServerLike} wss
   * @returns {(req: Req, socket: Socket, head: Buffer) => void}
   */
  upgrade(wss) {
    if (!wss.options.noServer) {
      throw new TypeError("keyquorum: make the WebSocketServer with { noServer: true }, or it accepts anybody itself");
    }
    wss.on("headers", (lines, req) => lines.push(...handshakeLines(this.#visits.get(req))));
    return (req, socket, head) => {
      socket.on("error", () => socket.destroy()); // Node has removed its own listener
      const visit = this.#visit(req);
      this.#watchSocket(visit, req, socket).then(
        (watch) => wss.handleUpgrade(req, socket, head, (ws) => {
          whenEnded(watch, (reason) => cut(ws, reason));
          if (!watch.signal.aborted) wss.emit("connection", ws, req);
        }),
        (error) => {
          refuseHandshake(socket, visit, error);
          this.report(error);
        },
      );
    };
  }

  /**
   * @param {Visit} visit
   * @param {Req} req
   * @param {Socket} socket
   */
  async #watchSocket(visit, req, socket) {
    const watch = await this.watch((req.user = await visit.required()));
    if (socket.destroyed) watch.stop();
    socket.once("close", watch.stop);
    return watch;
  }

  /**
   * @param {(visit: Visit, req: Req) => Promise<unknown>} check
   * @returns {Middleware}
   */
  #middleware(check) {
    return (req, res, next) => {
      const binding = this.bindingResponse(incoming(req));
      if (binding) return void binding.then((answer) => send(res, answer)).catch(next);
      const visit = this.#visit(req, res);
      check(visit, req).then(() => next(), (error) => {
        if (!(error instanceof KeyquorumError) || error.status >= 500 || res.headersSent) return next(error);
        const { status, headers } = visit.refusal(error);
        res.writeHead(status, headers).end(STATUS_CODES[status]);
      }).catch(next);
    };
  }

  /**
   * @param {Req} req
   * @param {Res} [res]
   */
  #visit(req, res) {
    let visit = this.#visits.get(req);
    if (!visit) {
      visit = this.newVisit(incoming(req));
      this.#visits.set(req, visit);
      if (res) finalizeBeforeSending(res, visit);
    }
    return visit;
  }

  /**
   * @param {Req} req
   * @param {Res} res
   */
  #unsent(req, res) {
    if (typeof res?.writeHead !== "function") throw new TypeError("keyquorum: pass both req and res");
    if (res.headersSent) throw new TypeError("keyquorum: log in or out before the response's headers are sent");
    return this.#visit(req, res);
  }
}

/**
 * A mounted router takes its prefix off `url`, but not off `originalUrl`.
 * @param {Req} req
 * @returns {import("./visit").Incoming}
 */
function incoming(req) {
  const { method = "", url = "", originalUrl = url } = req;
  return { method, url: originalUrl, header: (name) => req.headers[name]?.toString() };
}

/**
 * @param {Res} res
 * @param {import("./wire").DeviceResponse} response
 */
function send(res, { status, headers, body }) {
  for (const [name] of headers) res.setHeader(name, headers.filter(([n]) => n === name).map(([, value]) => value));
  res.writeHead(status).end(body);
}

/**
 * Closes a WebSocket without waiting for the peer. Otherwise ws would deliver its messages for another 30 seconds.
 * @param {WebSocketLike} ws
 * @param {KeyquorumError} reason
 */
function cut(ws, { status }) {
  ws.removeAllListeners("message");
  if (status === 401) ws.close(1008, "ended");
  else ws.close(1013, "unavailable");
  ws.terminate();
}

/**
 * @param {Visit | undefined} visit
 * @param {Record<string, string>} [others]
 */
function handshakeLines(visit, others = {}) {
  const lines = Object.entries(others).map(([name, value]) => `${name}: ${value}`);
  const add = (/** @type {string} */ name, /** @type {string} */ value) => lines.push(`${name}: ${value}`);
  visit?.finalize({ keys: () => [], get: () => null, set: add, append: add, delete() {} });
  return lines;
}

/**
 * @param {Socket} socket
 * @param {Visit} visit
 * @param {unknown} error
 */
function refuseHandshake(socket, visit, error) {
  const { status, headers } = error instanceof KeyquorumError ? error : { status: 500, headers: {} };
  const lines = handshakeLines(visit, { ...headers, Connection: "close", "Content-Length": "0" });
  socket.end([`HTTP/1.1 ${status} ${STATUS_CODES[status]}`, ...lines, "\r\n"].join("\r\n"), () => socket.destroy());
}

module.exports = { ExpressAuth };
