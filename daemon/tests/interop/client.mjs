// The official TypeScript clients: node client.mjs v1|v2 < jobs.json. The second is held to 2026-07-28.
// A job has a target (a URL or a command) and steps, see `Step` in matrix.py. For each job this prints a line with what the
// client has seen: the list of tools, then something for each step.
import { createRequire } from "node:module";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

const require = createRequire(`${process.env.INTEROP_NODE}/`);
const modern = process.argv[2] === "v2";
const modules = modern
  ? ["client", "client/stdio"]
  : ["types", "client/index", "client/stdio", "client/sse", "client/streamableHttp"].map((name) => `sdk/${name}.js`);
const sdk = Object.assign({}, ...modules.map((name) => require(`@modelcontextprotocol/${name}`)));
const method = (name, schema) => (modern ? name : sdk[schema]);

function transport(target) {
  if (Array.isArray(target)) {
    return new sdk.StdioClientTransport({ command: target[0], args: target.slice(1), stderr: "ignore" });
  }
  return new (target.endsWith("/sse") ? sdk.SSEClientTransport : sdk.StreamableHTTPClientTransport)(new URL(target));
}

// The SDK drops progress that it reads in one piece with the result, as it may on a busy machine.
// So progress also counts if it arrives before the result, with the request's id as its token.
function watchProgress(connection, events) {
  const [deliver, tokens] = [connection.onmessage, new Set()];
  connection.onmessage = (message, ...rest) => {
    if (message.method === "notifications/progress") tokens.add(message.params.progressToken);
    else if (message.result && tokens.has(message.id)) events.push("event:progress");
    return deliver(message, ...rest);
  };
}

async function take(client, { feature, tool, arguments: args, uri }, events) {
  const call = { name: tool, arguments: args };
  const cancelling = new AbortController();
  const onprogress = () => (feature === "cancellation" ? cancelling.abort() : events.push("event:progress"));
  const options = { onprogress, signal: cancelling.signal };
  if (feature === "logging") {
    if (modern) call._meta = { "io.modelcontextprotocol/logLevel": "debug" };
    else await client.setLoggingLevel("debug");
  }
  if (feature === "subscription") {
    await (modern ? client.listen({ resourceSubscriptions: [uri] }) : client.subscribeResource({ uri }));
  }
  if (feature === "changes" && modern) await client.listen({ toolsListChanged: true });
  const result = await (modern ? client.callTool(call, options) : client.callTool(call, undefined, options)).catch(String);
  const awaited = ["logging", "subscription", "changes"].includes(feature);
  for (let waits = 0; awaited && waits < 400 && !events.includes(`event:${feature}`); waits++) await sleep(25);
  return [events.splice(0), result];
}

for (const { target, steps } of await json(process.stdin)) {
  const pinned = modern && { versionNegotiation: { mode: { pin: "2026-07-28" } } };
  const client = new sdk.Client({ name: "interop", version: "1" }, { capabilities: { sampling: {}, elicitation: {} }, ...pinned });
  const [seen, events] = [[], []];
  const sampled = { role: "assistant", model: "none", content: { type: "text", text: "Sampled" } };
  const accepted = { action: "accept", content: { name: "Ada", response: "Ada" } };
  client.setRequestHandler(method("sampling/createMessage", "CreateMessageRequestSchema"), () => sampled);
  client.setRequestHandler(method("elicitation/create", "ElicitRequestSchema"), () => accepted);
  for (const [event, name, schema] of [
    ["logging", "message", "LoggingMessage"],
    ["subscription", "resources/updated", "ResourceUpdated"],
    ["changes", "tools/list_changed", "ToolListChanged"],
  ]) {
    client.setNotificationHandler(method(`notifications/${name}`, `${schema}NotificationSchema`), () => {
      events.push(`event:${event}`);
    });
  }
  try {
    await client.connect(transport(target));
    watchProgress(client.transport, events);
    seen.push(await client.listTools());
    for (const step of steps) seen.push(await take(client, step, events));
  } catch (error) {
    seen.push(String(error));
  }
  await client.close();
  await new Promise((written) => process.stdout.write(`${JSON.stringify(seen)}\n`, written));
}
process.exit(0);
