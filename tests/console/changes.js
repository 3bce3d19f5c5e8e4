// Emptying a topic and setting a compatibility level: their results, refusals and partial failures.
const path = require("node:path");
const { after, afterEach, before, test } = require("node:test");
const { assert, avro, background, checkQuality, cleanUp, freePort, openPage, request, run, scratch, startConsole, startDev, stop, until, untilShown } =
  require("./harness");

let dev, site, child, page;

before(async () => {
  dev = await startDev("--no-console");
  ({ console: site, child } = await startConsole("-b", dev.address, "--allow-changes"));
  page = await openPage(site);
});
afterEach(() => assert.deepEqual(page.errors.splice(0), []));
after(cleanUp);

const values = (topic, ...flags) => dev.ottla(["consume", topic, "-f", "-e", ...flags]).trim();
const level = () => dev.ottla(["schemas", "compatibility", "orders-value"]).trim();

async function createWithRecords(topic, ...flags) {
  dev.ottla(["topics", "create", topic, "--partitions", "2", ...flags]);
  for (const partition of ["0", "1"]) dev.ottla(["produce", topic, "-p", partition, "-k", "key"], "old\n");
  await untilShown(`${site}/topics/${topic}`, "2 <small>or fewer");
}

async function empty(confirm) {
  await page.fillForm({ confirm });
  await page.push("Empty topic");
}

test("a topic is emptied only after its name is typed, and stays usable", async () => {
  await createWithRecords("orders", "--config", "cleanup.policy=compact,delete");
  await page.goto("/topics/orders");
  await page.follow("Empty");
  await empty("order");
  await page.shows("type orders to confirm", "#change [role=alert]");
  await page.expectStatus(422);
  assert.equal(values("orders"), "old\nold");
  dev.ottla(["produce", "orders", "-p", "1", "-k", "key"], "late\n");
  await empty("orders");
  await page.announces("Emptied topic orders");
  await page.shows("No records yet");
  dev.ottla(["produce", "orders", "-p", "1", "-k", "key"], "new\n");
  assert.equal(values("orders", "--format", "%o %s"), "2 new");
  await until(() => child.log.includes("Emptied topic orders"));
});

test("compact-only and internal topics are refused", async () => {
  await createWithRecords("table", "--config", "cleanup.policy=compact");
  dev.ottla(["groups", "reset", "readers", "--topic", "table", "--to", "latest", "--execute"]);
  await untilShown(`${site}/topics?internal=true`, "__consumer_offsets");
  for (const [topic, reason] of [["table", "its cleanup.policy is compact"], ["__consumer_offsets", "it is internal"]]) {
    await page.goto(`/change/empty-topic?topic=${topic}`);
    await page.shows(reason);
    await page.expectStatus(400);
    assert.equal(await page.locator("#change").count(), 0);
  }
});

test("a subject gets its own compatibility level, and returns to the default", async () => {
  dev.ottla(["schemas", "register", "orders-value", "-"], avro({ name: "id", type: "long" }));
  const choose = async (level) => {
    await page.goto("/schemas/orders-value");
    await page.follow("Set compatibility");
    await page.fillForm({ level });
  };
  await choose("FULL");
  await page.shows("schemas compatibility orders-value --set FULL");
  await page.push("Save");
  await page.announces("Set the compatibility of orders-value to FULL");
  assert.equal(level(), "FULL");
  await choose("default");
  await page.shows("Default (BACKWARD)", "#preview");
  await page.push("Save");
  await page.announces("to the default");
  await page.shows("BACKWARD default", ".figures");
  dev.ottla(["schemas", "compatibility", "--set", "FORWARD"]);
  assert.equal(level(), "FORWARD");

  dev.ottla(["schemas", "compatibility", "orders-value", "--set", "NONE"]);
  await choose("default");
  await page.shows("curl -X DELETE", "#preview");
  run("bash", ["-ec", await page.locator("#preview .command code").innerText()]);
  assert.equal(level(), "FORWARD");
});

test("a read-only console offers neither change", async () => {
  const reader = (await startConsole("-b", dev.address)).console;
  for (const [shown, change] of [["/topics/orders", "empty-topic?topic=orders"], ["/schemas/orders-value", "set-compatibility?subject=orders-value"]]) {
    await untilShown(reader + shown, "figures");
    assert.doesNotMatch((await request(reader + shown)).text, /\/change\//);
    assert.equal((await request(`${reader}/change/${change}`)).status, 403);
  }
});

test("a partition that cannot be emptied is named in the page and in the log", async () => {
  const flags = ["--id", "2", "--dir", path.join(scratch, "second"), "--listen", `127.0.0.1:${freePort()}`];
  const second = background("broker", ...flags, "--coordinators", dev.coordinator);
  await untilShown(`${site}/brokers`, "Broker 2");
  await createWithRecords("split", "--replication-factor", "1");
  await stop(second);
  await untilShown(`${site}/topics/split`, "1 offline");
  await page.goto("/change/empty-topic?topic=split");
  await page.shows("1 offline partition cannot be emptied");
  await empty("split");
  await page.shows(/Emptied 1 of 2 partitions of topic split. Partition \d may still contain records/);
  await page.expectStatus(422);
  await checkQuality(page);
  await until(() => child.log.includes("Emptied 1 of 2 partitions"));
});
