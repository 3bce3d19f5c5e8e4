// Servers, commands and a browser for the console's tests. Whatever a test file starts ends with it.
const assert = require("node:assert/strict");
const { spawn, spawnSync } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");
const os = require("node:os");
const path = require("node:path");
const readline = require("node:readline");
const { chromium } = require("playwright-core");

const PATIENCE_MS = Number(process.env.PATIENCE_S ?? 90) * 1000;
const scratch = fs.mkdtempSync(path.join(os.tmpdir(), "ottla-console-"));
const children = [];
let browser;

process.on("exit", () => {
  children.forEach((child) => child.kill("SIGKILL"));
  fs.rmSync(scratch, { recursive: true, force: true, maxRetries: 5 });
});
process.on("SIGTERM", () => process.exit(1));

async function cleanUp() {
  await browser?.close();
  children.forEach((child) => child.kill("SIGKILL"));
  for (const child of children) assert.doesNotMatch(child.log, /panicked/);
}

// Starts `ottla`, and returns the process.
const background = (...words) => start("ottla", words);

function start(program, words) {
  const child = Object.assign(spawn(program, words), { log: "" });
  child.stderr.on("data", (text) => (child.log += text));
  children.push(child);
  return child;
}

async function server(...words) {
  const child = background(...words, "--json");
  for await (const line of readline.createInterface(child.stdout)) return { ...JSON.parse(line), child };
  throw new Error(`ottla ${words.join(" ")} did not start: ${child.log}`);
}

async function stop(child) {
  child.kill();
  if (child.exitCode === null && child.signalCode === null) await once(child, "exit");
}

function run(program, words, input) {
  const done = spawnSync(program, words, { input, encoding: "utf8", timeout: 2 * PATIENCE_MS });
  assert.equal(done.status, 0, `${program} ${words.join(" ")}: ${done.stderr}`);
  return done.stdout;
}

// `ottla dev` on free ports. Its method `ottla` runs a command against it.
async function startDev(...flags) {
  const dir = fs.mkdtempSync(path.join(scratch, "dev-"));
  const ports = flags.includes("--port") ? [] : ["--port", "0"];
  const dev = await server("dev", "--dir", dir, ...ports, "--coordinator-port", "0", ...flags);
  dev.address = Object.values(dev.brokers)[0];
  dev.flags = dev.command_config ? ["--command-config", dev.command_config] : ["-b", dev.address];
  dev.ottla = (words, input) => run("ottla", [...dev.flags, ...words], input);
  return dev;
}

const freePort = () => Number(run("python3", [path.join(__dirname, "../harness/servers/ports.py"), "1"]));

const startConsole = (...flags) => server("console", "--listen", "127.0.0.1:0", ...flags);

// Repeats `attempt` until it returns something true without throwing.
async function until(attempt) {
  const deadline = Date.now() + PATIENCE_MS;
  for (;;) {
    try {
      const result = await attempt();
      assert.ok(result, `still not true: ${attempt}`);
      return result;
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
    await new Promise((resume) => setTimeout(resume, 400));
  }
}

// A request with exactly these headers. A `form` makes it a POST.
function request(url, { form, headers = {}, method = form ? "POST" : "GET" } = {}) {
  return new Promise((resolve, reject) => {
    const sent = http.request(url, { method, headers, agent: false }, (answer) => {
      const chunks = [];
      answer.on("data", (chunk) => chunks.push(chunk)).on("error", reject);
      answer.on("end", () => {
        const bytes = Buffer.concat(chunks);
        resolve({ status: answer.statusCode, headers: answer.headers, bytes, text: bytes.toString() });
      });
    });
    sent.on("error", reject).end(form && new URLSearchParams(form).toString());
  });
}

// Waits until the console's snapshot has caught up.
const untilShown = (url, text) => until(async () => (await request(url)).text.includes(text));

// A page that collects the errors of the browser's log in `errors`.
async function openPage(baseURL, options = {}) {
  browser ??= await chromium.launch({ executablePath: process.env.CHROMIUM, args: ["--disable-gpu", "--disable-quic"] });
  const context = await browser.newContext({ baseURL, viewport: { width: 1280, height: 800 }, ...options });
  context.setDefaultTimeout(PATIENCE_MS);
  const page = Object.assign(await context.newPage(), { errors: [] });
  page.on("pageerror", (error) => page.errors.push(String(error)));
  page.on("console", (message) => message.type() === "error" && page.errors.push(`${page.url()}: ${message.text()}`));
  page.on("dialog", (dialog) => page.errors.push(`a script ran: ${dialog.message()}`) && dialog.dismiss());
  page.shows = (text, within = "#main") => page.locator(within).getByText(text).locator("visible=true").first().waitFor();
  // A toast goes after some seconds, which a busy machine may spend on other things.
  await page.addInitScript(() => addEventListener("DOMContentLoaded", () => (window.lastToast = document.querySelector("#toast")?.textContent)));
  page.announces = (text) => until(async () => assert.ok((await page.evaluate(() => window.lastToast)).includes(text), `no toast says ${text}`) ?? true);
  page.fillForm = async (fields) => {
    for (const [name, value] of Object.entries(fields)) {
      const field = page.locator(`#change [name=${name}]`);
      await ((await field.evaluate((it) => it.tagName)) === "SELECT" ? field.selectOption(value) : field.fill(value));
    }
  };
  page.push = (name) => page.getByRole("button", { name, exact: true }).click();
  page.follow = (name) => page.getByRole("link", { name, exact: true }).first().click();
  // The browser logs every answer with such a status.
  page.expectStatus = async (status) => {
    const index = await until(() => page.errors.findIndex((error) => error.includes(`status of ${status}`)) + 1);
    page.errors.splice(index - 1, 1);
  };
  return page;
}

// No serious finding of axe-core, no errors in the log, and nothing wider than the window.
async function checkQuality(page) {
  await page.evaluate(fs.readFileSync(require.resolve("axe-core/axe.min.js"), "utf8"));
  const findings = await page.evaluate(async () => {
    const { violations } = await axe.run({ resultTypes: ["violations"], preload: false });
    const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
    return serious.map(({ id, nodes }) => `${id}: ${nodes[0].html.slice(0, 200)}: ${nodes[0].failureSummary}`);
  });
  assert.deepEqual(findings, [], page.url());
  await checkFit(page);
}

async function checkFit(page) {
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${page.url()} is too wide`);
  assert.deepEqual(page.errors, []);
}

function file(name, content) {
  fs.writeFileSync(path.join(scratch, name), content);
  return path.join(scratch, name);
}

const avro = (...fields) => JSON.stringify({ type: "record", name: "Order", fields });

module.exports = {
  assert, avro, background, checkFit, checkQuality, cleanUp, file, openPage, request, run, scratch, start,
  freePort, startConsole, startDev, stop, until, untilShown,
};
