export type Options = {
    /**
     * `http://127.0.0.1:PORT` or `unix:/PATH`. The default is `KEYQUORUM_APP_URL`.
     */
    url?: string | undefined;
    /**
     * The default is `KEYQUORUM_APP_SECRET`, or the file `KEYQUORUM_APP_SECRET_FILE`.
     */
    secret?: string | undefined;
    /**
     * The default is the server's.
     */
    audience?: string | undefined;
    /**
     * The default is the server's.
     */
    cookieName?: string | undefined;
    /**
     * How long a guard may take, and any call may try to connect. The default is 10,000.
     */
    timeoutMs?: number | undefined;
    /**
     * How long a call that changes sessions may take. The default is 35,000, since
     * the server waits up to 30 seconds for such a change to be final.
     */
    changeTimeoutMs?: number | undefined;
    /**
     * Other origins that may write and open WebSockets.
     */
    trustedOrigins?: string[] | undefined;
    /**
     * Where `required` sends a guest who asks for a page. By default it answers 401.
     * `recent` sends a user there too, with `prompt=login` in the query.
     */
    loginUrl?: string | undefined;
    /**
     * Delivers the cookies that a proxy's forward auth has refreshed.
     */
    echoProxyCookies?: boolean | undefined;
    /**
     * Gets the failures that the package itself answers with 500 or 503.
     * The default is `console.error`.
     */
    onError?: ((error: unknown) => void) | undefined;
    /**
     * For unit tests: every request is this user's, or with null a
     * guest's, and no server is needed.
     */
    fakeUser?: import("./user").User | null | undefined;
};
export type Address = {
    path: string;
} | {
    host: string;
    port: number;
};
/**
 * @param {Options} options
 * @returns {Address}
 */
export function addressOf({ url }: Options): Address;
/**
 * Refuses a misspelled option, which would otherwise leave a default in force.
 * @param {object} options
 * @param {string[]} names
 */
export function checkNames(options: object, names: string[]): void;
/** @param {Options} options */
export function checkOptions(options: Options): void;
/**
 * @param {string} field
 * @param {string} problem
 */
export function misconfigured(field: string, problem: string): KeyquorumError;
/** @param {string} text */
export function parseUrl(text: string): URL | undefined;
/**
 * Returns the demand for a recent login. A missing age must not become no demand.
 * @param {number} maxAge
 */
export function recentDemand(maxAge: number): {
    maxAge: number;
};
/** @param {Options} options */
export function secretOf({ secret }: Options): string;
import { KeyquorumError } from "./errors";
