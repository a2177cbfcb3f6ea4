// A server of the official TypeScript SDK: node server.mjs sessions|stateless PORT JOURNAL
// With sessions it is of version 1 and Legacy. Without, it is the default handler of version 2, which has both eras.
// The tools `free` and `limited` work for some seconds, and note in the journal what becomes of each call.
import { randomUUID } from "node:crypto";
import { appendFileSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";

const require = createRequire(`${process.env.INTEROP_NODE}/`);
const { z } = require("zod");
const [kind, port, journal] = process.argv.slice(2);
const inputSchema = z.object({ tag: z.string(), seconds: z.number() });
const finished = (tag) => ({ content: [{ type: "text", text: `finished ${tag}` }] });

// It reports no progress: a balancer would notice at that write that the client has left.
async function work({ tag, seconds }, context) {
  const note = (event) => appendFileSync(journal, `${tag} ${event}\n`);
  const { signal } = context.mcpReq ?? context;
  note("began");
  try {
    await sleep(seconds * 1000, undefined, { signal });
  } catch (error) {
    note("stopped");
    throw error;
  }
  note("finished");
  return finished(tag);
}

function withTools(McpServer) {
  const server = new McpServer({ name: "fates", version: "1" });
  for (const name of ["free", "limited"]) server.registerTool(name, { inputSchema }, work);
  return server;
}

function withSessions() {
  const { McpServer } = require("@modelcontextprotocol/sdk/server/mcp.js");
  const { StreamableHTTPServerTransport } = require("@modelcontextprotocol/sdk/server/streamableHttp.js");
  const sessions = new Map();
  return async (request, response) => {
    const id = request.headers["mcp-session-id"];
    if (id && !sessions.has(id)) return response.writeHead(404).end();
    const transport = sessions.get(id) ?? new StreamableHTTPServerTransport({
      sessionIdGenerator: randomUUID,
      onsessioninitialized: (id) => sessions.set(id, transport),
      onsessionclosed: (id) => sessions.delete(id),
    });
    if (!id) await withTools(McpServer).connect(transport);
    await transport.handleRequest(request, response);
  };
}

// Its further tool `announce` sends a notification on every stream.
function stateless() {
  const { McpServer, createMcpHandler } = require("@modelcontextprotocol/server");
  const handler = createMcpHandler(() => {
    const server = withTools(McpServer);
    server.registerTool("announce", { inputSchema }, ({ tag }) => {
      handler.notify.toolsChanged();
      return finished(tag);
    });
    return server;
  }, { maxSubscriptions: 10_000 });
  return require("@modelcontextprotocol/node").toNodeHandler(handler);
}

createServer(kind === "sessions" ? withSessions() : stateless()).listen(Number(port), "127.0.0.1");
