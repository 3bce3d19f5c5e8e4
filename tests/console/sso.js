// Single sign-on with a real identity provider, which rotates its refresh tokens and has a certificate of a private CA. The
// provider is on 127.0.0.1 and the console on localhost, so that the browser takes them for different sites.
const fs = require("node:fs");
const path = require("node:path");
const { after, before, test } = require("node:test");
const { assert, avro, background, checkQuality, cleanUp, file, freePort, openPage, request, run, scratch, startConsole, startDev, until } = require("./harness");
const { NGINX, startProxy } = require("./nginx");
const { issuerAt, startProvider } = require(process.env.KEYCLOAK_ARCHIVE ? "./providers/keycloak" : "./providers/light");

const SECRET = "the secret: of+the console";
const NAMES = ["alice", "bob", "carol", "dave", "erin", "frank"];
const CA = path.join(scratch, "ca.pem");
const logs = [];
let issuer, provider, main, grouped, proxy;

process.env.XDG_CONFIG_HOME = scratch;

const onLocalhost = (url) => url.replace("127.0.0.1", "localhost");
const properties = (address, more) => [
  `bootstrap.servers=${address}`, "security.protocol=SASL_PLAINTEXT", `oidc.issuer=${issuer}`, `oidc.ca.location=${CA}`, ...more,
];

// A console for a cluster that `startCluster` starts later: the provider must know the one, and the other needs the provider.
async function startSite(name) {
  const address = `127.0.0.1:${freePort()}`;
  const config = file(`${name}.properties`, properties(address, ["oidc.client.id=ottla-console", `oidc.client.secret=${SECRET}`]).join("\n"));
  const { console: direct, child } = await startConsole("--command-config", config, "--allow-changes");
  logs.push(child);
  return { address, direct, url: onLocalhost(direct) };
}

// The administrator has a listener without a login.
async function startCluster(site, ...more) {
  const open = `127.0.0.1:${freePort()}`;
  const settings = [
    `listeners=PLAINTEXT://${open},SASL_PLAINTEXT://${site.address}`, "sasl.enabled.mechanisms=OAUTHBEARER",
    `sasl.oauthbearer.jwks.endpoint.url=${provider.keysUrl}`, `sasl.oauthbearer.expected.issuer=${issuer}`,
    `sasl.oauthbearer.jwks.endpoint.ca.location=${CA}`,
    "sasl.oauthbearer.expected.audience=kafka", "sasl.oauthbearer.sub.claim.name=preferred_username",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS",
    "schema.registry.security.protocol=SASL_PLAINTEXT", ...more,
  ];
  logs.push((await startDev("--no-console", ...settings.flatMap((setting) => ["--config", setting]))).child);
  site.ottla = (words, input) => run("ottla", ["-b", open, ...words], input);
  for (const topic of ["orders", "salaries"]) {
    site.ottla(["topics", "create", topic, "--partitions", "1"]);
    site.ottla(["produce", topic], `value-of-${topic}\n`);
  }
}

before(async () => {
  run("env", ["-C", scratch, path.join(__dirname, "../compat/logins/certificates.sh")]);
  const port = freePort();
  issuer = issuerAt(port);
  [main, grouped] = [await startSite("main"), await startSite("grouped")];
  proxy = NGINX && onLocalhost(await startProxy(main.direct));
  const redirects = [main.url, grouped.url, ...(proxy ? [`${proxy}/kafka`] : [])].map((url) => `${url}/login/callback`);
  const users = Object.fromEntries(NAMES.map((name) => [name, { password: `password of ${name}`, enabled: true, groups: ["readers"] }]));
  const [certificate, key] = [path.join(scratch, "server.crt"), path.join(scratch, "server.key")];
  provider = await startProvider({ port, certificate, key, lifetime: 12, secret: SECRET, redirects, users });
  await startCluster(main);
  for (const name of NAMES) main.ottla(["acls", "add", name, "--operation", "read", "--topic", "orders"]);
});
after(cleanUp);

