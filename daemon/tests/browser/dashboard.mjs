// The dashboard in Chromium. `run` starts this; the steps build on each other, so the first failure ends it.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { join } from "node:path";
import { connect, demo, identityProvider, laptop, referenceServer, require, serve, startGateway } from "./world.mjs";

const PATIENCE_MS = 30_000;
const WIDE = { width: 1280, height: 800 };
const PHONE = { width: 390, height: 844 };
/** A server that is started as one from npm would be, and downloads nothing. */
const COMMAND_LINE = `NO_COLOR=1 "${process.env.TOLLGATE}" demo server --stdio --tools echo`;

const browser = await require("playwright-core").chromium.launch({ executablePath: process.env.CHROMIUM });
const context = await browser.newContext({ viewport: WIDE, timezoneId: "America/New_York", permissions: ["clipboard-read", "clipboard-write"] });
context.setDefaultTimeout(PATIENCE_MS);
await context.addInitScript(require("axe-core").source);
const page = await context.newPage();

/** Errors of the script, and what the content security policy has blocked. */
const complaints = [];
page.on("pageerror", (error) => complaints.push(String(error)));
page.on("console", (message) => {
  // Chromium also logs the status of a refused form.
  if (message.type() === "error" && !message.text().includes("status of 422")) complaints.push(message.text());
});

const link = (name) => page.getByRole("link", { name, exact: true }).first();
const button = (name) => page.getByRole("button", { name, exact: true }).first();
const field = (name) => page.getByLabel(name, { exact: true });
const shown = (text) => page.getByText(text).filter({ visible: true }).first().waitFor();
const screen = (name) => page.getByRole("navigation", { name: "Screens" }).getByRole("link", { name }).click();
const heading = (name) => page.getByRole("heading", { level: 1, name }).waitFor();
const written = (pattern) => page.waitForFunction((wanted) => wanted.test(document.getElementById("text").value), pattern);
const refreshed = () => page.waitForResponse((response) => response.request().headers()["tollgate-live"] === "1");

async function step(name, act) {
  const began = Date.now();
  await act();
  assert.deepEqual(complaints, []);
  console.log(`ok: ${name} (${((Date.now() - began) / 1000).toFixed(1)} s)`);
}

