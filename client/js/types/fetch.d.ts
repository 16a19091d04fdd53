export type User = import("./user").User;
export type Visit = import("./visit").Visit;
export type Answer = Response | Promise<Response>;
/** @typedef {import("./user").User} User */
/** @typedef {import("./visit").Visit} Visit */
/** @typedef {Response | Promise<Response>} Answer */
/**
 * Logins for handlers that turn a Request of the Fetch API into a Response. Its wrappers refuse cross-origin
 * writes, answer a KeyquorumError with its status, and add the cookies to the response. Each of them also serves the
 * paths of device-bound sessions.
 */
export class FetchAuth extends Sessions {
    /**
     * Calls the handler only for a request with a user.
     * @template {Request} R
     * @template {unknown[]} Rest
     * @param {(request: R, user: User, ...rest: Rest) => Answer} handler
     * @returns {(request: R, ...rest: Rest) => Promise<Response>}
     */
    required<R extends Request, Rest extends unknown[]>(handler: (request: R, user: User, ...rest: Rest) => Answer): (request: R, ...rest: Rest) => Promise<Response>;
    /**
     * Like `required`, but the user must have logged in within the last `maxAge` seconds.
     * @template {Request} R
     * @template {unknown[]} Rest
     * @param {number} maxAge
     * @param {(request: R, user: User, ...rest: Rest) => Answer} handler
     * @returns {(request: R, ...rest: Rest) => Promise<Response>}
     */
    recent<R_1 extends Request, Rest_1 extends unknown[]>(maxAge: number, handler: (request: R_1, user: User, ...rest: Rest_1) => Answer): (request: R_1, ...rest: Rest_1) => Promise<Response>;
    /**
     * Like `required`, but the session must be bound to a device.
     * @template {Request} R
     * @template {unknown[]} Rest
     * @param {(request: R, user: User, ...rest: Rest) => Answer} handler
     * @returns {(request: R, ...rest: Rest) => Promise<Response>}
     */
    bound<R_2 extends Request, Rest_2 extends unknown[]>(handler: (request: R_2, user: User, ...rest: Rest_2) => Answer): (request: R_2, ...rest: Rest_2) => Promise<Response>;
    /**
     * Like `required`, but also calls the handler for a guest. An outage without grace is still a 503.
     * @template {Request} R
     * @template {unknown[]} Rest
     * @param {(request: R, user: User | undefined, ...rest: Rest) => Answer} handler
     * @returns {(request: R, ...rest: Rest) => Promise<Response>}
     */
    optional<R_3 extends Request, Rest_3 extends unknown[]>(handler: (request: R_3, user: User | undefined, ...rest: Rest_3) => Answer): (request: R_3, ...rest: Rest_3) => Promise<Response>;
    /**
     * For a handler that need not know the user, such as a login or a logout.
     * @template {Request} R
     * @template {unknown[]} Rest
     * @param {(request: R, ...rest: Rest) => Answer} handler
     * @returns {(request: R, ...rest: Rest) => Promise<Response>}
     */
    sameOrigin<R_4 extends Request, Rest_4 extends unknown[]>(handler: (request: R_4, ...rest: Rest_4) => Answer): (request: R_4, ...rest: Rest_4) => Promise<Response>;
    /**
     * Only serves the paths of device-bound sessions. Put it around a router that would not take them to another wrapper.
     * @template {Request} R
     * @template {unknown[]} Rest
     * @param {(request: R, ...rest: Rest) => Answer} handler
     * @returns {(request: R, ...rest: Rest) => Promise<Response>}
     */
    serveBinding<R_5 extends Request, Rest_5 extends unknown[]>(handler: (request: R_5, ...rest: Rest_5) => Answer): (request: R_5, ...rest: Rest_5) => Promise<Response>;
    /**
     * Makes a guarded handler answer 503 in an outage, even if the gateway has `--grace`.
     * @template {Request} R
     * @template {unknown[]} Rest
     * @param {(request: R, ...rest: Rest) => Answer} handler
     * @returns {(request: R, ...rest: Rest) => Promise<Response>}
     */
    refuseGrace<R_6 extends Request, Rest_6 extends unknown[]>(handler: (request: R_6, ...rest: Rest_6) => Answer): (request: R_6, ...rest: Rest_6) => Promise<Response>;
    /**
     * Lets a guarded handler that only reads be served in grace, whatever the request's method. Put it around the guard.
     * @template {Request} R
     * @template {unknown[]} Rest
     * @param {(request: R, ...rest: Rest) => Answer} handler
     * @returns {(request: R, ...rest: Rest) => Promise<Response>}
     */
    allowGrace<R_7 extends Request, Rest_7 extends unknown[]>(handler: (request: R_7, ...rest: Rest_7) => Answer): (request: R_7, ...rest: Rest_7) => Promise<Response>;
    /**
     * Logs the browser in as a user whose credentials you have checked, and ends its previous session.
     * @param {Request} request
     * @param {string} userId
     * @param {import("./visit").LoginOptions} [options]
     */
    login(request: Request, userId: string, options?: import("./visit").LoginOptions | undefined): Promise<import("./user").User>;
    /**
     * Ends all of the user's sessions, and logs this browser in anew, as after a change of password. Check the user's
     * credentials first, or a stolen access cookie becomes a new login.
     * @param {Request} request
     * @param {string} userId
     * @param {import("./visit").LoginOptions} [options]
     */
    restartLogin(request: Request, userId: string, options?: import("./visit").LoginOptions | undefined): Promise<import("./user").User>;
    /**
     * Ends the browser's session, and then deletes its cookies.
     * @param {Request} request
     */
    logout(request: Request): Promise<import("./visit").LogoutResult>;
    /**
     * Returns the response with a body that ends when the session ends, or cannot be confirmed. The original body is
     * then cancelled.
     * @param {Request} request
     * @param {Response} response
     * @returns {Promise<Response>}
     */
    closeAtLogout(request: Request, response: Response): Promise<Response>;
    #private;
}
import { Sessions } from "./sessions";
