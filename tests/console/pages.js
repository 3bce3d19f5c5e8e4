// Every page: empty, with data, on a phone in the dark, and with the cluster gone.
const { after, before, test } = require("node:test");
const { assert, avro, background, checkFit, checkQuality, cleanUp, openPage, startConsole, startDev, stop, until, untilShown } =
  require("./harness");

// The path, and what the page says without data and with data.
const SECTIONS = [
  ["/", "No topics yet", "Busiest topics"],
  ["/topics", "No topics yet", "orders"],
  ["/groups", "No groups yet", "billing"],
  ["/schemas", "No schemas yet", "orders-value"],
  ["/transactions", "No transactions yet", "payments-1"],
  ["/brokers", "Broker 1", "Directory", "Healing: plan only"],
  ["/coordinators", "Leader", "Member 1"],
  ["/deleted-topics", "No deleted topics", "mistake"],
  ["/users", "No users yet", "alice"],
  ["/acls", "No ACLs yet", "User:alice"],
  ["/quotas", "No quotas", "producer_byte_rate"],
];
const DETAILS = [
  ["/topics/orders", "9007199254740993"],
  ["/topics/orders?q=value.id>1", "offsets searched"],
  ["/topics/orders?order=live", "0 new records"],
  ["/topics/orders?column=value.id&column=header.trace", "header.trace"],
  ["/topics/unused", "No records yet"],
  ["/topics/orders/partitions", "End offset"],
  ["/topics/orders/clients", "ottla-cli"],
  ["/topics/orders/configs", "retention.ms"],
  ["/topics/orders/0/0", "Schema 1"],
  ["/groups/billing", "Caught up"],
  ["/groups/billing/members", "orders 0, 1"],
  ["/groups/workers", "Start offset"],
  ["/groups/workers/configs", "share.delay.header"],
  ["/schemas/orders-value", '"note"'],
  ["/transactions/payments-1", "No open transaction"],
  ["/brokers/1", "Directory"],
  ["/brokers/1/configs", "log.dirs"],
  ["/coordinators/tree?path=/brokers/ids/1", "endpoints"],
  ["/why/group/billing", "In a terminal"],
  ["/why/cluster", "In a terminal"],
  ["/goto?q=ord", "orders"],
  ["/change/reset-offsets?group=billing", "groups reset billing"],
  ["/change/delete-topic?topic=orders", "to confirm"],
  ["/change/empty-topic?topic=orders", "topics trim orders --before end"],
  ["/change/set-compatibility?subject=orders-value&level=NONE", "can break consumers"],
];
const WITH_DATA = [...SECTIONS.map(([path, , text]) => [path, text]), ...DETAILS];
const [DESK, PHONE] = [{ width: 1280, height: 800 }, { width: 360, height: 740 }];

let dev, site, page;

before(async () => {
  const authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
  dev = await startDev("--no-console", "--config", authorizer, "--config", "super.users=User:ANONYMOUS",
    "--config", "share.coordinator.state.topic.num.partitions=1");
  site = (await startConsole("-b", dev.address, "-c", dev.coordinator, "--allow-changes")).console;
  page = await openPage(site);
});
after(cleanUp);

async function visit(page, path, text) {
  await untilShown(site + "/", "Brokers</dt>");
  await until(async () => {
    await page.goto(path);
    if (await page.locator("#stream").count()) await page.shows(text);
    assert.ok((await page.locator("#main").innerText()).includes(text), `${path} lacks ${text}`);
    return true;
  });
}

test("empty pages say how to fill them", async () => {
  for (const [path, text] of SECTIONS) {
    await visit(page, path, text);
    await (["/", "/groups"].includes(path) ? checkQuality(page) : checkFit(page));
  }
});

test("pages with data", async () => {
  const id = { name: "id", type: "long" };
  for (const topic of ["orders", "unused", "mistake", "payments"]) dev.ottla(["topics", "create", topic, "--partitions", "2"]);
  dev.ottla(["schemas", "register", "orders-value", "-"], avro(id));
  dev.ottla(["produce", "orders", "-p", "0", "--schema", "orders-value"], '{"id":9007199254740993}\n');
  dev.ottla(["produce", "orders", "-p", "1", "-k", "k", "-H", "trace=1"], 'text\n{"id":2,"ok":true}\n');
  dev.ottla(["schemas", "register", "orders-value", "-"], avro(id, { name: "note", type: "string", default: "" }));
  dev.ottla(["produce", "payments", "--transactional-id", "payments-1"], "paid\n");
  dev.ottla(["topics", "delete", "mistake"]);
  dev.ottla(["users", "set", "alice", "--generate"]);
  dev.ottla(["acls", "add", "alice", "--producer", "--topic", "orders"]);
  dev.ottla(["quotas", "set", "--user", "alice", "producer_byte_rate=1000"]);
  dev.ottla(["groups", "reset", "workers", "--share", "--topic", "orders", "--to", "latest", "--execute"]);
  background(...dev.flags, "consume", "orders", "--group", "billing", "--from-beginning");
  await untilShown(`${site}/groups/billing`, "Caught up");
  for (const [path, text] of WITH_DATA) {
    await visit(page, path, text);
    await checkQuality(page);
    await page.setViewportSize(PHONE);
    await until(() => checkFit(page).then(() => true));
    await page.setViewportSize(DESK);
  }
});

test("pages on a phone, in the dark", async () => {
  const phone = await openPage(site, { viewport: PHONE, colorScheme: "dark" });
  const checked = ["/", "/groups", "/topics/orders", "/topics/orders/0/0", "/schemas/orders-value", "/why/cluster"];
  for (const [path, text] of WITH_DATA.filter(([path]) => checked.includes(path))) {
    await visit(phone, path, text);
    await checkQuality(phone);
  }
  await phone.push("Menu");
  await phone.follow("Quotas");
  await phone.shows("producer_byte_rate");
  await phone.close();
});

test("the marker of a transaction is no lag", async () => {
  dev.ottla(["consume", "payments", "--group", "ledger", "--from-beginning", "-n", "1"]);
  await visit(page, "/groups", "ledger");
  await until(async () => (await page.locator("tr", { hasText: "ledger" }).locator("td.num").last().innerText()) === "0");
});

test("without the cluster, old data stays with its age", async () => {
  await visit(page, "/topics", "orders");
  await stop(dev.child);
  await page.shows("The cluster does not answer");
  await page.shows(/This data is .* old/);
  await page.shows("orders");
  await checkQuality(page);
  for (const [path] of WITH_DATA) {
    await page.goto(path);
    await page.shows("The cluster does not answer");
    await checkFit(page);
  }
});

test("a console starts without its cluster", async () => {
  const alone = await openPage((await startConsole("-b", dev.address)).console);
  for (const path of ["/", "/topics", "/topics/orders", "/schemas", "/coordinators", "/users"]) {
    await alone.goto(path);
    await alone.shows("Not available");
    await checkFit(alone);
  }
  await checkQuality(alone);
});
