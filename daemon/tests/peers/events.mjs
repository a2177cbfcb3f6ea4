// The official TypeScript server and client with the Events extension: node events.mjs OPTIONS [PACKAGES]
// {"serve": "http" | "stdio", "hooks": origin} emits `mail.received` every 200 ms. Over HTTP it prints its origin.
// {"hooks": origin, "clients": [{"label", "name", "modes", "token", "urls" | "command"}]} subscribes in each mode.
// A client sends its requests to its `urls` in turn. It prints {"label", "mode", "event" | "error"} for all that arrives.
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";

const options = JSON.parse(process.argv[2]);
const require = createRequire(join(process.argv[3] ?? process.env.PEERS_NODE, "package.json"));
process.stdin.on("end", () => process.exit(0));

function listen(port, handle) {
  const server = createServer(async (incoming, outgoing) => {
    const left = new AbortController();
    outgoing.on("close", () => left.abort());
    const body = incoming.method === "POST" ? await buffer(incoming) : undefined;
    const { method, headers } = incoming;
    const url = `http://${headers.host}${incoming.url}`;
    const response = await handle(new Request(url, { method, headers, body, signal: left.signal }));
    outgoing.writeHead(response.status, Object.fromEntries(response.headers));
    for await (const chunk of response.body ?? []) outgoing.write(chunk);
    outgoing.end();
  });
  process.stdin.resume();
  return new Promise((resolve) => server.listen(port, "127.0.0.1", () => resolve(server.address().port)));
}

async function serve() {
  const { McpServer, createMcpHandler } = require("@modelcontextprotocol/server");
  const { EventsExtension } = require("@modelcontextprotocol/server/ext/events");
  const { nodeWebhookSender } = require("@modelcontextprotocol/server/ext/events/node");
  const { z } = require("zod");
  const events = new EventsExtension({
    defaultNextPollMs: 50,
    webhookTtlMs: 86_400_000,
    webhookSender: nodeWebhookSender(),
    trustedOrigins: [options.hooks],
    getPrincipal: () => "everybody",
    onerror: () => {},
  });
  const mail = events.registerEvent("mail.received", {
    emitOnly: true,
    inputSchema: z.object({ box: z.string().meta({ "x-mcp-header": "Box" }) }),
    payloadSchema: z.object({ at: z.number(), text: z.string() }),
  });
  setInterval(() => mail.emit({ data: { at: Date.now(), text: `card 4${"1".repeat(15)}` } }), 200);
  const factory = () => new McpServer({ name: "mail", version: "1" }, { extensions: [events] });
  if (options.serve === "stdio") return require("@modelcontextprotocol/server/stdio").serveStdio(factory);
  console.log(`http://127.0.0.1:${await listen(0, createMcpHandler(factory).fetch)}`);
}

async function subscribe({ label, name, modes, token, urls, command }, receivers) {
  const { Client, StreamableHTTPClientTransport } = require("@modelcontextprotocol/client");
  const { EventsClientExtension } = require("@modelcontextprotocol/client/ext/events");
  const { StdioClientTransport } = require("@modelcontextprotocol/client/stdio");
  const events = new EventsClientExtension({ pollIntervalFloorMs: 100, webhook: { url: `${options.hooks}/${label}` } });
  receivers.set(`/${label}`, events.createWebhookHandler());
  const client = new Client(
    { name: "tollgate-test", version: "1" },
    { versionNegotiation: { mode: { pin: "2026-07-28" } }, extensions: [events] },
  );
  let turn = 0;
  const transport = command
    ? new StdioClientTransport({ command: command[0], args: command.slice(1), env: process.env })
    : new StreamableHTTPClientTransport(new URL(urls[0]), {
        requestInit: { headers: token ? { Authorization: `Bearer ${token}` } : {} },
        fetch: (_, init) => fetch(urls[turn++ % urls.length], init),
      });
  await client.connect(transport);
  for (const mode of modes) {
    const say = (more) => console.log(JSON.stringify({ label, mode, ...more }));
    const fail = (error) => say({ error: error.message });
    const read = async (subscription) => {
      for await (const event of subscription) say({ event });
    };
    const subscribing = events.subscribe({ name, arguments: { box: "inbox" }, delivery: mode });
    await subscribing.then((subscription) => void read(subscription).catch(fail), fail);
  }
}

if (options.serve) {
  await serve();
} else {
  const receivers = new Map();
  await listen(new URL(options.hooks).port, (request) => receivers.get(new URL(request.url).pathname)(request));
  for (const client of options.clients) await subscribe(client, receivers);
}
