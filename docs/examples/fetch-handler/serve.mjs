// This stands for your framework: it routes requests to the handlers, on Node's own server.
import { createServer } from "node:http";
import { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { auth, home, login, logout } from "./app.mjs";
import { events } from "./streams.mjs";

const routes = new Map([["GET /", home], ["POST /login", login], ["POST /logout", logout], ["GET /events", events]]);

const route = auth.serveBinding((request) => {
  const handler = routes.get(`${request.method} ${new URL(request.url).pathname}`);
  return handler ? handler(request) : new Response("Not Found", { status: 404 });
});

async function serve(req, res) {
  const { method, headers } = req;
  const url = new URL(req.url, `http://${headers.host}`);
  const body = method === "POST" ? Readable.toWeb(req) : undefined;
  const response = await route(new Request(url, { method, headers, body, duplex: "half" }));
  const cookies = response.headers.get("set-cookie")?.split(/, (?=[\w-]+=)/) ?? []; // early Node 18 has no getSetCookie
  res.writeHead(response.status, { ...Object.fromEntries(response.headers), "set-cookie": cookies });
  await pipeline(response.body ? Readable.fromWeb(response.body) : [], res);
}

export const server = createServer((req, res) => {
  serve(req, res).catch((error) => {
    if (error.code !== "ERR_STREAM_PREMATURE_CLOSE") console.error(error);
    res.destroy();
  });
}).listen(process.env.PORT ?? 8080, "127.0.0.1");
