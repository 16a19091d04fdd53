"use strict";

/** A logged-in user. Printing or serializing it does not show the access token. */
class User {
  #token;

  /** @param {import("./wire").WireUser} wire */
  constructor(wire) {
    /** @readonly */
    this.id = wire.id;
    /** @readonly */
    this.session = wire.session;
    /** @readonly */
    this.claims = wire.claims ?? {};
    /**
     * When the access token expires. The session can last longer.
     * @readonly
     */
    this.expiresAt = new Date(wire.expiresAt);
    /**
     * Whether the cluster is unavailable, and the session was valid just before. It may have ended since.
     * @readonly
     */
    this.inGrace = wire.inGrace ?? false;
    /**
     * When the user logged in, or undefined if that is not known. A refresh does not change it.
     * @readonly
     */
    this.loggedInAt = wire.loggedInAt ? new Date(wire.loggedInAt) : undefined;
    /**
     * Whether only the device's key can refresh the session.
     * @readonly
     */
    this.bound = wire.bound ?? false;
    this.#token = wire.token;
  }

  /** Returns the access token, to call another service in the user's name. */
  revealToken() {
    return this.#token;
  }
}

/**
 * Returns a user for unit tests: give it to a handler, or to the option `fakeUser`. No server accepts its token.
 * @param {string} id
 * @param {import("./wire").Claims} [claims]
 * @param {{inGrace?: boolean, loginAge?: number, bound?: boolean}} [options] With `inGrace`, a request without grace
 *   gets 503. `loginAge` is in seconds.
 */
function fakeUser(id, claims = {}, options = {}) {
  const { inGrace, loginAge = 0, bound } = options;
  const loggedInAt = new Date(Date.now() - loginAge * 1000).toISOString();
  const expiresAt = new Date(Date.now() + 15 * 60_000).toISOString();
  return new User({ id, session: "fake", claims, expiresAt, token: "fake", inGrace, loggedInAt, bound });
}

module.exports = { User, fakeUser };