// Runs a test on a page that reaches only this machine. A failure shows where the page was.
function browse(name, work, options = {}) {
  test(name, options, async () => {
    const page = await openPage(main.url, { ignoreHTTPSErrors: true });
    await page.route((url) => !["localhost", "127.0.0.1"].includes(url.hostname), (route) => route.abort());
    try {
      await work(page);
    } catch (error) {
      const said = [provider.child, ...logs].map((child) => child.log.slice(-1500));
      console.log(page.url(), await page.locator("body").innerText(), ...said);
      throw error;
    } finally {
      await page.close();
    }
  });
}

async function enterPassword(page, name) {
  await page.locator("#username").fill(name);
  await page.locator("#password").fill(`password of ${name}`);
  await page.locator("#password").press("Enter");
}

async function logIn(page, name, url) {
  await page.goto(url);
  await page.follow("Sign in");
  await enterPassword(page, name);
  await page.shows(name, "#sidebar");
}

browse("a login leads to the page that was asked for, with the person's rights and no token in the browser", async (page) => {
  await page.goto("/topics/orders");
  await checkQuality(page);
  await logIn(page, "alice", "/topics/orders");
  await page.shows("value-of-orders");
  const cookies = await page.context().cookies(main.url);
  assert.deepEqual(cookies.map((it) => [it.value.length, it.httpOnly, it.sameSite]), [[32, true, "Strict"]]);
  await page.goto("/topics/salaries");
  await page.shows("or you may not see it");
  await page.goto("/change/delete-topic?topic=orders");
  await page.locator("[name=confirm]").fill("orders");
  await page.push("Delete topic");
  await page.locator("#change [role=alert]").waitFor();
  assert.match(main.ottla(["topics", "list"]), /orders/);

  // The registry gets the person's token too.
  main.ottla(["acls", "add", "alice", "--operation", "write", "--topic", "orders"]);
  await page.goto("/change/register-schema");
  await page.fillForm({ subject: "orders-value", schema: avro({ name: "total", type: "long" }) });
  await page.shows("schemas register", "#preview");
  await page.locator("#change button.primary").click();
  await page.waitForURL("**/schemas/orders-value*");
});

browse("a live tail goes on while its tokens are refreshed", async (page) => {
  await logIn(page, "bob", "/topics/orders?order=live");
  await page.shows("0 new records");
  await until(async () => (await provider.refreshes("bob")) >= 3);
  main.ottla(["produce", "orders"], "after-the-first-token\n");
  await page.shows("after-the-first-token", "#records");
});

browse("a logout ends the session, and offers to end the provider's", async (page) => {
  await logIn(page, "alice", "/topics");
  const [{ name, value }] = await page.context().cookies(main.url);
  await page.push("Sign out");
  await page.shows("You have signed out", "body");
  await checkQuality(page);
  assert.equal((await request(`${main.direct}/topics`, { headers: { cookie: `${name}=${value}` } })).status, 303);
  await page.follow("Sign out of the identity provider too");
  await provider.confirmLogout(page);
  await page.shows("You are logged out", "body");
  await logIn(page, "bob", "/topics");
});

browse("a disabled user loses the session, and gets no new one", async (page) => {
  await logIn(page, "carol", "/topics");
  await provider.disable("carol");
  await page.waitForURL("**/login?*");
  await page.context().clearCookies();
  await page.follow("Sign in");
  await enterPassword(page, "carol");
  await page.shows("Account is disabled", "body");
});

browse("it works behind a proxy under a path", async (page) => {
  await logIn(page, "dave", `${proxy}/kafka/groups`);
  assert.equal(page.url(), `${proxy}/kafka/groups`);
  assert.deepEqual((await page.context().cookies(`${proxy}/kafka/`)).map((it) => it.path), ["/kafka"]);
  await page.push("Sign out");
  await page.waitForURL("**/kafka/login*");
  assert.deepEqual(await page.context().cookies(`${proxy}/kafka/`), []);
}, { skip: !NGINX && "no nginx" });

