// What people do in the console of `ottla dev`, from the click to the result.
const { once } = require("node:events");
const fs = require("node:fs");
const net = require("node:net");
const { after, afterEach, before, test } = require("node:test");
const { assert, avro, background, checkQuality, cleanUp, openPage, request, run, startDev, stop, until, untilShown } =
  require("./harness");

let dev, page, taken;

before(async () => {
  taken = net.createServer().listen(0, "127.0.0.1");
  await once(taken, "listening");
  const authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
  const configs = ["--config", authorizer, "--config", "super.users=User:ANONYMOUS"];
  dev = await startDev("--console-port", String(taken.address().port), ...configs);
  page = await openPage(dev.console, { permissions: ["clipboard-read", "clipboard-write"] });
});
afterEach(() => assert.deepEqual(page.errors.splice(0), []));
after(() => taken.close() && cleanUp());

const fill = (fields) => page.fillForm(fields);
const done = (text) => page.announces(text);
const rows = () => page.locator("#records tbody tr");
const untilRows = (count) => until(async () => (await rows().count()) === count);
const values = (topic) => dev.ottla(["consume", topic, "--from-beginning", "--exit-at-end", "--format", "%k %h %s\\n"]);

// Runs the command that the form shows, once that contains `text`.
async function runShown(text, more = "") {
  await page.shows(text, "#preview .command");
  run("bash", ["-ec", `set -o pipefail; ${await page.locator("#preview .command code").innerText()} ${more}`]);
}

test("a busy port does not stop `ottla dev`", () => {
  assert.match(dev.console, /^http:\/\/127\.0\.0\.1:\d+$/);
  assert.notEqual(Number(new URL(dev.console).port), taken.address().port);
});

test("create a topic, change its config, add partitions", async () => {
  await page.goto("/topics");
  await page.follow("Create topic");
  await fill({ name: "no spaces" });
  await page.locator("#preview .note.warning").waitFor();
  await fill({ name: "orders", partitions: "2", configs: "retention.ms=1d" });
  await page.shows("topics create orders --partitions 2 --config retention.ms=86400000");
  await page.push("Create topic");
  await done("Created topic orders");
  await page.waitForURL(`${dev.console}/topics/orders`);
  await page.follow("Configs");
  await page.locator("tr", { hasText: /^retention\.ms/ }).getByRole("link", { name: "Edit" }).click();
  await fill({ value: "3d" });
  await runShown("retention.ms=259200000");
  await fill({ value: "2d" });
  await page.push("Save");
  await done("Set retention.ms to 172800000");
  await until(() => dev.ottla(["configs", "describe", "topic", "orders"]).includes("172800000"));
  await page.follow("Partitions");
  await page.follow("Add partitions");
  await page.push("Add partitions");
  await done("now has 3 partitions");
});

test("produce, resend, and edit and resend", async () => {
  await page.goto("/topics/orders");
  await page.follow("Produce");
  await fill({ key: "k1", value: "it's\ntwo lines", headers: "trace=a=b", partition: "0" });
  await runShown("--partition 0");
  await page.push("Produce");
  await done("Wrote offset 1 of orders-0");
  await page.follow("Resend");
  await fill({ partition: "0" });
  await runShown("produce orders --partition 0");
  await page.push("Resend");
  await done("Wrote offset 3 of orders-0");
  assert.equal(values("orders"), "k1 trace=a=b it's\ntwo lines\n".repeat(4));
  await page.follow("Edit and resend");
  assert.equal(await page.locator("[name=value]").inputValue(), "it's\ntwo lines");
  await fill({ format: "null", partition: "0" });
  await runShown("--partition 0 --whole --tombstone");
  await page.push("Produce");
  await done("Wrote offset 5 of orders-0");
  await page.goto("/topics/orders?q=value:null");
  await page.shows("2 hits");
});

