/**
 * A response's headers, as far as the rules need them. Headers of the Fetch API fit.
 */
export type Outgoing = {
    /**
     * In lower case.
     */
    keys: () => Iterable<string>;
    /**
     * Several lines are joined by a comma and a space.
     */
    get: (name: string) => string | null;
    set: (name: string, value: string) => void;
    append: (name: string, value: string) => void;
    delete: (name: string) => void;
};
/**
 * Keeps a response out of all caches, including those that prefer a header of their own.
 * @param {Outgoing} headers
 */
export function forbidCaching(headers: Outgoing): void;
export function nameOf(line: string): string;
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
export function pairOf(line: string): string;
/**
 * @param {Outgoing} headers
 * @param {string[]} names
 */
export function setsCookie(headers: Outgoing, names: string[]): boolean;
/**
 * Returns the Cookie header that a browser would send after these Set-Cookie lines.
 * @param {string | undefined} cookie
 * @param {string[]} lines
 */
export function withCookies(cookie: string | undefined, lines: string[]): string;
/**
 * Adds a proxy's cookies to the verdict on its access cookie, unless the server has answered with cookies of its own.
 * @param {import("./wire").Verdict} verdict
 * @param {string} access
 * @param {string | undefined} refresh
 * @returns {import("./wire").Verdict}
 */
export function withEcho(verdict: import("./wire").Verdict, access: string, refresh: string | undefined): import("./wire").Verdict;
