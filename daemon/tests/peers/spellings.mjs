// The tools of spellings.py, written with Zod: node spellings.mjs PACKAGES zod/v3|zod/v4
import { createRequire } from "node:module";
import { join } from "node:path";

const require = createRequire(join(process.argv[2], "package.json"));
const { McpServer } = require("@modelcontextprotocol/sdk/server/mcp.js");
const { StdioServerTransport } = require("@modelcontextprotocol/sdk/server/stdio.js");
const { z } = require(process.argv[3]);

const action = z.enum(["list", "delete"]);
const literals = action.options.map((word) => z.literal(word));
const variants = literals.map((action) => z.object({ action }));
const filter = z.object({ text: z.string(), children: z.lazy(() => filter.array()) });
const groups = [
  [
    { action },
    { action: action.nullish() },
    { action: z.union(literals) },
    { action: z.nativeEnum({ List: "list", Delete: "delete" }) },
    // Zod 3 writes the second use of a schema as a reference to the first.
    { kind: action, action },
  ],
  [{ purge: z.boolean().default(false) }, { purge: z.boolean().nullish() }],
  [
    { action: action.array() },
    { params: z.object({ action }) },
    { params: z.object({ purge: z.boolean().nullish() }).passthrough().nullish() },
    { params: z.record(z.string(), z.object({ action })) },
    { params: z.intersection(z.object({ action }), filter) },
    { params: z.discriminatedUnion("action", variants) },
  ],
  [{ params: variants[0] }, { params: filter }],
];

const server = new McpServer({ name: "spellings", version: "1" });
for (const [group, schemas] of groups.entries()) {
  for (const [number, inputSchema] of schemas.entries()) {
    const definition = { description: "Lists runs.", inputSchema };
    server.registerTool(`list_runs_${group}_${number}`, definition, () => ({ content: [] }));
  }
}
await server.connect(new StdioServerTransport());
