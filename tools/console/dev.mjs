// Serves the console from its sources in front of a running node: `npm run dev -- [NODE_HTTP_PORT] [PORT]`.
// A load of the page bundles it anew if a source has changed, so a change needs no cargo build.
import { execFileSync } from "node:child_process";
import { existsSync, readFileSync, readdirSync, statSync } from "node:fs";
import { createServer, request } from "node:http";
import { extname } from "node:path";

const [nodePort = "8000", port = "5173"] = process.argv.slice(2);
/** The policy with which a node serves the console. */
const POLICY =
  "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; font-src 'self'; " +
  "frame-ancestors 'none'; base-uri 'none'; form-action 'none'";
const TYPES = {
  ".html": "text/html",
  ".js": "text/javascript",
  ".css": "text/css",
  ".svg": "image/svg+xml",
  ".woff2": "font/woff2",
};
const OWN_HOSTS = [`127.0.0.1:${port}`, `localhost:${port}`];

function serveFile(file, response) {
  if (!existsSync(file)) return response.writeHead(404).end();
  response.writeHead(200, { "Content-Type": TYPES[extname(file)] ?? "text/plain", "Content-Security-Policy": POLICY });
  response.end(readFileSync(file));
}

let bundledAt = 0;

function servePage(response) {
  try {
    const changedAt = Math.max(
      ...readdirSync("src", { recursive: true }).map((name) => statSync(`src/${name}`).mtimeMs),
    );
    if (changedAt !== bundledAt) execFileSync(process.execPath, ["bundle.mjs", "dist"], { stdio: "pipe" });
    bundledAt = changedAt;
    serveFile("dist/index.html", response);
  } catch (error) {
    response.writeHead(500, { "Content-Type": "text/plain; charset=utf-8" }).end(error.stderr);
  }
}

function forward(incoming, response) {
  const host = `127.0.0.1:${nodePort}`;
  const headers = { ...incoming.headers, host, origin: `http://${host}` };
  const outgoing = request({ host: "127.0.0.1", port: nodePort, path: incoming.url, method: incoming.method, headers });
  outgoing.on("response", (answer) => answer.pipe(response.writeHead(answer.statusCode, answer.headers)));
  outgoing.on("error", () => response.destroy());
  // The node cancels a statement when its connection closes.
  response.on("close", () => response.writableFinished || outgoing.destroy());
  incoming.pipe(outgoing);
}

createServer((incoming, response) => {
  // The node's own check of Host and Origin sees the rewritten headers, so other sites must be kept out here.
  const { host, origin = `http://${host}` } = incoming.headers;
  if (!OWN_HOSTS.includes(host) || origin !== `http://${host}`) response.writeHead(403).end();
  else if (incoming.url === "/") servePage(response);
  else if (/^\/assets\/\w[\w.-]*$/.test(incoming.url)) serveFile(`dist${incoming.url}`, response);
  else forward(incoming, response);
}).listen(port, "127.0.0.1", () => console.log(`http://127.0.0.1:${port}/`));