/** axe-core finds nothing in either colour scheme, wide or on a phone, and nothing scrolls sideways. */
async function inspect() {
  for (const [size, colorScheme] of [[PHONE, "dark"], [WIDE, "dark"], [WIDE, "light"]]) {
    await page.setViewportSize(size);
    await page.emulateMedia({ colorScheme });
    const findings = await page.evaluate(async (onlyColours) => {
      const options = { resultTypes: ["violations"], preload: false, ...(onlyColours && { runOnly: ["color-contrast"] }) };
      const { violations } = await window.axe.run(options);
      const { scrollWidth, clientWidth } = document.documentElement;
      const found = violations.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html}\n${node.failureSummary}`));
      return scrollWidth > clientWidth ? [...found, `it is ${scrollWidth} pixels wide`] : found;
    }, size === WIDE && colorScheme === "dark");
    assert.deepEqual(findings, [], `${await page.title()}, ${size.width} pixels, ${colorScheme}`);
  }
}

/** Runs what must change the page without a reload. */
async function inPlace(act) {
  await page.evaluate(() => (window.isSameDocument = true));
  await act();
  assert.ok(await page.evaluate(() => window.isSameDocument), "the page was loaded again");
}

async function choose(tool, action) {
  const answered = page.waitForResponse((response) => response.request().method() === "POST");
  await page.getByRole("radiogroup", { name: `Action for ${tool}`, exact: true }).getByRole("radio", { name: action }).check();
  await answered;
  await page.locator("html:not(.busy)").waitFor();
}

async function newServer(name) {
  await screen("Servers");
  await link("Add server").click();
  await field("Name").fill(name);
}

async function savePolicy() {
  await button("Review and save").click();
  await heading("Review careful");
  await inspect();
  await button("Save policy").click();
  await link("History").waitFor();
}

async function fromAnEmptyGateway() {
  const [gateway, serverUrl] = await Promise.all([startGateway({ cluster: { commands_from_cluster: false } }), referenceServer()]);
  let client;
  const call = (name, values) => client.callTool({ name, arguments: values });
  const denial = async (name, values) => (await call(name, values))._meta?.["dev.tollgate/denial"]?.code;

  await step("the screens of an empty gateway", async () => {
    await page.goto(gateway.link());
    for (const name of ["Servers", "Policies", "Grants", "Approvals"]) {
      await screen(name);
      await heading(name);
      await inspect();
    }
    await page.keyboard.type("go");
    await heading("Welcome to Tollgate");
    await inspect();
  });

  await step("a real server is added, after a wrong entry that loses nothing", async () => {
    await link("Add a server").click();
    await field("Name").fill("everything");
    await page.getByRole("textbox", { name: "URL" }).fill("localhost");
    await inPlace(async () => {
      await page.keyboard.press("Enter");
      await shown("Give the whole URL");
    });
    assert.equal(await field("Name").inputValue(), "everything");
    assert.equal(await page.evaluate(() => document.activeElement.name), "url");
    await inspect();
    await page.getByRole("textbox", { name: "URL" }).fill(serverUrl);
    await button("Test the connection").click();
    await shown(/It answered in \d+ ms, with \d+ tools/);
    await button("Add server").click();
    await shown("get-sum");
    await field("Tool").fill("ecoh");
    await field("Price").fill("0.5");
    await button("Set the price").click();
    await shown("so its price counts nothing");
    await inspect();
    await button("Remove").click();
    await shown("is removed");
  });

  await step("one tool is limited and another needs approval, without typing a policy", async () => {
    await link("New policy").click();
    await field("Name").fill("careful");
    await choose("echo", "Deny");
    await written(/echo:\s+deny_if/);
    await choose("echo", "Limit");
    await page.getByRole("group", { name: "echo", exact: true }).getByLabel("Window").selectOption("day");
    await field("Most calls of echo").fill("2");
    await written(/max"?: 2\b/);
    await choose("get-sum", "Approve");
    await inspect();
    await savePolicy();
  });

  await step("a grant is created, and the official SDK calls with the block that was copied", async () => {
    await link("Create a grant").click();
    await field("Id").fill("agent");
    await inspect();
    await button("Create grant").click();
    await heading("The token of agent");
    await inspect();
    const question = page.waitForEvent("dialog").then((dialog) => dialog.dismiss().then(() => dialog.type()));
    await page.evaluate(() => location.reload());
    assert.equal(await question, "beforeunload");
    await page.getByRole("figure", { name: ".mcp.json" }).getByRole("button", { name: "Copy" }).click();
    await shown("Copied");
    client = await connect(JSON.parse(await page.evaluate(() => navigator.clipboard.readText())).mcpServers.everything);
    assert.equal((await call("echo", { message: "one" })).content[0].text, "Echo: one");
  });

  await step("the denial appears without a reload, and an open row and the focus stay", async () => {
    await screen("Activity");
    const allowed = page.locator(".trail details", { hasText: "echo" }).first();
    await allowed.locator("summary").click();
    await field("Search").focus();
    await inPlace(async () => {
      assert.equal(await denial("echo", { message: "two" }), undefined);
      assert.equal(await denial("echo", { message: "three" }), "limit");
      await page.locator("summary", { hasText: "denied" }).waitFor();
    });
    assert.equal(await page.locator("details[open]").count(), 1);
    assert.equal(await page.evaluate(() => document.activeElement.name), "search");
    await field("Show").selectOption("denied");
    await page.waitForURL(/activity\?show=denied$/);
    const time = await page.locator("summary time").first().textContent();
    await page.getByText("More filters").click();
    await field("Until").fill(time);
    await shown("Nothing matches");
    await field("Until").fill("");
    await field("Since").fill(time);
    await page.waitForURL(/denied&since=[^&]+$/);
    await page.locator("summary", { hasText: "denied" }).click();
    await inspect();
    await page.locator(".trail details[open]").getByRole("link", { name: /careful/ }).click();
    await field("Most calls of echo").waitFor();
  });

  await step("the approval is given in the page, and the waiting call completes", async () => {
    await screen("Approvals");
    await shown("Nothing is waiting");
    const waiting = call("get-sum", { a: 20, b: 22 });
    await page.locator("article", { hasText: "agent wants to call this on everything" }).getByRole("heading", { name: /^get-sum · .*20/ }).waitFor();
    await field("Note").fill("looks right");
    await page.keyboard.press("Enter");
    await refreshed();
    await refreshed();
    assert.equal(await field("Note").inputValue(), "looks right");
    assert.deepEqual(JSON.parse(await page.locator("article pre").textContent()), { a: 20, b: 22 });
    await button("Approve").click();
    assert.match((await waiting).content[0].text, /42/);
    await link("Answered").click();
    await inspect();
    await link(/^get-sum · /).click();
    await shown("looks right");
  });

  await step("the grant is stopped, and resumed from the banner of another screen", async () => {
    await screen("Grants");
    await link("agent").click();
    await link("Stop").click();
    await field("Reason").fill("It runs wild");
    await inspect();
    await button("Stop").click();
    await shown("The grant agent is stopped");
    assert.equal(await denial("get-sum", { a: 1, b: 1 }), "stopped");
    await inspect();
    await screen("Status");
    await button("Resume").click();
    await shown("Resumed on 1 node");
    assert.equal(await denial("echo", { message: "four" }), "limit");
  });

  await step("the policy is changed, and rolled back", async () => {
    await screen("Policies");
    await link("careful").click();
    await choose("echo", "Allow");
    await savePolicy();
    assert.equal(await denial("echo", { message: "five" }), undefined);
    await link("History").click();
    await inspect();
    await button("Roll back").click();
    await page.getByRole("dialog").getByRole("button", { name: "Roll back" }).click();
    await shown("is rolled back");
    assert.equal(await denial("echo", { message: "six" }), "limit");
  });

  await step("a mask is one click, and the activity says what it did", async () => {
    await screen("Policies");
    await link("careful").click();
    await choose("echo", "Allow");
    await button("Cards").click();
    await written(/find: \[card\]/);
    const echo = page.getByRole("group", { name: "echo", exact: true });
    await echo.getByText("Add rule").click();
    await echo.getByRole("button", { name: "Mark the caller" }).click();
    await field("Mark the caller for echo").fill("Two Words");
    await shown("write one name in each item");
    await field("Mark the caller for echo").fill("private");
    await page.getByRole("group", { name: "get-sum", exact: true }).getByLabel("while the caller is marked").fill("private");
    await written(/after: \[private\]/);
    await field("New resource").fill("demo://resource/*");
    await page.keyboard.press("Enter");
    await choose("demo://resource/*", "Limit");
    await inspect();
    await savePolicy();
    assert.match((await call("echo", { message: `4${"1".repeat(15)}` })).content[0].text, /\[masked card/);
    await screen("Activity");
    await page.locator("summary", { hasText: "result masked" }).click();
    await inspect();
  });

  await step("the mark is cleared, and the rule that waited for it no longer applies", async () => {
    await screen("Grants");
    await link("Marks").click();
    await shown("private");
    await inspect();
    await button("Clear").click();
    await page.getByRole("dialog").getByRole("button", { name: "Clear", exact: true }).click();
    await shown("No call has left a mark");
    assert.equal(await denial("get-sum", { a: 1, b: 2 }), undefined);
  });

  await step("a policy is drafted from these calls", async () => {
    await screen("Policies");
    await link("New policy").click();
    await page.getByText("Draft from use").click();
    await button("The last 7 days").click();
    await shown("Drafted a rule for 2 tools");
    await inspect();
    await field("Name").fill("used");
    await button("Review and save").click();
    await button("Save policy").click();
    await link("History").waitFor();
  });

  await step("a row sets a budget on an amount, and names who approves", async () => {
    await screen("Policies");
    await link("careful").click();
    const sum = page.getByRole("group", { name: "get-sum", exact: true });
    await button("Add limit to get-sum").click();
    await sum.getByLabel("What is counted").selectOption("of a");
    await written(/args\.a\b/);
    await field("Budget of get-sum").fill("100");
    await written(/max: 100\b/);
    await sum.getByLabel("approved by").fill("legal");
    await written(/by:\W+legal/);
    await button("Review and save").click();
    await shown("names legal, who is no approver");
    await button("Back to the editor").click();
    await sum.getByLabel("approved by").fill("finance");
    await written(/by:\W+finance/);
    await inspect();
    await button("Review and save").click();
    await button("Save policy").click();
    await link("History").waitFor();
    assert.equal(await denial("get-sum", { a: 101, b: 0 }), "limit");
  });

  await step("a call is tried as the grant: first the decision, and then the real result", async () => {
    await screen("Grants");
    await link("agent").click();
    await link("Try a call").click();
    await field("Tool").selectOption("get-sum");
    await field("b").fill("2");
    for (const [amount, answer] of [["many", "Enter a number"], ["101", "It would exceed a limit"], ["100", "The policy allows this call"]]) {
      await field("a").fill(amount);
      await button("Show the decision").click();
      await shown(answer);
    }
    await inspect();
    // This takes the whole budget, so the decision has spent none of it.
    await button("Make the real call").click();
    await shown("The sum of 100 and 2 is 102");
    await inspect();
  });

  await step("a pasted command is refused, with the setting that would allow it", async () => {
    await newServer("local");
    await page.getByRole("textbox", { name: "URL" }).fill(COMMAND_LINE);
    await button("Add server").click();
    assert.equal(await page.locator("[name=command][aria-invalid]").inputValue(), COMMAND_LINE);
    await shown("commands_from_cluster: true");
    await inspect();
  });

  await step("a page of another port can neither frame the dashboard nor submit its forms", async () => {
    await screen("Overview");
    const [base, token] = [page.url(), await page.locator("[name=form_token]").first().inputValue()];
    const fields = Object.entries({ form_token: token, what: "all", reason: "foreign" }).map(([name, value]) => `<input name=${name} value=${value}>`);
    const markup = `<iframe src="${base}"></iframe><form method=post action="${base}stop">${fields.join("")}<button>Go</button></form>`;
    const foreign = await context.newPage();
    await foreign.goto(await serve((_, response) => response.setHeader("Content-Type", "text/html").end(markup)));
    assert.equal(await foreign.frames()[1].getByText("Overview").count(), 0);
    await foreign.getByRole("button").click();
    await foreign.getByText("answers only its own pages").waitFor();
    await foreign.close();
    await page.reload();
    assert.equal(await page.getByText("is stopped").count(), 0);
  });

  await step("a refused form says why, and a page that is not updated is not called live", async () => {
    await screen("Status");
    await heading("Status");
    await page.locator(".live").waitFor();
    await page.getByRole("heading", { level: 1 }).selectText();
    await page.locator(".live").waitFor({ state: "hidden" });
    await page.evaluate(() => getSelection().empty());
    await page.locator(".live").waitFor();

    await page.route("**/cluster/backup", (route) => route.continue({ postData: "form_token=old" }), { times: 1 });
    await button("Back up").click();
    await shown("This form is not from your present session");
    assert.ok(await page.locator("#signed-out").isHidden());
    assert.ok(complaints.splice(0).every((complaint) => complaint.includes("status of 403")));
    await button("Back up").click();
    await heading("The backup is made");
    assert.ok(await page.locator("#refused").isHidden());
    await inspect();
  });

  await step("a hidden tab asks for nothing, and a page says when the gateway is gone", async () => {
    await screen("Approvals");
    await heading("Approvals");
    await refreshed();
    // Counted in the page: a request that began before the tab was hidden may be reported here after it.
    const asked = await page.evaluate(async () => {
      const real = window.fetch;
      let count = 0;
      window.fetch = (...given) => ((count += 1), real(...given));
      Object.defineProperty(document, "hidden", { value: true, configurable: true });
      await new Promise((resume) => setTimeout(resume, 2_500));
      Object.defineProperty(document, "hidden", { value: false, configurable: true });
      return count;
    });
    assert.equal(asked, 0);
    await client.close();
    await gateway.stop();
    await shown("The gateway does not answer");
    await page.locator(".live").waitFor({ state: "hidden" });
    await page.goto("about:blank");
    assert.ok(complaints.splice(0).every((complaint) => complaint.includes("net::ERR_")));
  });
}

async function withCommandsAndPeople() {
  const secret = randomUUID();
  const [provider, openUrl, guardedUrl] = await Promise.all([identityProvider(), referenceServer(), referenceServer(secret)]);
  const gateway = await startGateway({
    cluster: { commands_from_cluster: true },
    auth: provider.auth,
    servers: { everything: { url: openUrl } },
    policies: { open: { inline: { version: "1", default: "allow" } } },
    grants: [{ id: "staff", who: "everyone", servers: { everything: "open" } }],
  });
  const lacksSecret = async () => assert.ok(!(await page.content()).includes(secret), await page.title());
  /** The server's page lists its tools, which takes the secret, and its document has that secret only in sealed form. */
  async function usesSealedSecret() {
    await shown("get-sum");
    await lacksSecret();
    await link("Change").click();
    assert.match(await field("Document").inputValue(), /sealed:/);
    await lacksSecret();
  }

  await step("a pasted command is started where commands are allowed", async () => {
    await page.goto(gateway.link());
    await newServer("local");
    await page.getByRole("radio", { name: "Command" }).check();
    await page.getByRole("textbox", { name: "Command" }).fill(COMMAND_LINE);
    await page.getByRole("checkbox", { name: "gateway's own user" }).check();
    await button("Add server").click();
    await heading("local");
    await shown(/^echo$/);
  });

  await step("a client's block adds each of its servers", async () => {
    const mcpServers = { docs: { type: "http", url: openUrl }, crm: { url: guardedUrl, headers: { Authorization: `Bearer ${secret}` } } };
    await newServer("");
    await page.getByRole("radio", { name: "YAML or JSON" }).check();
    await field("Document").fill(JSON.stringify({ mcpServers }, null, 2));
    await inspect();
    await button("Add server").click();
    await link("docs").waitFor();
    await link("crm").click();
    await usesSealedSecret();
  });

  await step("a secret that is entered reaches the server, and no page", async () => {
    await newServer("billing");
    await page.getByRole("textbox", { name: "URL" }).fill(guardedUrl);
    await page.getByRole("radio", { name: "Enter it" }).check();
    await field("The secret").fill(secret);
    await button("Test the connection").click();
    await shown("It answered in");
    await lacksSecret();
    await inspect();
    await button("Add server").click();
    await usesSealedSecret();
  });

  await step("a person is revoked, and another of the same grant is not", async () => {
    const visit = async (subject) => {
      const client = await connect({ url: `${gateway.origin}/mcp/everything`, headers: { Authorization: `Bearer ${provider.token(subject)}` } });
      await client.close();
    };
    await Promise.all([visit("contractor"), visit("employee")]);
    const row = page.getByRole("row", { name: "contractor" });
    await screen("Access");
    await page.getByLabel("Server").selectOption("everything");
    await row.getByText("yes", { exact: true }).waitFor();
    await inspect();
    await screen("People");
    await heading("People");
    await row.getByRole("button", { name: "Revoke" }).click();
    await page.getByRole("dialog").getByRole("button", { name: "Revoke", exact: true }).click();
    await row.getByRole("link", { name: "revoked", exact: true }).waitFor();
    await inspect();
    await assert.rejects(visit("contractor"), { code: 403 });
    await visit("employee");
  });

  await step("a person's page makes an exception, which gives them a further server", async () => {
    const visit = () => connect({ url: `${gateway.origin}/mcp/docs`, headers: { Authorization: `Bearer ${provider.token("employee")}` } });
    await assert.rejects(visit(), { code: 403 });
    await link("employee").click();
    await link("Make an exception").click();
    await heading("Make an exception");
    await page.getByLabel(/^Server/).selectOption("docs");
    await page.getByLabel("Policy there").selectOption("open");
    await field("Reason").fill("Texts for the launch");
    await inspect();
    await button("Make the exception").click();
    await heading("employee");
    await shown("Texts for the launch");
    await inspect();
    await (await visit()).close();
  });
  await page.goto("about:blank");
  await gateway.stop();
}

async function inTheDemo() {
  const running = await demo();
  await step("the demo is alive as soon as it is opened", async () => {
    await page.goto(running.link);
    await inPlace(async () => {
      await shown("Charge over $200");
      await page.getByRole("img", { name: "100% used" }).first().waitFor();
    });
  });
  await step("a changed definition is read and accepted", async () => {
    await link("Review the changes of mail").click();
    await heading("Definitions of mail");
    await page.locator(".diff ins").first().waitFor();
    await inspect();
    await button("Accept").click();
    await shown("No change is waiting");
  });
  await step("every screen with a fleet in it", async () => {
    for (const name of ["Overview", "Servers", "Policies", "Grants", "People", "Access", "Approvals", "Status"]) {
      await screen(name);
      await heading(name);
      await inspect();
    }
    await button("Sign out").click();
    await heading("Sign in");
    await inspect();
    await page.goto(running.link);
    await heading("Overview");
  });
  await page.goto("about:blank");
  await running.stop();
}

async function onALaptop() {
  const running = await laptop();
  const remove = async (id) => (await running.client.callTool({ name: "delete_customer", arguments: { customer_id: id } }))._meta?.["dev.tollgate/denial"];
  await step("a call that waits on a laptop is allowed for good", async () => {
    await page.goto(running.link);
    await heading("Today");
    const waiting = remove("c1");
    await link("Review delete_customer").click();
    await heading("Approval");
    await inspect();
    await button("Always allow this call").click();
    await shown("no longer asks about exactly these arguments");
    assert.deepEqual([await waiting, await remove("c1")], [undefined, undefined]);
  });
  await step("a tool is denied on the page of its server", async () => {
    await screen("Servers");
    await heading("Servers");
    await inspect();
    await link("crm").click();
    const choice = page.getByRole("group", { name: "What happens to delete_customer" });
    await choice.getByRole("button", { name: "Asks", pressed: true }).waitFor();
    await inPlace(async () => {
      await choice.getByRole("button", { name: "Denied" }).click();
      await choice.getByRole("button", { name: "Denied", pressed: true }).waitFor();
    });
    assert.ok(await remove("c1"));
    await inspect();
    await screen("Today");
    await shown("Claude Code in shop");
    await inspect();
  });
  await page.goto("about:blank");
  await running.stop();
}

try {
  await fromAnEmptyGateway();
  await withCommandsAndPeople();
  await inTheDemo();
  await onALaptop();
} catch (error) {
  console.error(error);
  await page.screenshot({ path: join(process.env.PACKAGES, "failed.png"), fullPage: true });
  process.exitCode = 1;
}
await browser.close();
process.exit();
