export type Device = {
    session: string;
    /**
     * A short description of the browser. It comes from the user: escape it.
     */
    label: string;
    /**
     * Whether this is the session that asked.
     */
    current: boolean;
    /**
     * Whether only the device's key can refresh the session.
     */
    bound: boolean;
    startedAt: Date;
    renewedAt: Date;
};
/** The operations that need no request, as in a background job. ExpressAuth and FetchAuth have them too. */
export class Sessions {
    /** @param {import("./settings").Options} [options] */
    constructor(options?: import("./settings").Options | undefined);
    /**
     * Lists the user's sessions.
     * @param {User} user
     * @returns {Promise<Device[]>}
     */
    devices(user: User): Promise<Device[]>;
    /**
     * Ends one session. A missing session id is an error, and never means all.
     * @param {string} userId
     * @param {string} session
     */
    endSession(userId: string, session: string): Promise<void>;
    /**
     * Ends the user's other sessions. A copy of this browser's cookies survives it, but not `restartLogin`.
     * @param {User} user
     */
    endOtherSessions(user: User): Promise<void>;
    /**
     * Ends all of the user's sessions.
     * @param {string} userId
     */
    endAllSessions(userId: string): Promise<void>;
    /**
     * Replaces the claims in all of the user's sessions, or in one. Update your database first.
     * @param {string} userId
     * @param {import("./wire").Claims} claims
     * @param {{session?: string}} [options]
     * @returns {Promise<import("./wire").ClaimsResult>}
     */
    setClaims(userId: string, claims: import("./wire").Claims, options?: {
        session?: string | undefined;
    } | undefined): Promise<import("./wire").ClaimsResult>;
    /**
     * Begins to watch the session of a user whom a guard has just returned. The caller must stop the watch.
     * @param {User} user
     * @returns {Promise<import("./watch").Watch>}
     */
    watch(user: User): Promise<import("./watch").Watch>;
    /**
     * @protected
     * @param {import("./visit").Incoming} request
     */
    protected newVisit(request: import("./visit").Incoming): Visit;
    /**
     * Returns the response to a request for a path of device-bound sessions, and undefined for any other. Every failure
     * is a 503, since a 4xx ends the binding.
     * @protected
     * @param {import("./visit").Incoming} request
     * @returns {Promise<import("./wire").DeviceResponse> | undefined}
     */
    protected bindingResponse({ method, url, header }: import("./visit").Incoming): Promise<import("./wire").DeviceResponse> | undefined;
    /**
     * Reports a failure that no framework will see.
     * @protected
     * @param {unknown} error
     */
    protected report(error: unknown): void;
    #private;
}
import { User } from "./user";
import { Visit } from "./visit";
