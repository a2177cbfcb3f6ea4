// A server of the official SDK that demands OAuth, with the SDK's authorization server beside it: node accounts.mjs [OPTIONS],
// which prints its origin and runs until standard input ends.
// OPTIONS is JSON: {"seconds": the life of access tokens, "metadata": entries that replace the authorization server's own}
// Whoever the cookie `person` names is signed in. Refresh tokens rotate, and one that is used twice ends its connection.
// The tool `whoami` names the account and the session; `write` needs the scope `write`, and `admin` one that nobody gets.
// /open is the same server without OAuth.
// GET /seen answers what has happened. GET /expire ends all access tokens, GET /end all refresh tokens and exchanges
// too. After GET /down the token endpoint answers 503.
// GET /person?sub=…&aud=… issues a JWT as a company's provider would, which /token exchanges.
import { generateKeyPair, randomUUID, sign } from "node:crypto";
import { once } from "node:events";
import { createRequire } from "node:module";
import { join } from "node:path";
import { promisify } from "node:util";

const require = createRequire(join(process.env.PEERS_NODE ?? "", "package.json"));
const express = require("express");
const sdk = (path) => require(`@modelcontextprotocol/sdk/server/${path}.js`);
const { InvalidGrantError, InvalidTokenError } = sdk("auth/errors");
const { seconds = 600, metadata = {} } = JSON.parse(process.argv[2] ?? "{}");

const app = express();
const listener = app.listen(0, "127.0.0.1");
await once(listener, "listening");
const origin = `http://127.0.0.1:${listener.address().port}`;
const resource = `${origin}/mcp`;
const [clients, codes, access, refresh, people, sessions] = Array.from({ length: 6 }, () => new Map());
const seen = { issued: [], grants: [], headers: [], registered: [], revoked: [], reused: [], executed: [], bodies: [] };

function issue(grant) {
  const tokens = { access_token: `at-${randomUUID()}`, refresh_token: `rt-${randomUUID()}` };
  access.set(tokens.access_token, { ...grant, expiresAt: Date.now() / 1000 + seconds });
  refresh.set(tokens.refresh_token, { grant, isSpent: false });
  seen.issued.push(...Object.values(tokens));
  return { ...tokens, token_type: "bearer", expires_in: seconds };
}

const methods = {
  async authorize(_, params, response) {
    const [code, back] = [randomUUID(), new URL(params.redirectUri)];
    const account = /(?:^|; )person=([^;]+)/.exec(response.req.headers.cookie)?.[1];
    codes.set(code, { account, scopes: params.scopes, challenge: params.codeChallenge, resource: params.resource?.href });
    back.search = String(new URLSearchParams({ code, state: params.state, iss: `${origin}/` }));
    response.redirect(back.href);
  },
  challengeForAuthorizationCode: async (_, code) => codes.get(code)?.challenge,
  async exchangeAuthorizationCode(_, code, _verifier, _redirect, asked) {
    const grant = codes.get(code);
    if (!codes.delete(code) || grant.resource !== resource || asked?.href !== resource) throw new InvalidGrantError("no");
    return issue(grant);
  },
  async exchangeRefreshToken(_, token) {
    const known = refresh.get(token);
    if (known?.isSpent) {
      seen.reused.push(token);
      refresh.clear();
    }
    if (!known || known.isSpent) throw new InvalidGrantError(`${token} has ended`);
    known.isSpent = true;
    // Long enough for every other caller to want a renewal too.
    await new Promise((resolve) => setTimeout(resolve, 200));
    return issue(known.grant);
  },
  async verifyAccessToken(token) {
    const known = access.get(token);
    if (!known) throw new InvalidTokenError("unknown");
    return { ...known, token, clientId: known.account };
  },
  revokeToken: async (_, { token }) => seen.revoked.push(token),
};
const clientsStore = {
  getClient: (id) => clients.get(id),
  registerClient: (client) => clients.set(client.client_id, client).get(client.client_id),
};
let isDown = false;
const provider = { ...methods, clientsStore };
// Node can deadlock when it exports a key of generateKeyPairSync as a JWK.
const { privateKey, publicKey } = await promisify(generateKeyPair)("ed25519");

