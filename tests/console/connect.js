// `ottla connectors` and the console's pages, against a real Kafka Connect worker on a secure cluster.
// Every secret here contains "hush". With $SCREENSHOTS it saves pictures of the pages in that folder.
const fs = require("node:fs");
const path = require("node:path");
const { after, before, test } = require("node:test");
const { SINK, assertRefused, attempt, startWorker } = require("./connect-harness");
const { assert, checkQuality, cleanUp, file, freePort, openPage, request, scratch, startConsole, startDev, stop, until } = require("./harness");

// The worker fills in a path that contains the password, and the task repeats it when it fails.
const BROKEN = {
  ...SINK,
  file: "${env:SINK_FILE}",
  kennwort: "hush-1234",
  "connection.url": "jdbc:postgresql://db:5432/shop?user=me&password=hush%405678",
  "connection.uri": "mongodb://me:hush@db/shop",
};
let dev, other, worker, url, site, page;

const tryTo = (words, input) => attempt([...dev.flags, "connectors", "--connect", url, ...words], { input });
const connectors = (words, input) => dev.ottla(["connectors", "--connect", url, ...words], input);
const create = (name, config) => connectors(["create", "-"], JSON.stringify({ name, config }));
const described = (name) => JSON.parse(connectors(["describe", "--json", "--", name]));
const names = () => connectors(["list", "--json"]).split("\n").filter(Boolean).map((line) => JSON.parse(line).name);
const untilTasks = (name, state) => until(() => {
  const found = described(name);
  return found.tasks.length > 0 && found.tasks.every((task) => task.state === state) && found;
});
const produce = (partition, count) => dev.ottla(["produce", "orders", "-p", `${partition}`], "order\n".repeat(count));

async function look(name) {
  if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}.png`, fullPage: true });
  await checkQuality(page);
}

// A list gets no new rows while the pointer is on it.
async function openConnector(name) {
  await until(async () => (await page.goto("/connectors")) && page.getByRole("link", { name, exact: true }).count());
  await page.follow(name);
}

before(async () => {
  [dev, other] = await Promise.all([startDev("--secure", "--no-console"), startDev("--no-console")]);
  dev.ottla(["topics", "create", "orders", "--partitions", "2"]);
  url = `http://127.0.0.1:${freePort()}`;
  const login = fs.readFileSync(dev.command_config, "utf8").split("\n").filter((line) => /^(security|ssl|sasl)\./.test(line));
  process.env.SINK_FILE = path.join(scratch, "hush-1234", "out");
  worker = startWorker(dev, url, [
    "config.providers=env", "config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider",
    ...["", "producer.", "consumer."].flatMap((prefix) => login.map((line) => prefix + line)),
  ]);
  await until(async () => (await request(`${url}/health`)).status === 200);
  site = (await startConsole(...dev.flags, "--shared-login", "--allow-changes", "--connect", url)).console;
  page = await openPage(site);
});
after(cleanUp);

test("a connector is created in the console, paused, resumed and deleted", async () => {
  await page.goto("/");
  await page.follow("Connectors");
  await page.shows("No connectors yet");
  await page.follow("Create connector");
  const config = `name=first\nconnector.class=FileStreamSink\ntopics=orders\nfile=${scratch}/first\ndb.password=hush`;
  await page.fillForm({ config: `${config}\ntasks.max.enforce=hush-hush` });
  await page.shows("db.password", "#preview");
  assert.doesNotMatch(await page.locator("#preview").innerHTML(), /hush/);
  await page.push("Create");
  await page.shows("Invalid value [hidden] for configuration tasks.max.enforce");
  await page.expectStatus(422);
  await look("create");
  await page.fillForm({ config });
  await page.push("Create");
  await page.announces("Created connector first");
  produce(0, 3);
  await until(() => fs.readFileSync(`${scratch}/first`, "utf8") === "order\n".repeat(3));
  for (const [verb, state] of [["Pause", "PAUSED"], ["Resume", "RUNNING"]]) {
    await page.follow(verb);
    await page.push(verb);
    await untilTasks("first", state);
  }
  await page.follow("Delete");
  await page.fillForm({ confirm: "first" });
  await page.push("Delete connector");
  await page.announces("Deleted connector first");
  assert.deepEqual(names(), []);
});

