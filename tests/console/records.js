// What the console writes and exports has the bytes, the type and the partition of what it has read.
const { after, afterEach, before, test } = require("node:test");
const { assert, avro, checkQuality, cleanUp, file, openPage, request, startDev, until, untilShown } = require("./harness");

let dev, page;

before(async () => {
  dev = await startDev();
  page = await openPage(dev.console);
});
afterEach(() => assert.deepEqual(page.errors.splice(0), []));
after(cleanUp);

const fill = (fields) => page.fillForm(fields);
const done = (text) => page.announces(text);

// All records of a partition, as `ottla consume --json` has their bytes.
const bytesOf = (topic, partition = 0) => {
  const lines = dev.ottla(["consume", topic, "-p", String(partition), "-f", "-e", "--json"]).trim().split("\n");
  return lines.map((line) => JSON.parse(line)).map(({ topic, offset, timestamp_ms, ...parts }) => parts);
};

test("an edited copy keeps the type of its event", async () => {
  const event = (name) => ({ type: "record", name, fields: [{ name: "parcel", type: "string" }] });
  const proto = 'syntax = "proto3"; message Sent { string parcel = 1; } message Lost { string parcel = 1; }';
  for (const [topic, name, schema, flags, line] of [
    ["unions", "events.avsc", JSON.stringify([event("Sent"), event("Lost")]), [], (parcel) => ({ Lost: { parcel } })],
    ["messages", "events.proto", proto, ["--message", "Lost"], (parcel) => ({ parcel })],
  ]) {
    dev.ottla(["schemas", "register", `${topic}-value`, file(name, schema)]);
    const produce = (parcel) => dev.ottla(["produce", topic, "--schema", `${topic}-value`, ...flags], JSON.stringify(line(parcel)));
    ["p1", "p2"].forEach(produce);
    await untilShown(`${dev.console}/topics/${topic}`, "p2");
    for (const [parcel, offset] of [["p1", 2], ["p2", 3]]) {
      await page.goto(`/change/produce?topic=${topic}&from_partition=0&from_offset=0`);
      await fill({ value: (await page.locator("[name=value]").inputValue()).replace("p1", parcel) });
      await page.push("Produce");
      await done(`Wrote offset ${offset} of ${topic}-0`);
    }
    assert.deepEqual(bytesOf(topic).slice(2), bytesOf(topic).slice(0, 2));
  }
});

test("a copy and a tombstone reach their key, and an export can be produced again", async () => {
  dev.ottla(["topics", "create", "members", "restored", "--partitions", "2"]);
  dev.ottla(["schemas", "register", "members-key", file("key.avsc", avro({ name: "id", type: "int" }))]);
  const produce = (topic, ...flags) => dev.ottla(["produce", topic, "--key-schema", "members-key", "-k", '{"id":70}', ...flags], "Ann");
  // Another client's hash has put the key where ours would not.
  dev.ottla(["topics", "create", "hashed", "--partitions", "2"]);
  produce("hashed");
  const partition = 1 - Number(dev.ottla(["search", "hashed", "--format", "%p"]));
  produce("members", "--partition", String(partition), "--header", "trace=1");
  await untilShown(`${dev.console}/topics/members`, "Ann");
  await page.goto(`/change/resend?topic=members&from_partition=${partition}&from_offset=0`);
  await page.push("Resend");
  await done(`Wrote offset 1 of members-${partition}`);
  await page.goto("/change/produce?topic=members");
  await fill({ key: '{"id": 71}', format: "null" });
  await page.shows("the tombstone deletes nothing");
  await fill({ key: '{"id": 70}' });
  await page.shows(`tombstone in partition ${partition}`);
  await page.push("Produce");
  await done(`Wrote offset 2 of members-${partition}`);
  const [first, copy, tombstone] = bytesOf("members", partition);
  assert.deepEqual([copy, tombstone], [first, { key_base64: first.key_base64, partition, value: null }]);

  const { text } = await request(`${dev.console}/topics/members/export?order=oldest`);
  assert.deepEqual(JSON.parse(text.split("\n")[0]).key, { id: 70 });
  dev.ottla(["produce", "restored", "--input-format", "json"], text);
  assert.deepEqual(bytesOf("restored", partition), [first, copy, tombstone]);
});

test("keys are shown with a decoder of one's choice", async () => {
  dev.ottla(["produce", "counters", "--key-encoding", "long", "--key", "1234567890123"], "tally");
  await untilShown(`${dev.console}/topics/counters`, "tally");
  await page.goto("/topics/counters");
  await page.getByText("Decode", { exact: true }).click();
  await page.locator("[name=keys]").selectOption("long");
  await page.shows("1234567890123", "#records");
  await page.locator("#records tbody tr").first().click();
  await page.shows("1234567890123", "#panel");
});

test("fields become columns with all their digits, also in a search and the live tail", async () => {
  const markup = "<img src=x onerror=alert(1)>";
  const sale = (id) => `{"pad":"${"x".repeat(500)}","id":${id},"total":12345678901234567890.10,"${markup}":"${markup}"}`;
  const produce = (id) => dev.ottla(["produce", "sales", "-H", "trace=abc"], sale(id));
  const untilCells = (id) => until(async () => {
    const cells = await page.locator("#records tbody tr:first-child .column").allInnerTexts();
    return assert.deepEqual(cells, [id, "12345678901234567890.10", markup, "abc"]) ?? true;
  });
  produce("9007199254740993");
  await untilShown(`${dev.console}/topics/sales`, "xxx");
  await page.goto("/topics/sales?q=xxx");
  await page.shows("1 hit");
  await page.getByText("Columns", { exact: true }).click();
  for (const name of ["value.id", "value.total", `value.${markup}`]) await page.getByLabel(name).check();
  await checkQuality(page);
  await page.getByLabel("Another field").fill("header.trace");
  await page.push("Apply");
  await untilCells("9007199254740993");
  assert.equal(new URL(page.url()).searchParams.getAll("column").length, 4);

  await page.getByLabel("Search records").fill("");
  await page.keyboard.press("Enter");
  await page.waitForURL((url) => !url.searchParams.has("q"));
  await untilCells("9007199254740993");
  await page.follow("Live");
  await page.shows("0 new records");
  produce("9007199254740995");
  await untilCells("9007199254740995");

  await page.getByText("Columns", { exact: true }).click();
  await page.getByLabel("value.id").uncheck();
  await page.push("Apply");
  await until(async () => (await page.locator("th.column").count()) === 3);
});

test("a column shows a field that a schema decodes, and fits a phone", async () => {
  dev.ottla(["schemas", "register", "bills-value", "-"], avro({ name: "id", type: "long" }));
  dev.ottla(["produce", "bills", "--schema", "bills-value"], '{"id":9223372036854775807}');
  await untilShown(`${dev.console}/topics/bills`, "9223372036854775807");
  const phone = await openPage(dev.console, { viewport: { width: 390, height: 800 } });
  await phone.goto("/topics/bills?column=value.id");
  const cell = phone.locator("td.column");
  assert.equal(await cell.innerText(), "9223372036854775807");
  assert.ok(await cell.evaluate((it) => it.scrollWidth <= it.clientWidth && it.getBoundingClientRect().right <= innerWidth));
  await phone.getByText("Columns", { exact: true }).click();
  await checkQuality(phone);
  await phone.close();
});
