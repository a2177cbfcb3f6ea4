// A server of 2026-07-28 alone, on the official TypeScript SDK: node server.mjs PORT|stdio
import { once } from "node:events";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";

const require = createRequire(`${process.env.INTEROP_NODE}/`);
const { McpServer, createMcpHandler, fromJsonSchema, inputRequired } = require("@modelcontextprotocol/server");
const text = (value) => ({ content: [{ type: "text", text: JSON.stringify(value) }] });
const name = { type: "object", properties: { name: { type: "string" } } };
const cancelled = new Set();
let handler;

function make() {
  const server = new McpServer({ name: "modern", version: "1" }, { capabilities: { logging: {} } });
  const asking = (question) => (_, { inputResponses }) =>
    inputResponses?.it ? text(inputResponses.it) : inputRequired({ inputRequests: { it: question } });
  const report = ({ notify, _meta: { progressToken } }) =>
    notify({ method: "notifications/progress", params: { progressToken, progress: 1 } });
  const tools = {
    greet: ({ name }) => text(`Hello ${name}`),
    large: () => text("x".repeat(5_000_000)),
    elicit: asking(inputRequired.elicit({ message: "Who?", requestedSchema: name })),
    sample: asking(inputRequired.createMessage({ messages: [{ role: "user", content: text("?").content[0] }], maxTokens: 9 })),
    work: (_, request) => report(request).then(() => sleep(200, text("done"))),
    async wait({ name }, request) {
      await Promise.all([once(request.signal, "abort"), report(request)]);
      return text(cancelled.add(name));
    },
    async was_cancelled({ name }) {
      for (let waits = 0; waits < 400 && !cancelled.has(name); waits++) await sleep(25);
      return text(cancelled.delete(name) ? "it was" : "no");
    },
    change: () => sleep(200).then(() => text((handler ? handler.notify.toolsChanged() : server.sendToolListChanged()) ?? "done")),
  };
  for (const [tool, run] of Object.entries(tools)) {
    server.registerTool(tool, { inputSchema: fromJsonSchema(name) }, (args, { mcpReq }) => run(args, mcpReq));
  }
  return server;
}

if (process.argv[2] === "stdio") {
  require("@modelcontextprotocol/server/stdio").serveStdio(make, { legacy: "reject" });
} else {
  handler = createMcpHandler(make, { legacy: "reject" });
  createServer(require("@modelcontextprotocol/node").toNodeHandler(handler)).listen(Number(process.argv[2]), "127.0.0.1");
}
