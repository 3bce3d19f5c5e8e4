// On a secure cluster people log in, and the console acts with their rights only.
const fs = require("node:fs");
const path = require("node:path");
const { spawnSync } = require("node:child_process");
const { after, before, test } = require("node:test");
const { assert, avro, checkQuality, cleanUp, file, openPage, request, startConsole, startDev, until } = require("./harness");

let dev, secrets, alice;

before(async () => {
  dev = await startDev("--secure");
  const lines = fs.readFileSync(path.join(path.dirname(dev.command_config), "secrets.properties"), "utf8").split("\n");
  secrets = Object.fromEntries(lines.map((line) => line.split(/=(.*)/)));
  for (const topic of ["open", "described", "hidden"]) {
    dev.ottla(["topics", "create", topic, "--partitions", "1"]);
    dev.ottla(["produce", topic, "-k", `key-of-${topic}`], `value-of-${topic}\n`);
    dev.ottla(["schemas", "register", `${topic}-value`, "-"], avro({ name: topic, type: "long" }));
  }
  dev.ottla(["users", "set", "alice", "--password-stdin"], "alice's password\n");
  dev.ottla(["acls", "add", "alice", "--operation", "read", "--topic", "open"]);
  dev.ottla(["acls", "add", "alice", "--operation", "describe", "--topic", "described"]);
});
after(cleanUp);

async function logIn(page, user, password) {
  await page.locator("[name=user]").fill(user);
  await page.locator("[name=password]").fill(password);
  await page.push("Sign in");
}

async function cookieOf(page) {
  const [{ name, value }] = await page.context().cookies();
  return { cookie: `${name}=${value}` };
}

test("nothing is shown without a login", async () => {
  for (const path of ["/", "/topics/open", "/topics/open/stream?q=value", "/topics/open/export", "/topics/open/0/0/value", "/goto/results"]) {
    const { status, headers } = await request(dev.console + path, { headers: { cookie: `ottla-session-${new URL(dev.console).port}=made-up` } });
    assert.deepEqual([status, headers.location.split("?")[0]], [303, "/login"]);
  }
  const form = { user: "admin", password: secrets["admin.password"] };
  assert.equal((await request(`${dev.console}/login`, { form, headers: { origin: dev.console } })).status, 403);
});

test("a login leads to the page that was asked for", async () => {
  alice = await openPage(dev.console);
  await alice.goto("/topics/open");
  await logIn(alice, "alice", "wrong");
  await alice.shows("The name or the password is wrong", "body");
  await alice.expectStatus(403);
  await checkQuality(alice);
  await logIn(alice, "alice", "alice's password");
  await alice.shows("value-of-open");
  const [cookie] = await alice.context().cookies();
  assert.deepEqual([cookie.httpOnly, cookie.sameSite], [true, "Strict"]);
  await alice.goto("about:blank");
  await alice.setContent(`<a href="${dev.console}/topics/open/0/0">From a chat</a>`);
  await alice.follow("From a chat");
  await alice.shows("value-of-open");
});

test("a user sees and changes only what the cluster allows, whoever else is logged in", async () => {
  const admin = await openPage(dev.console);
  await admin.goto("/topics/hidden?q=key:key-of-hidden");
  await logIn(admin, "admin", secrets["admin.password"]);
  await admin.shows("value-of-hidden");
  await admin.goto("/schemas");
  await admin.shows("hidden-value");

  const headers = await cookieOf(alice);
  const get = async (path) => (await request(dev.console + path, { headers })).text;
  assert.match(await get("/schemas"), /open-value/);
  for (const path of ["/", "/topics", "/goto/results?q=hid", "/schemas", "/brokers/1", "/why/cluster", "/acls", "/coordinators/tree?path=/brokers/topics"]) {
    assert.doesNotMatch(await get(path), /\bhidden(?![=" ])|\/hidden/, path);
  }
  assert.match(await get("/topics"), /described/);
  for (const topic of ["described", "hidden"]) {
    for (const path of ["", "/0/0", "/0/0/value", "/export", `/stream?q=key:key-of-${topic}`, "/stream?q=value-of"]) {
      assert.doesNotMatch(await get(`/topics/${topic}${path}`), /value-of-|>key-of-|[1-9]\d* hit/, topic + path);
    }
  }
  await alice.goto("/change/delete-topic?topic=open");
  await alice.locator("[name=confirm]").fill("open");
  await alice.push("Delete topic");
  await alice.locator("#change [role=alert]").waitFor();
  assert.match(dev.ottla(["topics", "list"]), /open/);

  await alice.goto("/change/empty-topic?topic=open");
  await alice.locator("[name=confirm]").fill("open");
  await alice.push("Empty topic");
  await alice.shows("Nothing was deleted: you need the Delete permission");
  assert.match(await get("/topics/open"), /value-of-open/);
  const level = { token: await alice.locator("#change [name=token]").inputValue(), apply: "true", level: "NONE" };
  await request(`${dev.console}/change/set-compatibility?subject=open-value`, { form: level, headers: { ...headers, origin: dev.console } });
  assert.match(dev.ottla(["schemas", "compatibility", "open-value"]), /BACKWARD/);

  // The token of one session is worthless in another.
  const form = { token: await alice.locator("#change [name=token]").inputValue(), apply: "true", name: "borrowed" };
  const borrowed = await request(`${dev.console}/change/create-topic`, { form, headers: { ...(await cookieOf(admin)), origin: dev.console } });
  assert.equal(borrowed.status, 403);

  await admin.goto("/coordinators/tree?path=/brokers/topics");
  await logIn(admin, "admin", "wrong");
  await admin.locator(".note.bad").waitFor();
  await logIn(admin, "admin", secrets["coordinator.admin.password"]);
  const old = await cookieOf(admin);
  // The page asks for the login again if the coordinators are slow.
  await until(async () => (await request(`${dev.console}/coordinators/tree?path=/brokers/topics`, { headers: old })).text.includes("topics%2Fhidden"));
  await admin.push("Sign out");
  await admin.waitForURL("**/login");
  assert.equal((await request(`${dev.console}/topics`, { headers: old })).status, 303);
});

test("the password in the client properties is not lent to visitors", async () => {
  const flags = [...dev.flags, "--tls-key-store", path.join(path.dirname(dev.command_config), "server.pem")];
  const page = await openPage((await startConsole(...flags)).console, { ignoreHTTPSErrors: true });
  await page.goto("/login?next=//other.test");
  await logIn(page, "alice", "alice's password");
  await page.shows("Busiest topics");
  assert.ok((await page.context().cookies())[0].secure);
  await page.goto("/coordinators");
  await page.shows("their own users");
  await page.goto("/change/create-topic");
  await page.shows("read-only");
  const token = await page.locator("#sidebar [name=token]").inputValue();
  const post = (token) => fetch("/change/create-topic", { method: "POST", body: new URLSearchParams({ token, apply: "true", name: "x" }) }).then((it) => it.text());
  assert.match(await page.evaluate(post, token), /This console is read-only/);
  await page.close();

  const shared = (await startConsole(...dev.flags, "--shared-login")).console;
  await until(async () => (await request(`${shared}/topics/hidden`)).text.includes("value-of-hidden"));
  const tokens = file("oauth.properties", "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n");
  const refused = spawnSync("ottla", ["console", "-b", dev.address, "--command-config", tokens], { encoding: "utf8", timeout: 60_000 });
  assert.match(refused.stderr, /--shared-login/);
});

test("deleting the user ends the session", async () => {
  await alice.goto("/topics");
  dev.ottla(["users", "delete", "alice"]);
  await alice.waitForURL("**/login?*");
});
