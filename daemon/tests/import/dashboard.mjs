// One visit to the dashboard at $LINK in Chromium. dashboard.py starts this with `approve TEXT` or `activity`.
import { require } from "../browser/world.mjs";

const [action, text] = process.argv.slice(2);
const browser = await require("playwright-core").chromium.launch({ executablePath: process.env.CHROMIUM });
const page = await browser.newPage();

async function open(name) {
  await page.getByRole("navigation", { name: "Screens" }).getByRole("link", { name }).click();
  await page.getByRole("heading", { level: 1, name }).waitFor();
}

async function approve() {
  await page.locator("#waiting li", { hasText: text }).getByRole("link", { name: "Review" }).click();
  await page.locator("article", { hasText: text }).getByRole("button", { name: "Approve", exact: true }).click();
  await page.getByText("may be called once").first().waitFor();
}

async function activity() {
  await open("Activity");
  await page.locator(".trail summary").first().waitFor();
  const rows = await page.locator(".trail").evaluate((trail) => {
    const headings = [...trail.querySelector(".trail-head").children].map((cell) => cell.textContent);
    const cells = (row) => headings.map((heading, index) => [heading, row.children[index].innerText]);
    return [...trail.querySelectorAll("summary")].map((row) => Object.fromEntries(cells(row)));
  });
  console.log(JSON.stringify(rows));
}

try {
  await page.goto(process.env.LINK);
  await page.getByRole("heading", { level: 1, name: "Today" }).waitFor();
  await { approve, activity }[action]();
} finally {
  await browser.close();
}