test("an edit keeps hidden values, and shows the worker's errors beside the input", async () => {
  const config = { ...SINK, name: "edited", "db.password": "hush-1234", "db.url": "jdbc:x://db/shop?password=hush" };
  const stored = async () => JSON.parse((await request(`${url}/connectors/edited/config`)).text);
  const text = () => page.locator("[name=config]").inputValue();
  create("edited", config);
  await untilTasks("edited", "RUNNING");
  await page.goto("/connectors/edited");
  await page.follow("Edit config");
  await page.shows("The config is unchanged");
  const masked = JSON.parse(await text());
  const enter = (changes) => page.fillForm({ config: JSON.stringify({ ...masked, ...changes }, null, 2) });
  for (const [changes, reason] of [
    [{ "db.url": "jdbc:x://db/other?[hidden]" }, "contains a mask"],
    [{ "db.url": "jdbc:x://other/shop" }, 'enter these again: "db.password"'],
    [{ "tasks.max": "many" }, "Invalid value many for configuration tasks.max"],
  ]) {
    await enter(changes);
    const typed = await text();
    await page.push("Save");
    await page.shows(reason, "#change [role=alert]");
    await page.expectStatus(422);
    assert.deepEqual([await text(), await stored()], [typed, config]);
    assert.doesNotMatch(await page.content(), /hush/);
  }
  await look("edit");
  await page.setViewportSize({ width: 390, height: 800 });
  await look("edit-narrow");
  await page.setViewportSize({ width: 1280, height: 800 });

  // Another administrator changes the config while the form is open.
  const body = JSON.stringify({ ...config, "tasks.max": "3", "db.password": "hush-5678" });
  await fetch(`${url}/connectors/edited/config`, { method: "PUT", headers: { "content-type": "application/json" }, body });
  await enter({ "tasks.max": "2" });
  await page.push("Save");
  await page.shows("was changed after you opened this form");
  await page.expectStatus(422);
  await page.push("Save");
  await page.announces("Updated connector edited");
  assert.deepEqual(await stored(), { ...config, "tasks.max": "2", "db.password": "hush-5678" });

  await page.follow("Edit config");
  await enter({ "db.password": "hush-new" });
  await page.push("Save");
  await page.waitForURL("**/connectors/edited");
  assert.deepEqual(await stored(), { ...config, "db.password": "hush-new" });
  assert.doesNotMatch(await page.content(), /hush/);
  await page.goto("/connectors");
  connectors(["delete", "edited", "--yes"]);
});

test("the lag of a sink and its tasks is that of its own group", async () => {
  create("orders-sink", { ...SINK, "tasks.max": 2, "consumer.override.group.id": "warehouse" });
  await until(() => {
    const { lag, tasks } = described("orders-sink");
    return lag === 0 && tasks.filter((task) => task.lag === 0).length === 2;
  });
  connectors(["pause", "orders-sink"]);
  await untilTasks("orders-sink", "PAUSED");
  // Partition 1 has no committed offset.
  produce(0, 5);
  produce(1, 7);
  await until(() => {
    const { group, lag, tasks } = described("orders-sink");
    return assert.deepEqual([group, lag, tasks.map((task) => task.lag).sort()], ["warehouse", 12, [5, 7]]) ?? true;
  });
  await page.goto("/connectors/orders-sink");
  await page.shows("12", ".figures");
  await page.shows("warehouse", ".facts");
  await look("sink");
});

