// What the browser test runs against: the gateway, the protocol's reference server, and the official client.
import { execFileSync, spawn } from "node:child_process";
import { generateKeyPair, randomBytes, randomUUID, sign } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";

export const require = createRequire(join(process.env.PACKAGES, "package.json"));

/** Starts `tollgate`, and resolves with the first match of a pattern in what it prints. */
async function start(args, pattern, program = process.env.TOLLGATE, options = {}) {
  const child = spawn(program, args, { stdio: ["ignore", "pipe", "pipe"], ...options });
  process.on("exit", () => child.kill());
  const ended = once(child, "exit");
  const said = [];
  const found = await new Promise((resolve, reject) => {
    for (const input of [child.stdout, child.stderr]) {
      createInterface({ input }).on("line", (line) => (pattern.test(line) ? resolve(line.match(pattern)[0]) : said.push(line)));
    }
    ended.then(() => reject(new Error(`tollgate ${args[0]} has ended:\n${said.join("\n")}`)));
  });
  return { found, stop: () => (child.kill("SIGINT"), ended) };
}

/** A gateway with an approver, and with no servers, policies and grants but those of `more`. */
export async function startGateway(more = {}) {
  const dir = mkdtempSync(join(tmpdir(), "tollgate-browser-"));
  process.on("exit", () => rmSync(dir, { recursive: true, force: true, maxRetries: 5 }));
  const config = join(dir, "tollgate.json");
  const settings = {
    ...more,
    listeners: [{ address: "127.0.0.1:0" }],
    audit: { sink: { file: { path: "audit.jsonl" } } },
    admin: { socket: "admin.sock", people: [{ name: "finance", role: "approver", token_sha256: `sha256:${randomBytes(32).toString("hex")}` }] },
    cluster: { data_dir: "node", ...more.cluster },
  };
  writeFileSync(config, JSON.stringify(settings), { mode: 0o600 });
  const { found, stop } = await start(["serve", "--config", config], /(?<=listening on.*)127\.0\.0\.1:\d+/);
  const link = () => execFileSync(process.env.TOLLGATE, ["dashboard", "--config", config], { encoding: "utf8", stdio: "pipe" }).trim();
  return { stop, link, origin: `http://${found}` };
}

export async function demo() {
  const { found, stop } = await start(["demo", "--port", "0"], /http:\S+\/enter\S+/);
  return { link: found, stop };
}

/** A home whose project has the protected server `crm`, with a client of that and the dashboard. */
export async function laptop() {
  const { Client } = require("@modelcontextprotocol/sdk/client/index.js");
  const { StdioClientTransport } = require("@modelcontextprotocol/sdk/client/stdio.js");
  const { TOLLGATE, PATH } = process.env;
  const home = mkdtempSync(join(tmpdir(), "tollgate-browser-"));
  process.on("exit", () => rmSync(home, { recursive: true, force: true, maxRetries: 5 }));
  const place = { cwd: join(home, "shop"), env: { HOME: home, XDG_RUNTIME_DIR: home, TOLLGATE, PATH: `${dirname(TOLLGATE)}:${PATH}` } };
  const file = join(place.cwd, ".mcp.json");
  mkdirSync(place.cwd);
  writeFileSync(file, JSON.stringify({ mcpServers: { crm: { command: TOLLGATE, args: ["demo", "server", "--stdio"] } } }));
  execFileSync(TOLLGATE, ["protect", "--yes"], { ...place, stdio: "pipe" });
  const client = new Client({ name: "browser-test", version: "1" });
  await client.connect(new StdioClientTransport({ ...JSON.parse(readFileSync(file)).mcpServers.crm, ...place, stderr: "ignore" }));
  await client.listTools();
  // The link is only printed to a terminal, which `script` provides.
  const { found, stop } = await start(["-qfec", 'exec "$TOLLGATE" dashboard --wrap', "/dev/null"], /http:\S+\/enter\S+/, "script", place);
  return { link: found, client, stop: () => client.close().then(stop) };
}

/** Listens on loopback until the test ends, and returns the origin. */
export async function serve(handler) {
  const server = createServer(handler).listen(0, "127.0.0.1");
  await once(server, "listening");
  return `http://127.0.0.1:${server.address().port}`;
}

/** An identity provider: the gateway's `auth` for it, and a function that issues a token. */
export async function identityProvider() {
  // Node can deadlock when it exports a key of generateKeyPairSync as a JWK.
  const { publicKey, privateKey } = await promisify(generateKeyPair)("ec", { namedCurve: "P-256" });
  const keys = JSON.stringify({ keys: [publicKey.export({ format: "jwk" })] });
  const issuer = await serve((_, response) => response.setHeader("Content-Type", "application/json").end(keys));
  const token = (sub) => {
    const claims = { iss: issuer, aud: "tollgate", sub, exp: Math.floor(Date.now() / 1000) + 3600 };
    const signed = [{ alg: "ES256" }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
    return `${signed}.${sign("sha256", Buffer.from(signed), { key: privateKey, dsaEncoding: "ieee-p1363" }).toString("base64url")}`;
  };
  return { auth: { issuer, jwks: `${issuer}/keys`, audience: "tollgate" }, token };
}

/** The URL of `server-everything`, which demands the secret if one is given. Its own command would listen on every interface. */
export async function referenceServer(secret) {
  const path = join(process.env.PACKAGES, "node_modules/@modelcontextprotocol/server-everything/dist/server/index.js");
  const everything = await import(pathToFileURL(path));
  const { StreamableHTTPServerTransport } = require("@modelcontextprotocol/sdk/server/streamableHttp.js");
  const sessions = new Map();
  const origin = await serve(async (request, response) => {
    if (secret && request.headers.authorization !== `Bearer ${secret}`) return response.writeHead(401).end();
    let transport = sessions.get(request.headers["mcp-session-id"]);
    if (!transport) {
      transport = new StreamableHTTPServerTransport({ sessionIdGenerator: randomUUID, onsessioninitialized: (id) => sessions.set(id, transport) });
      await everything.createServer().server.connect(transport);
    }
    await transport.handleRequest(request, response);
  });
  return `${origin}/mcp`;
}

/** The official client, set up with an entry of an `.mcp.json`. */
export async function connect({ url, headers }) {
  const { Client } = require("@modelcontextprotocol/sdk/client/index.js");
  const { StreamableHTTPClientTransport } = require("@modelcontextprotocol/sdk/client/streamableHttp.js");
  const client = new Client({ name: "browser-test", version: "1" });
  await client.connect(new StreamableHTTPClientTransport(new URL(url), { requestInit: { headers } }));
  return client;
}
