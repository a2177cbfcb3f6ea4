// A server whose tools connect without a proxy's help: to a socket, and with Node's own `fetch`.

import { once } from "node:events";
import { connect } from "node:net";
import { createInterface } from "node:readline";

const tools = {
  async connect(address) {
    const socket = connect(address);
    await once(socket, "connect");
    socket.destroy();
    return "connected";
  },
  fetch: async ({ url }) => (await fetch(url)).text(),
};

const text = (text) => ({ content: [{ type: "text", text }] });

const methods = {
  initialize: ({ protocolVersion }) => ({
    protocolVersion,
    capabilities: { tools: {} },
    serverInfo: { name: "probe", version: "1" },
  }),
  "tools/list": () => ({
    tools: Object.keys(tools).map((name) => ({
      name,
      inputSchema: { type: "object" },
      annotations: { readOnlyHint: true },
    })),
  }),
  "tools/call": ({ name, arguments: given }) =>
    tools[name](given).then(text, (error) => ({ ...text(String(error)), isError: true })),
};

for await (const line of createInterface({ input: process.stdin })) {
  const { id, method, params } = JSON.parse(line);
  if (id === undefined) continue;
  const reply = methods[method]
    ? { result: await methods[method](params) }
    : { error: { code: -32601, message: "Method not found" } };
  console.log(JSON.stringify({ jsonrpc: "2.0", id, ...reply }));
}