browse("ottla login gives a profile the person's tokens, which follow the provider until ottla logout", async (page) => {
  run("ottla", ["profiles", "set", "company", ...properties(main.address, ["oidc.client.id=ottla-cli"])]);
  const ottla = (...words) => run("ottla", ["--profile", "company", ...words]);
  const login = background("login", "--profile", "company");
  logs.push(login);
  login.stdout.on("data", (text) => (login.log += text));
  await page.goto(await until(() => login.log.match(/Open (\S+) in a browser/)?.[1]));
  await provider.confirmDevice(page, () => enterPassword(page, "erin"));
  await until(() => login.exitCode !== null);
  assert.match(login.log, /Signed in as erin/);

  const folder = path.join(scratch, "ottla/logins");
  const stored = path.join(folder, fs.readdirSync(folder).find((name) => name.endsWith(".json")));
  const groups = () => JSON.parse(Buffer.from(JSON.parse(fs.readFileSync(stored)).access_token.split(".")[1], "base64url")).groups ?? [];
  assert.deepEqual(groups(), ["readers"]);
  await provider.removeGroups("erin");
  await until(() => ottla("topics", "list") && groups().length === 0);
  assert.deepEqual(ottla("topics", "list").match(/orders|salaries/g), ["orders"]);

  const copy = fs.readFileSync(stored);
  assert.match(ottla("logout"), / out erin\n$/);
  assert.throws(() => ottla("topics", "list"), /not signed in/);
  fs.writeFileSync(stored, copy);
  await until(() => assert.throws(() => ottla("topics", "list"), /invalid_grant/) ?? true);
});

browse("a lost group takes its rights from an open session and its tail", async (page) => {
  await startCluster(grouped, "sasl.oauthbearer.groups.claim.names=groups");
  grouped.ottla(["acls", "add", "Group:readers", "--operation", "read", "--topic", "orders"]);
  await logIn(page, "frank", `${grouped.url}/topics/orders`);
  await page.shows("value-of-orders");
  await page.goto(`${grouped.url}/topics/orders?order=live`);
  await page.shows("0 new records");
  await provider.removeGroups("frank");
  await page.locator("#warnings .note, #ending .note").first().waitFor();
  await until(async () => (await page.goto(`${grouped.url}/topics/orders`)).status() === 404);
  await page.shows("frank", "#sidebar");
});

test("without the provider's CA, a person, a service and a broker each learn the key for it", async () => {
  const ottla = (profile, settings, ...words) => {
    run("ottla", ["profiles", "set", profile, `bootstrap.servers=${main.address}`, "security.protocol=SASL_PLAINTEXT", ...settings]);
    run("ottla", ["--profile", profile, ...words]);
  };
  const person = [`oidc.issuer=${issuer}`, "oidc.client.id=ottla-cli"];
  assert.throws(() => ottla("person", person, "login"), /CA in oidc\.ca\.location/);
  const service = [`token.endpoint.url=${issuer}`, "client.id=a", "client.secret=b"].map((setting) => `sasl.oauthbearer.${setting}`);
  assert.throws(() => ottla("service", ["sasl.mechanism=OAUTHBEARER", "default.api.timeout.ms=2000", ...service], "topics", "list"), /CA in https\.ca\.location/);
  const doubting = startCluster({ address: `127.0.0.1:${freePort()}` }, "sasl.oauthbearer.jwks.endpoint.ca.location=");
  await assert.rejects(doubting, /CA in sasl\.oauthbearer\.jwks\.endpoint\.ca\.location/);
});

test("no log has a token or the client's secret", () => {
  assert.match(logs[0].log, /signed in/);
  for (const { log } of logs) assert.ok(!/eyJ[\w-]+\.eyJ/.test(log) && !log.includes(SECRET), log);
});