test("browse, search, open a record, export", async () => {
  dev.ottla(["topics", "create", "events", "--partitions", "1"]);
  const lines = Array.from({ length: 120 }, (_, n) => `key${n}:{"n":${n},"id":9007199254740993,"city":"K\\u00f6ln ${n}"}\n`);
  dev.ottla(["produce", "events", "-K", ":"], lines.join(""));
  await page.goto("/topics/events");
  assert.equal(await rows().count(), 50);
  assert.match(await rows().first().innerText(), /key119.*9007199254740993/s);
  await page.follow("Older records");
  await page.shows("key69");
  await page.goBack();
  await page.shows("key119");
  for (const [query, count, first] of [["value.n>=117", 3, "key119"], ['"Köln 42"', 1, "key42"], ["offset<=7 since:1h", 8, "key7"]]) {
    await page.keyboard.press("/");
    await page.getByLabel("Search records").fill(query);
    await page.keyboard.press("Enter");
    await page.shows(`${count} hit`, "#progress");
    await untilRows(count);
    assert.ok((await rows().first().innerText()).includes(first));
  }
  await page.keyboard.press("j");
  await page.keyboard.press("Enter");
  await page.shows("Partition 0, offset 7", "#panel");
  await page.keyboard.press("j");
  await page.shows("Partition 0, offset 6", "#panel");
  assert.equal(page.url(), `${dev.console}/topics/events/0/6`);
  await checkQuality(page);
  await page.push("Copy the value");
  await until(async () => (await page.evaluate(() => navigator.clipboard.readText())) === lines[6].slice(5, -1));
  await page.keyboard.press("Escape");
  await page.locator("#panel").waitFor({ state: "detached" });
  assert.match(page.url(), /q=offset/);
  await page.getByText("Export").click();
  const [download] = await Promise.all([page.waitForEvent("download"), page.follow("All matches as JSON lines")]);
  const exported = fs.readFileSync(await download.path(), "utf8").trim().split("\n").map((line) => JSON.parse(line));
  assert.deepEqual(exported.map((it) => `${it.key}:${it.value}\n`), lines.slice(0, 8).reverse());
  await page.getByLabel("Search records").press("ArrowUp");
  assert.equal(await page.getByLabel("Search records").inputValue(), '"Köln 42"');
  await untilShown(`${dev.console}/topics/events`, 'id="histogram"');
  await page.goto("/topics/events");
  const counts = await until(async () => {
    const titles = await page.locator("#histogram title").allTextContents();
    return titles.length > 0 && titles.map((title) => parseInt(title));
  });
  assert.equal(counts.reduce((sum, count) => sum + count), 120);
  await page.locator("#histogram a").first().click();
  await page.shows(`${Math.min(counts[0], 50)} hit`, "#progress");
  await page.goto("/topics/events?q=key:nobody");
  await page.shows("The whole range was searched: 120 offsets");
  await page.shows('The filter was read as: the key is exactly "nobody"');
  await page.goto("/topics/events?q=(");
  await page.shows("Invalid request");
});

test("the live tail shows new records, and counts those it skips", async () => {
  await page.goto("/topics/events");
  await page.follow("Live");
  await page.shows("0 new records");
  dev.ottla(["produce", "events"], "fresh\n");
  await page.shows("fresh");
  await page.push("Pause");
  dev.ottla(["produce", "events"], "a\nb\n");
  await page.shows("2 not shown");
  assert.equal(await rows().count(), 1);
});

test("register schemas, compare them, produce with one", async () => {
  const id = { name: "id", type: "long" };
  await page.goto("/schemas");
  await page.follow("Register schema");
  await fill({ subject: "orders-value", schema: avro(id) });
  await page.push("Register");
  await done("version 1 of orders-value");
  await page.follow("New version");
  await fill({ schema: avro(id, { name: "note", type: "string" }) });
  await page.shows("not compatible");
  await fill({ schema: avro(id, { name: "note", type: "string", default: "" }) });
  await runShown('"default"');
  await page.push("Register");
  await done("version 2 of orders-value");
  assert.match((await page.locator("ins").allInnerTexts()).join(), /"note"/);
  await page.getByLabel("Version", { exact: true }).selectOption("1");
  await until(async () => page.url().endsWith("version=1") && (await page.locator("ins").count()) === 0);
  await page.goto("/change/produce?topic=orders");
  await fill({ value: '{"id": "seven"}' });
  await page.shows(/field id/i, "#preview");
  await fill({ value: '{"id": -9223372036854775808}' });
  await runShown("--schema orders-value");
  await page.push("Produce");
  await page.shows("-9223372036854775808", "#record");
  await page.follow("Schema 2");
  await page.follow("Delete");
  await fill({ confirm: "orders-value" });
  await page.push("Delete subject");
  await page.shows("No schemas yet");
});

test("reset the offsets of a group, and delete it", async () => {
  dev.ottla(["consume", "events", "--group", "billing", "--from-beginning", "--exit-at-end"]);
  await untilShown(`${dev.console}/groups/billing`, "Caught up");
  await page.goto("/groups/billing");
  await page.follow("Reset offsets");
  await fill({ to: "shift", value: "-23" });
  await runShown("--to=-23 --execute");
  await fill({ value: "-10" });
  await page.shows("--to=-10");
  await page.shows("the group repeats up to 10 records");
  await page.push("Reset offsets");
  await done("Reset 1 offset of group billing");
  await until(async () => (await page.locator(".figure dd").first().innerText()) === "33");
  await page.follow("90");
  await page.shows("33 hits");
  await page.goto("/change/delete-group?group=billing");
  await fill({ confirm: "billing" });
  await page.push("Delete group");
  await page.shows("No groups yet");
});

test("deleting a topic asks for its name, and can be undone", async () => {
  await page.goto("/change/delete-topic?topic=events&confirm=events");
  assert.equal(await page.locator("[name=confirm]").inputValue(), "");
  await fill({ confirm: "event" });
  await page.push("Delete topic");
  await page.shows("Nothing was changed");
  await page.expectStatus(422);
  await fill({ confirm: "events" });
  await page.push("Delete topic");
  await done("Deleted topic events");
  await page.follow("Deleted topics");
  await page.follow("Restore");
  await page.push("Restore topic");
  await done("Restored topic events");
  await untilShown(`${dev.console}/topics/events`, "key119");
  dev.ottla(["topics", "delete", "orders"]);
  await page.goto("/deleted-topics");
  await page.follow("Purge");
  await fill({ confirm: "orders" });
  await page.push("Purge topic");
  await page.shows("No deleted topics");
});

