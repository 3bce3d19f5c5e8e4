// The console shows the topics, records and groups of Apache Kafka, and says what only Ottla has.
const { spawnSync } = require("node:child_process");
const path = require("node:path");
const { after, test } = require("node:test");
const { assert, checkFit, cleanUp, openPage, run, scratch, startConsole, until, untilShown } = require("./harness");

const kafka = path.join(__dirname, "../compat/java/kafka");
const dir = path.join(scratch, "kafka");

after(() => {
  spawnSync(kafka, ["stop", dir]);
  return cleanUp();
});

test("Apache Kafka", async () => {
  const port = run("python3", [path.join(__dirname, "../harness/servers/ports.py"), "1"]).trim();
  const started = spawnSync(kafka, ["start", port, dir, "group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1"], { encoding: "utf8" });
  assert.equal(started.status, 0, started.stderr);
  const ottla = (words, input) => run("ottla", ["-b", `127.0.0.1:${port}`, ...words], input);
  ottla(["topics", "create", "orders", "--partitions", "2"]);
  ottla(["produce", "orders", "-K", ":", "-p", "0"], Array.from({ length: 30 }, (_, n) => `key${n}:{"total":${n}}\n`).join(""));
  ottla(["consume", "orders", "--group", "billing", "--from-beginning", "-n", "10"]);
  const site = (await startConsole("-b", `127.0.0.1:${port}`, "--allow-changes")).console;
  await untilShown(`${site}/groups`, "billing");
  const page = await openPage(site);
  for (const [path, text] of [
    ["/", "Busiest topics"],
    ["/topics", "orders"],
    ["/topics/orders", "key29"],
    ["/topics/orders?q=value.total>26", "3 hits"],
    ["/topics/orders?q=key:key7", "in the console"],
    ["/topics/orders/0/7", "key7"],
    ["/topics/orders/partitions", "In sync"],
    ["/topics/orders/clients", "Only Ottla"],
    ["/topics/orders/configs", "cleanup.policy"],
    ["/brokers", "Directory"],
    ["/transactions", "No transactions yet"],
    ["/schemas", "no schema registry"],
    ["/deleted-topics", "Not available"],
    ["/coordinators", "--coordinators"],
    ["/acls", "ACLs are off"],
    ["/why/group/billing", "In a terminal"],
    ["/change/delete-topic?topic=orders", "gone for good"],
    ["/groups/billing", "orders"],
  ]) {
    await page.goto(path);
    await page.shows(text);
    await checkFit(page);
  }
  const lag = () => page.locator(".figure dd").first().innerText();
  await until(async () => (await lag()) === "20");
  await page.follow("Reset offsets");
  await page.push("Reset offsets");
  await page.announces("Reset");
  await until(async () => (await lag()) === "30");
});
