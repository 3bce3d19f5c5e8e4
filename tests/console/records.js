// What the console writes and exports has the bytes, the type and the partition of what it has read.
const { after, afterEach, before, test } = require("node:test");
const { assert, avro, cleanUp, file, openPage, request, startDev, untilShown } = require("./harness");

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