test("abort a transaction", async () => {
  const producer = background(...dev.flags, "produce", "events", "--transactional-id", "open-1", "--transaction-timeout-ms", "600000");
  producer.stdin.write("undecided\n");
  await untilShown(`${dev.console}/topics/events`, "undecided");
  await untilShown(`${dev.console}/transactions/open-1`, ">events<");
  await page.goto("/transactions");
  await page.follow("open-1");
  await page.follow("Abort");
  await fill({ confirm: "open-1" });
  await page.push("Abort");
  await done("Aborted the transaction");
  await stop(producer);
  assert.doesNotMatch((await request(`${dev.console}/topics/events?committed=true`)).text, /undecided/);
});

test("users, ACLs and quotas", async () => {
  await page.goto("/change/set-user");
  await fill({ user: "alice", password: "correct horse" });
  await page.shows("users set alice");
  assert.doesNotMatch(await page.content(), /correct horse/);
  await page.push("Create user");
  await page.shows("SCRAM-SHA-512");
  await page.goto("/change/add-acl");
  await fill({ principal: "alice", operation: "Write", name: "team-", pattern: "Prefixed" });
  await runShown("--prefix");
  await fill({ operation: "Read" });
  await page.push("Add ACL");
  await until(async () => (await page.locator("tbody tr").count()) === 2);
  await page.follow("Remove");
  await runShown("acls remove", "--yes");
  await page.goto("/acls");
  await page.follow("Remove");
  await fill({ confirm: "User:alice" });
  await page.push("Remove ACL");
  await page.shows("No ACLs yet");
  await page.goto("/change/set-quota");
  await fill({ user: "alice", "client-id": "<default>", value: "1000" });
  await runShown("--client-id-default");
  await fill({ value: "2000" });
  await page.push("Save");
  await page.shows("2.0 kB/s");
  await page.follow("Edit");
  await page.getByLabel("Remove the quota").check();
  await page.push("Save");
  await page.shows("No quotas");
  await page.goto("/change/delete-user?user=alice");
  await fill({ confirm: "alice" });
  await page.push("Delete user");
  await page.shows("No users yet");
});

test("lists filter, sort and page; a refresh moves neither rows nor the focus", async () => {
  const names = Array.from({ length: 55 }, (_, n) => `many-${String(n).padStart(2, "0")}`);
  names.forEach((name) => dev.ottla(["topics", "create", name, "--partitions", "1"]));
  await untilShown(`${dev.console}/topics?q=many-54`, "/topics/many-54");
  const first = () => page.locator("tbody tr a").first().innerText();
  await page.goto("/topics?q=MANY");
  await page.follow("Next");
  await page.shows("51–55 of 55");
  await page.follow("Topic");
  await until(async () => (await first()) === "many-54");
  await page.goto("/topics?sort=-offsets");
  await page.getByLabel("Filter topics").fill("many-1");
  await until(async () => (await page.locator("tbody tr").count()) === 10);
  assert.match(page.url(), /q=many-1&sort=-offsets$/);
  dev.ottla(["produce", "many-15"], "x\n".repeat(1234));
  await page.shows("1,234");
  assert.equal(await first(), "many-10");
  assert.equal(await page.evaluate(() => document.activeElement.value), "many-1");
  await page.reload();
  assert.equal(await first(), "many-15");
});

test("keys and the theme", async () => {
  await page.keyboard.press("Control+k");
  await page.keyboard.type("many-4");
  await page.shows("many-41", "#found");
  await until(async () => (await page.locator("#found a").first().innerText()).startsWith("many-40"));
  await checkQuality(page);
  await page.keyboard.press("ArrowDown");
  await page.keyboard.press("Enter");
  await page.waitForURL("**/topics/many-41");
  await page.keyboard.press("?");
  await page.shows("Next and previous row", "#keys");
  await page.keyboard.press("Escape");
  await page.push("Light or dark");
  await page.reload();
  assert.equal(await page.evaluate(() => getComputedStyle(document.documentElement).colorScheme), "dark");
});

test("a page says so when the console is gone", async () => {
  await stop(dev.child);
  await page.locator("body.offline").waitFor();
  await page.goto("about:blank");
  page.errors.length = 0;
});

test("from a problem on the overview to its cause and the record", async () => {
  page = await openPage((await startDev("--demo")).console);
  await page.goto("/");
  const problem = page.locator(".problems li", { hasText: "Poison record" });
  await problem.waitFor({ timeout: 240_000 });
  // A further problem moves the plots away from the pointer.
  await until(async () => {
    await page.locator(".plot svg").first().hover();
    return (await page.locator(".plot .cursor[d^=M]").count()) === 3;
  });
  await checkQuality(page);
  await problem.getByRole("link", { name: "Why?" }).click();
  await page.shows(/ottla -b 127\.0\.0\.1:\d+ groups reset fraud-check/);
  await checkQuality(page);
  await page.follow("Show the record");
  await page.locator("#record").waitFor();
});
