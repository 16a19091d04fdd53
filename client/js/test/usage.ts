// The check compiles this against the installed tarball. It is never run.
import { createServer } from "node:http";
import { ExpressAuth, FetchAuth, LoginOptions, User, fakeUser } from "keyquorum";

const options: LoginOptions = { claims: async () => ({ role: "admin" }), remember: false };
const express = new ExpressAuth({ fakeUser: fakeUser("ada") });
createServer((req, res) => express.required(req, res, () => express.login(req, res, "ada", options)));

export const idOf = (req: Express.Request): string | undefined => req.user?.id;
export const userOf = (req: Express.Request): User | undefined => req.user;

const auth = new FetchAuth();
export const page: (request: Request, context: { id: number }) => Promise<Response> =
  auth.required((_request, user, context: { id: number }) => new Response(user.id + context.id));

// @ts-expect-error: a guest has no user
auth.optional((_request, user) => new Response(user.id));
// @ts-expect-error: the session is not optional
auth.endSession("ada");

export const strict: (request: Request, context: { id: number }) => Promise<Response> = auth.refuseGrace(page);
export const email: typeof page = auth.recent(300, (_request, user) => new Response(user.loggedInAt?.toISOString()));
export const router: typeof page = auth.serveBinding(page);
// @ts-expect-error: the age is not optional
express.recent();
export const search = auth.allowGrace(auth.required((_request, user) => new Response(user.inGrace ? "old" : "new")));