test("a failed task is a problem, and shows its cause without secrets", async () => {
  create("broken", BROKEN);
  create("lines", { "connector.class": "FileStreamSource", topic: "orders", file: file("empty", "") });
  const broken = await untilTasks("broken", "FAILED");
  assert.match(broken.tasks[0].trace, /Couldn't find or create file '.*\/\[hidden\]\/out'/);
  assert.equal(broken.config["connection.url"], "jdbc:postgresql://db:5432/shop?[hidden]");
  assert.equal(broken.lag, null);
  // Kafka's parser quotes the word at which it gives up.
  const jaas = "org.apache.kafka.common.security.scram.ScramLoginModule required username=me password=my hushword;";
  create("login", { ...SINK, "consumer.override.sasl.jaas.config": jaas });
  assert.match((await untilTasks("login", "FAILED")).tasks[0].error, /\[hidden\]/);
  assert.match((await request(`${url}/connectors/login/status`)).text, /hushword/);
  for (const words of [["list"], ["describe", "broken"], ["describe", "login"]]) {
    for (const flags of [[], ["--json"]]) {
      const { stdout, stderr } = tryTo([...words, ...flags]);
      assert.match(stdout, /\[hidden\]/);
      assert.doesNotMatch(stdout + stderr, /hush/);
    }
  }
  await page.goto("/");
  await page.shows("Connector login has 1 failed task");
  await page.shows("Connector broken has 1 failed task");
  await look("overview");
  await page.follow("Show");
  await page.getByText("Stack trace").click();
  await page.shows("FileStreamSinkTask.start");
  await look("failed");
  await page.setViewportSize({ width: 360, height: 740 });
  await page.emulateMedia({ colorScheme: "dark" });
  await look("failed-narrow");
  await page.setViewportSize({ width: 1280, height: 800 });
  await page.emulateMedia({ colorScheme: "light" });
  await page.goto("/connectors");
  await page.shows("1 task failed");
  await look("list");
  for (const path of ["/", "/connectors", "/connectors/broken", "/connectors/login", "/change/restart-connector?connector=broken", "/change/edit-connector?connector=broken"]) {
    assert.doesNotMatch((await request(site + path)).text, /hush/, path);
  }
  connectors(["delete", "login", "--yes"]);
});

test("a config with hidden values is not sent back, and a name is not taken twice", () => {
  assertRefused(tryTo(["create", "-", "--name", "copy"], JSON.stringify(described("broken"))), /hidden values.*"kennwort"/);
  assertRefused(tryTo(["create", "-"], JSON.stringify({ name: "broken", ...SINK })), /exists already/);
  assertRefused(tryTo(["create", "-", "--json"], JSON.stringify({ name: "copy", ...SINK, "tasks.max.enforce": "hush" })), /Invalid value \[hidden\]/);
  assertRefused(tryTo(["delete", "broken"]), /--yes/);
  assertRefused(tryTo(["pause", "copy"]), /no connector "copy"/);
});

test("a restart brings a task back once the cause is gone", async () => {
  assert.match(connectors(["restart", "lines", "--failed"]), /Nothing has failed/);
  assertRefused(tryTo(["restart", "broken", "--task", "7"]), /Unknown task/);
  fs.mkdirSync(path.dirname(process.env.SINK_FILE));
  await page.goto("/connectors/broken");
  await page.follow("Restart task");
  await page.shows("connectors restart broken --connect");
  await look("restart");
  await page.push("Restart");
  await page.announces("Restarted task 0 of connector broken");
  await untilTasks("broken", "RUNNING");
  assert.match(connectors(["restart", "broken"]), /Restarting connector broken/);
  await page.goto("/");
  connectors(["delete", "broken", "--yes"]);
  await until(async () => !(await request(site)).text.includes("Task failed"));
});

test("connectors with odd names can be managed", async () => {
  for (const name of ["a b+c?d#e&ü😀<i>", ".", "..", "-x"]) {
    connectors(["create", "-"], JSON.stringify({ name, config: SINK, initial_state: "STOPPED" }));
    await until(() => described(name).state === "STOPPED");
    assertRefused(tryTo(["restart", "--", name]), /is stopped; resume it/);
    for (const [verb, state] of [["resume", "RUNNING"], ["pause", "PAUSED"]]) {
      connectors([verb, "--", name]);
      await untilTasks(name, state);
    }
    connectors(["restart", "--", name]);
    await openConnector(name);
    await page.follow("Delete");
    await page.fillForm({ confirm: name });
    await page.push("Delete connector");
    await page.announces(`Deleted connector ${name}`);
  }
  assert.deepEqual(names(), ["lines", "orders-sink"]);
});

test("a name that the worker takes in no URL is not created, but shown if it exists", async () => {
  for (const name of ["a/b", "50%", "a\\b", "a;b", "{x}"]) {
    assertRefused(tryTo(["create", "-"], JSON.stringify({ name, config: SINK })), /cannot manage a connector with any of/);
  }
  const body = JSON.stringify({ name: "a/50%", config: SINK, initial_state: "STOPPED" });
  await fetch(`${url}/connectors`, { method: "POST", headers: { "content-type": "application/json" }, body });
  await until(() => described("a/50%").state === "STOPPED");
  assertRefused(tryTo(["delete", "a/50%", "--yes"]), /refuses URLs with this name/);
  await openConnector("a/50%");
  await page.shows("Stopped");
});

test("a worker of another cluster is not used by accident", async () => {
  const env = { OTTLA_CONNECT_URL: url };
  assertRefused(attempt(["-b", other.address, "connectors", "delete", "lines", "--yes"], { env }), /belongs to cluster/);
  assertRefused(attempt([...dev.flags, "connectors", "list"], { env }), /does not apply/);
  assert.match(attempt([...dev.flags, "-b", dev.address, "connectors", "list", "--connect", url]).stdout, /lines/);
  const profile = file("profile.properties", `${fs.readFileSync(dev.command_config, "utf8")}connect.url=${url}\n`);
  for (const flags of [[], ["-b", dev.address]]) {
    const listed = attempt(["--command-config", profile, ...flags, "connectors", "describe", "orders-sink", "--json"]);
    assert.equal(JSON.parse(listed.stdout).lag, 12);
    assert.doesNotMatch(listed.stderr, /Warning/);
  }
  const foreign = attempt(["connectors", "describe", "orders-sink", "--json"], { env: { ...env, OTTLA_BOOTSTRAP_SERVER: other.address } });
  assert.equal(JSON.parse(foreign.stdout).lag, null);
  assert.match(foreign.stderr, /the lag is unknown, and so is whether all workers are alive: the worker belongs to cluster/);
  const open = (await startConsole("-b", other.address, "--connect", url)).console;
  for (const path of ["/", "/connectors", "/connectors/lines"]) {
    await until(async () => (await request(open + path)).text.includes("belongs to another cluster"));
  }
});

test("seeing and changing take rights on the cluster, and a console that allows changes", async () => {
  dev.ottla(["users", "set", "alice", "--password-stdin"], "alice's password\n");
  const alice = await openPage((await startConsole(...dev.flags, "--allow-changes", "--connect", url)).console);
  await alice.goto("/connectors/lines");
  await alice.locator("[name=user]").fill("alice");
  await alice.locator("[name=password]").fill("alice's password");
  await alice.push("Sign in");
  await alice.shows("requires Describe and DescribeConfigs");
  const token = await alice.locator("#sidebar [name=token]").inputValue();
  const send = (who, path, form) => who.evaluate(([path, form]) => {
    return fetch(path, form ? { method: "POST", body: new URLSearchParams(form) } : {}).then((it) => it.text());
  }, [path, form]);
  const changeAll = async (who, token, reason) => {
    const form = { token, apply: "true", confirm: "lines", config: JSON.stringify({ name: "new", ...SINK }) };
    for (const verb of ["create", "edit", "pause", "resume", "restart", "delete"]) {
      assert.match(await send(who, `/change/${verb}-connector?connector=lines`, form), reason);
    }
  };
  await until(async () => (await send(alice, "/connectors")).includes("Not allowed"));
  for (const path of ["/", "/connectors", "/goto/results?q=sink"]) assert.doesNotMatch(await send(alice, path), /orders-sink/);
  await changeAll(alice, token, /Not allowed/);

  const allow = (operation) => dev.ottla(["acls", "add", "alice", "--operation", operation, "--cluster"]);
  ["Describe", "DescribeConfigs"].forEach(allow);
  // She may not see the group, and no parameter names another worker.
  await until(async () => (await send(alice, `/connectors/orders-sink?connect=${other.address}&url=${other.address}`)).includes("The lag is unknown"));
  assert.match(await send(alice, "/connectors/lines"), /unknown whether all workers are alive/);
  await changeAll(alice, token, /requires Alter on the cluster/);

  allow("Alter");
  const reader = await openPage((await startConsole(...dev.flags, "--connect", url)).console);
  await reader.goto("/connectors/lines");
  await reader.locator("[name=user]").fill("alice");
  await reader.locator("[name=password]").fill("alice's password");
  await reader.push("Sign in");
  await reader.shows("FileStreamSource");
  assert.equal(await reader.locator("a[href*='/change/']").count(), 0);
  await changeAll(reader, await reader.locator("#sidebar [name=token]").inputValue(), /read-only/);
  assert.deepEqual([described("lines").state, names().includes("new")], ["RUNNING", false]);
  await send(alice, "/change/pause-connector?connector=lines", { token, apply: "true" });
  await untilTasks("lines", "PAUSED");
  await Promise.all([alice.close(), reader.close()]);
});

test("a worker that is gone is a problem, and not an empty list", async () => {
  await stop(worker);
  assertRefused(tryTo(["list"]), /cannot reach the Connect worker/);
  await page.goto("/");
  await page.shows("Cannot reach the Connect worker", ".problems");
  await page.follow("Show");
  await page.shows("Not available");
  await look("gone");
});
