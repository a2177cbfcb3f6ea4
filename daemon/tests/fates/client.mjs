// The official TypeScript clients, of version 1 and 2: node client.mjs legacy|auto TOKEN URL...
// It connects to each URL, prints an empty line, and then obeys lines of JSON. {url, tool, tag, seconds} begins a call,
// whose end prints {tag, outcome}, and {cancel: TAG} cancels one.
import { createRequire } from "node:module";
import { createInterface } from "node:readline";

const require = createRequire(`${process.env.INTEROP_NODE}/`);
const [mode, token, ...urls] = process.argv.slice(2);
const isLegacy = mode === "legacy";
const modules = isLegacy ? ["sdk/client/index.js", "sdk/client/streamableHttp.js"] : ["client"];
const sdk = Object.assign({}, ...modules.map((name) => require(`@modelcontextprotocol/${name}`)));
const clients = new Map();
const cancellers = new Map();

async function call({ url, tool, tag, seconds }) {
  const client = clients.get(url);
  const request = { name: tool, arguments: { tag, seconds } };
  cancellers.set(tag, new AbortController());
  const options = { signal: cancellers.get(tag).signal };
  const result = isLegacy ? client.callTool(request, undefined, options) : client.callTool(request, options);
  const outcome = await result.then(({ content }) => content[0].text, String);
  console.log(JSON.stringify({ tag, outcome }));
}

for (const url of urls) {
  const client = new sdk.Client({ name: "fates", version: "1" }, isLegacy ? {} : { versionNegotiation: { mode } });
  const requestInit = { headers: { Authorization: `Bearer ${token}` } };
  await client.connect(new sdk.StreamableHTTPClientTransport(new URL(url), { requestInit }));
  await client.listTools();
  clients.set(url, client);
}
console.log();
for await (const line of createInterface(process.stdin)) {
  const order = JSON.parse(line);
  if (order.cancel) cancellers.get(order.cancel).abort();
  else call(order);
}
