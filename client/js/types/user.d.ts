/** A logged-in user. Printing or serializing it does not show the access token. */
export class User {
    /** @param {import("./wire").WireUser} wire */
    constructor(wire: import("./wire").WireUser);
    /** @readonly */
    readonly id: string;
    /** @readonly */
    readonly session: string;
    /** @readonly */
    readonly claims: import("./wire").Claims;
    /**
     * When the access token expires. The session can last longer.
     * @readonly
     */
    readonly expiresAt: Date;
    /**
     * Whether the cluster is unavailable, and the session was valid just before. It may have ended since.
     * @readonly
     */
    readonly inGrace: boolean;
    /**
     * When the user logged in, or undefined if that is not known. A refresh does not change it.
     * @readonly
     */
    readonly loggedInAt: Date | undefined;
    /**
     * Whether only the device's key can refresh the session.
     * @readonly
     */
    readonly bound: boolean;
    /** Returns the access token, to call another service in the user's name. */
    revealToken(): string;
    #private;
}
/**
 * Returns a user for unit tests: give it to a handler, or to the option `fakeUser`. No server accepts its token.
 * @param {string} id
 * @param {import("./wire").Claims} [claims]
 * @param {{inGrace?: boolean, loginAge?: number, bound?: boolean}} [options] With `inGrace`, a request without grace
 *   gets 503. `loginAge` is in seconds.
 */
export function fakeUser(id: string, claims?: import("./wire").Claims | undefined, options?: {
    inGrace?: boolean | undefined;
    loginAge?: number | undefined;
    bound?: boolean | undefined;
} | undefined): User;
