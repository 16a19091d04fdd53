export type Claims = import("./wire").Claims;
export type ClaimsFunction = () => Claims | null | undefined | Promise<Claims | null | undefined>;
/**
 * How many sessions ended; if none, `note` says why.
 */
export type LogoutResult = {
    sessions: number;
    note: string;
};
export type Incoming = {
    method: string;
    /**
     * The path and the query, as the browser knows them.
     */
    url: string;
    header: (name: string) => string | undefined;
};
export type LoginOptions = {
    /**
     * A function is called before the login and again after it, so that a
     * concurrent change is not missed. It refuses the login by returning null or undefined, or by throwing.
     */
    claims?: import("./wire").Claims | ClaimsFunction | undefined;
    /**
     * With false, the cookies end with the browser.
     */
    remember?: boolean | undefined;
    /**
     * After how many seconds without a refresh the session ends.
     */
    idle?: number | undefined;
    /**
     * After how many seconds the session ends in any case.
     */
    maxAge?: number | undefined;
    /**
     * How many seconds an access token lasts.
     */
    ttl?: number | undefined;
};
/** One request's dealings with Keyquorum, whatever the framework. */
export class Visit {
    /**
     * @param {import("./wire").Backend} backend
     * @param {import("./settings").Options} options
     * @param {Incoming} request
     */
    constructor(backend: import("./wire").Backend, options: import("./settings").Options, request: Incoming);
    checkOrigin(): void;
    /** Accepts only a user whom the cluster confirms. It throws if a guard has already accepted one in grace. */
    refuseGrace(): Promise<void>;
    /** Lets the request be served in grace whatever its method, unless that is refused. */
    allowGrace(): void;
    /** Returns the user, or undefined for a guest. */
    optional(): Promise<User | undefined>;
    /** @param {import("./wire").Demand} [demand] */
    required(demand?: import("./wire").Demand | undefined): Promise<User>;
    /**
     * @param {"login" | "restart-login"} call
     * @param {string} userId
     * @param {LoginOptions} [options]
     */
    login(call: "login" | "restart-login", userId: string, options?: LoginOptions | undefined): Promise<User>;
    /** @returns {Promise<LogoutResult>} */
    logout(): Promise<LogoutResult>;
    /**
     * Returns the status and headers with which to answer an error.
     * @param {KeyquorumError} error
     * @returns {{status: number, headers: Record<string, string>}}
     */
    refusal({ code, status, headers }: KeyquorumError): {
        status: number;
        headers: Record<string, string>;
    };
    /** Whether `finalize` has anything to do. */
    get changesHeaders(): boolean;
    /**
     * Adds the cookies to a response's headers, once the handler can no longer change them.
     * @param {import("./cookies").Outgoing} headers
     */
    finalize(headers: import("./cookies").Outgoing): void;
    #private;
}
import { User } from "./user";
import { KeyquorumError } from "./errors";