const routes = {
  "/seen": (_, response) => response.json(seen),
  "/expire": (_, response) => response.json([access.clear()]),
  "/end": (_, response) => response.json([access.clear(), refresh.clear(), people.clear()]),
  "/down": (_, response) => response.json((isDown = true)),
  "/jwks": (_, response) => response.json({ keys: [{ ...publicKey.export({ format: "jwk" }), kid: "1" }] }),
  "/person": ({ query }, response) => {
    const claims = { iss: `${origin}/`, exp: Math.floor(Date.now() / 1000) + 600, groups: ["a,b", "ü"], ...query };
    const signed = [{ alg: "EdDSA", kid: "1" }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
    const token = `${signed}.${sign(null, Buffer.from(signed), privateKey).toString("base64url")}`;
    people.set(token, query.sub);
    response.json(token);
  },
  // The grants that the SDK lacks.
  "/token": ({ body }, response, next) => {
    seen.grants.push(body);
    if (isDown) return response.sendStatus(503);
    if (body.scope?.includes("admin")) return response.status(400).json({ error: "invalid_scope" });
    if (["authorization_code", "refresh_token"].includes(body.grant_type)) return next();
    if (body.client_secret !== "the secret") return response.status(401).json({ error: "invalid_client" });
    const account = body.grant_type === "client_credentials" ? body.client_id : people.get(body.subject_token ?? body.assertion);
    if (!account) return response.status(400).json({ error: "invalid_grant" });
    return response.json(issue({ account, scopes: (body.scope ?? "").split(" ") }));
  },
  "/register": ({ body }, _, next) => (seen.registered.push(body), next()),
  "/mcp": ({ headers }, _, next) => (seen.headers.push(headers), next()),
  "/open": ({ headers }, response, next) => (seen.headers.push(headers), headers["x-api-key"] === "wrong" ? response.sendStatus(401) : next()),
};
app.use(express.json(), express.urlencoded());
for (const [path, route] of Object.entries(routes)) app.use(path, route);

const { createOAuthMetadata, mcpAuthRouter } = sdk("auth/router");
const unlimited = { rateLimit: false };
const options = {
  provider,
  issuerUrl: new URL(origin),
  resourceServerUrl: new URL(resource),
  scopesSupported: ["read"],
  authorizationOptions: unlimited,
  tokenOptions: unlimited,
  clientRegistrationOptions: unlimited,
};
app.get("/.well-known/oauth-authorization-server", (_, response) =>
  response.json({ ...createOAuthMetadata(options), jwks_uri: `${origin}/jwks`, authorization_response_iss_parameter_supported: true, ...metadata }),
);
app.use(mcpAuthRouter(options));
const resourceMetadataUrl = `${origin}/.well-known/oauth-protected-resource/mcp`;
app.use("/mcp", sdk("auth/middleware/bearerAuth").requireBearerAuth({ verifier: provider, resourceMetadataUrl }));

app.all(["/mcp", "/open"], async (request, response) => {
  seen.bodies.push(request.body);
  const scope = request.body?.params?.name;
  if (["write", "admin"].includes(scope) && !request.auth.scopes.includes(scope)) {
    return response.set("www-authenticate", `Bearer error="insufficient_scope", scope="${scope}"`).sendStatus(403);
  }
  let transport = sessions.get(request.headers["mcp-session-id"]);
  if (!transport) {
    transport = new (sdk("streamableHttp").StreamableHTTPServerTransport)({
      sessionIdGenerator: randomUUID,
      onsessioninitialized: (id) => sessions.set(id, transport),
    });
    const server = new (sdk("mcp").McpServer)({ name: "accounts", version: "1" });
    for (const tool of ["whoami", "write"]) {
      server.registerTool(tool, {}, ({ authInfo, sessionId, requestInfo }) => {
        const text = JSON.stringify({ account: authInfo?.clientId, session: sessionId, headers: { ...requestInfo.headers, authorization: undefined } });
        seen.executed.push(tool);
        return { content: [{ type: "text", text }] };
      });
    }
    await server.connect(transport);
  }
  return transport.handleRequest(request, response, request.body);
});

process.stdout.write(`${origin}\n`);
process.stdin.on("end", () => process.exit(0)).resume();
