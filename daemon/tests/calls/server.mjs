// A server of the official TypeScript SDK that answers with JSON at /json, and with events at
// /events: node server.mjs NODE_MODULES PORT
import { createServer } from "node:http";
import { createRequire } from "node:module";

const require = createRequire(`${process.argv[2]}/`);
const { Server } = require("@modelcontextprotocol/sdk/server/index.js");
const { StreamableHTTPServerTransport } = require("@modelcontextprotocol/sdk/server/streamableHttp.js");
const { CallToolRequestSchema, ListToolsRequestSchema } = require("@modelcontextprotocol/sdk/types.js");
const waitingAt = { "/json": [], "/events": [] };

// Repeats a line, once `together` calls are waiting, so that their results leave at the same time.
async function repeat({ params }, waiting) {
  const { line, times, ending, together } = params.arguments;
  await new Promise((release) => {
    if (waiting.push(release) >= together) waiting.splice(0).forEach((each) => each());
  });
  return { content: [{ type: "text", text: line.repeat(times) + ending }] };
}

createServer(async (request, response) => {
  const server = new Server({ name: "large", version: "1" }, { capabilities: { tools: {} } });
  const tools = [{ name: "repeat", inputSchema: { type: "object" } }];
  server.setRequestHandler(ListToolsRequestSchema, () => ({ tools }));
  server.setRequestHandler(CallToolRequestSchema, (call) => repeat(call, waitingAt[request.url]));
  const transport = new StreamableHTTPServerTransport({ enableJsonResponse: request.url === "/json" });
  response.on("close", () => server.close());
  await server.connect(transport);
  await transport.handleRequest(request, response);
}).listen(Number(process.argv[3]), "127.0.0.1");
