/// <reference types="node" />
export type Req = import("node:http").IncomingMessage & {
    user?: import("./user").User;
    originalUrl?: string;
};
export type Res = import("node:http").ServerResponse;
export type Next = (error?: unknown) => void;
export type Middleware = (req: Req, res: Res, next: Next) => void;
export type Socket = import("node:stream").Duplex;
export type Visit = import("./visit").Visit;
/**
 * A WebSocket of the package ws.
 */
export type WebSocketLike = {
    close: (code: number, reason: string) => void;
    terminate: () => void;
    removeAllListeners: (event: "message") => unknown;
};
/**
 * A WebSocketServer of the package ws.
 */
export type WebSocketServerLike = {
    handleUpgrade: (req: Req, socket: Socket, head: Buffer, done: (ws: WebSocketLike) => void) => void;
    on: (event: "headers", listener: (lines: string[], req: Req) => void) => unknown;
    emit: (event: "connection", ws: WebSocketLike, req: Req) => unknown;
    options: {
        noServer?: boolean;
    };
};
/**
 * Logins for Express 4 and 5. It uses only Node's own request and response. Each of its middleware also serves the
 * paths of device-bound sessions.
 */
export class ExpressAuth extends Sessions {
    /**
     * Passes only requests with a user, who is then `req.user`. It refuses cross-origin writes.
     * @type {Middleware}
     */
    required: Middleware;
    /**
     * Like `required`, but the user must have logged in within the last `maxAge` seconds.
     * @param {number} maxAge
     * @returns {Middleware}
     */
    recent(maxAge: number): Middleware;
    /**
     * Like `required`, but the session must be bound to a device.
     * @type {Middleware}
     */
    bound: Middleware;
    /**
     * Like `required`, but passes a guest, whose `req.user` is undefined. An outage without grace is still a 503.
     * @type {Middleware}
     */
    optional: Middleware;
    /**
     * Only refuses cross-origin writes. It makes no call.
     * @type {Middleware}
     */
    sameOrigin: Middleware;
    /**
     * Only serves the paths of device-bound sessions, for an application that mounts no other middleware of this object
     * before its routes and its CSRF check.
     * @type {Middleware}
     */
    serveBinding: Middleware;
    /**
     * Makes the guards answer 503 in an outage, even if the gateway has `--grace`. It makes no call.
     * @type {Middleware}
     */
    refuseGrace: Middleware;
    /**
     * Lets a route that only reads be served in grace, whatever the request's method. Put it before the first guard.
     * @type {Middleware}
     */
    allowGrace: Middleware;
    /**
     * Gives the rejection of an async handler to Express. Express 5 does so itself; in Express 4 it ends the process.
     * @template {Req} Request
     * @template {Res} Response
     * @param {(req: Request, res: Response, next: Next) => unknown} handler
     * @returns {(req: Request, res: Response, next: Next) => void}
     */
    handle<Request_1 extends Req, Response_1 extends import("http").ServerResponse<import("http").IncomingMessage>>(handler: (req: Request_1, res: Response_1, next: Next) => unknown): (req: Request_1, res: Response_1, next: Next) => void;
    /**
     * Logs the browser in as a user whose credentials you have checked, and ends its previous session.
     * @param {Req} req
     * @param {Res} res
     * @param {string} userId
     * @param {import("./visit").LoginOptions} [options]
     */
    login(req: Req, res: Res, userId: string, options?: import("./visit").LoginOptions | undefined): Promise<import("./user").User>;
    /**
     * Ends all of the user's sessions, and logs this browser in anew, as after a change of password. Check the user's
     * credentials first, or a stolen access cookie becomes a new login.
     * @param {Req} req
     * @param {Res} res
     * @param {string} userId
     * @param {import("./visit").LoginOptions} [options]
     */
    restartLogin(req: Req, res: Res, userId: string, options?: import("./visit").LoginOptions | undefined): Promise<import("./user").User>;
    /**
     * Ends the browser's session, and then deletes its cookies. It needs no guard.
     * @param {Req} req
     * @param {Res} res
     */
    logout(req: Req, res: Res): Promise<import("./visit").LogoutResult>;
    /**
     * Ends a streamed response when the session ends, or cannot be confirmed. Await it before the first write.
     * @param {Req} req
     * @param {Res} res
     * @returns {Promise<AbortSignal>} Aborts when the response is over, whoever has ended it.
     */
    closeAtLogout(req: Req, res: Res): Promise<AbortSignal>;
    /**
     * Returns a listener for a server's event "upgrade". It accepts a WebSocket only from this origin and with a user,
     * who is `req.user` in the event "connection". It cuts the connection when the session ends.
     * @param {WebSocketServerLike} wss
     * @returns {(req: Req, socket: Socket, head: Buffer) => void}
     */
    upgrade(wss: WebSocketServerLike): (req: Req, socket: Socket, head: Buffer) => void;
    #private;
}
import { Sessions } from "./sessions";
