// The weaknesses that other consoles have had. Every server and listener here is the test's own.
const { once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");
const net = require("node:net");
const { spawnSync } = require("node:child_process");
const { after, before, test } = require("node:test");
const { assert, avro, background, cleanUp, file, openPage, request, startConsole, startDev, until, untilShown } =
  require("./harness");

// It would show as an element with the class `injected` if it were taken for markup, in text or in an attribute.
const MARKUP = `"'><img class=injected hx-get=/ src=x onerror=alert(1)>`;
const encoded = encodeURIComponent(MARKUP);

let dev, site, child, token, other, otherUrl;
let connections = 0;

before(async () => {
  const authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
  const configs = [authorizer, "super.users=User:ANONYMOUS"].flatMap((config) => ["--config", config]);
  dev = await startDev("--no-console", ...configs);
  ({ console: site, child } = await startConsole("-b", dev.address, "-c", dev.coordinator, "--allow-changes", "--host", "console.test"));
  for (const topic of ["plain", "markup", "large"]) dev.ottla(["topics", "create", topic, "--partitions", "1"]);
  dev.ottla(["produce", "plain"], "one\n");
  await untilShown(`${site}/topics/large`, "No records yet");
  token = (await request(`${site}/change/create-topic`)).text.match(/name="token" value="(\w+)"/)[1];
  other = http.createServer((_, answer) => answer.writeHead(200, { "content-type": "text/html" }).end(other.page ?? ""));
  other.on("connection", () => connections++).listen(0, "127.0.0.1");
  await once(other, "listening");
  otherUrl = `http://127.0.0.1:${other.address().port}`;
});
after(() => cleanUp().finally(() => other.close().closeAllConnections()));

const post = (path, form, headers = { origin: site }) => request(site + path, { form: { token, apply: "true", ...form }, headers });
const stream = (topic, parameters) => `${site}/topics/${topic}/stream?${new URLSearchParams(parameters)}`;
const exists = (topic) => dev.ottla(["topics", "list"]).includes(topic);
const sockets = () => fs.readdirSync(`/proc/${child.pid}/fd`).length;
const peakMb = () => fs.readFileSync(`/proc/${child.pid}/status`, "utf8").match(/VmHWM:\s+(\d+)/)[1] / 1024;

test("filters are data, of bounded size and depth", async () => {
  assert.match((await request(stream("plain", { q: '"process.exit(1)"' }))).text, /No match/);
  for (const q of [`${"(".repeat(500)}a${")".repeat(500)}`, "a ".repeat(10_000), "/(a)\\1/", "/((a{999}){999}){999}/"]) {
    assert.match((await request(stream("plain", { q }))).text, /event: end\ndata: <div class="note bad"/, q.slice(0, 30));
  }
  dev.ottla(["produce", "plain"], `${"a".repeat(100_000)}b\n`);
  assert.match((await request(stream("plain", { q: "/^(a+)+$/" }))).text, /No match/);
});

test("closing the page ends its search", async () => {
  const page = await openPage(site);
  await page.goto("/topics/plain?order=live");
  await page.shows("0 new records");
  await page.close();
  // All 32 places are free again, or one of these would be refused.
  await until(async () => {
    const streams = await openStreams(32);
    streams.forEach(({ socket }) => socket.destroy());
    return streams.every(({ isRefused }) => !isRefused);
  });
});

// Each reads until its first event, and then no more.
function openStreams(count) {
  const open = () => new Promise((resolve) => {
    let text = "";
    const socket = net.connect(new URL(site).port, "127.0.0.1").on("error", () => {}).on("data", (chunk) => {
      text += chunk;
      if (/event: \w+\ndata: .*\n/.test(text)) resolve({ socket: socket.pause(), isRefused: /too many/i.test(text) });
    });
    socket.write("GET /topics/large/stream?order=live HTTP/1.1\r\nHost: localhost\r\n\r\n");
  });
  return Promise.all(Array.from({ length: count }, open));
}

test("no request makes the console connect anywhere, or read a file", async () => {
  const address = otherUrl.slice("http://".length);
  const schema = JSON.stringify({ type: "object", properties: { a: { $ref: `${otherUrl}/schema.json` } } });
  await post("/change/register-schema", { subject: "plain-value", format: "JSON", schema });
  await post("/change/produce?topic=plain", { topic: "plain", format: "schema:plain-value", value: '{"a":1}' });
  const query = new URLSearchParams({ url: otherUrl, registry: otherUrl, address, broker: address, path: otherUrl });
  for (const path of ["/schemas/plain-value", `/schemas/${encodeURIComponent(otherUrl)}`, `/brokers/${address}`, "/coordinators", "/coordinators/tree"]) {
    await request(`${site}${path}?${query}`);
  }
  assert.equal(connections, 0);
  const secret = file("secret.txt", "not for the browser");
  assert.equal((await request(`${site}/assets/${encodeURIComponent(`../../../../..${secret}`)}`)).status, 404);
});

test("a change needs a POST with our token and our exact origin", async () => {
  const form = { name: "forged" };
  assert.equal((await request(`${site}/change/create-topic?name=forged&apply=true&token=${token}`)).status, 200);
  for (const headers of [{}, { origin: "null" }, { origin: otherUrl }, { origin: "http://other.test" }]) {
    const answer = await post("/change/create-topic", form, headers);
    assert.equal(answer.status, 403, headers.origin);
    assert.deepEqual(Object.keys(answer.headers).filter((name) => name.startsWith("access-control")), []);
  }
  for (const wrong of ["", token.slice(1)]) assert.equal((await post("/change/create-topic", { ...form, token: wrong })).status, 403);
  assert.equal((await request(`${site}/topics`, { method: "OPTIONS", headers: { origin: otherUrl } })).status, 403);

  // A page on another port of this machine, even one that knows the token.
  const inputs = Object.entries({ ...form, token, apply: "true" }).map(([name, value]) => `<input name=${name} value=${value}>`);
  other.page = `<form method=post action=${site}/change/create-topic>${inputs.join("")}<button>Go</button></form>`;
  const page = await openPage(otherUrl);
  await page.goto("/");
  assert.equal(await page.evaluate((url) => fetch(url).then(() => "read", () => "refused"), `${site}/topics`), "refused");
  await page.push("Go");
  await page.expectStatus(403);
  await page.close();
  assert.ok(!exists("forged"));
  assert.equal((await post("/change/create-topic", form)).status, 303);
  await until(() => exists("forged"));
});

test("a console is read-only, and for its own machine, unless it is told otherwise", async () => {
  const readOnly = (await startConsole("-b", dev.address)).console;
  await untilShown(`${readOnly}/topics/plain`, "Partitions");
  const { text } = await request(`${readOnly}/topics/plain`);
  assert.ok(text.includes("Read-only") && !text.includes("/change/"));
  assert.equal((await request(`${readOnly}/change/create-topic`)).status, 403);
  const open = spawnSync("ottla", ["console", "-b", dev.address, "--listen", "0.0.0.0:0"], { encoding: "utf8", timeout: 60_000 });
  assert.equal(open.status, 2);
  assert.match(open.stderr, /--insecure/);
});

test("a foreign Host is refused, also on pages and streams", async () => {
  for (const path of ["/", "/topics/plain", "/topics/plain/stream?q=one", "/topics/plain/export"]) {
    const status = async (host) => (await request(site + path, { headers: { host } })).status;
    assert.deepEqual([await status("rebound.test"), await status("localhost.rebound.test")], [403, 403]);
    assert.deepEqual([await status("localhost"), await status("console.test:443")], [200, 200]);
  }
  assert.equal((await post("/change/create-topic", { name: "rebound" }, { host: "rebound.test", origin: "http://rebound.test" })).status, 403);
});

test("every answer has the security headers", async () => {
  for (const path of ["/", "/nowhere", "/topics/plain/stream?q=one", "/topics/plain/export", "/topics/plain/0/0/value"]) {
    const { headers } = await request(site + path);
    assert.equal(headers["content-security-policy"], "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'self'");
    assert.deepEqual([headers["x-content-type-options"], headers["cache-control"]], ["nosniff", "no-store"]);
  }
});

test("markup stays text, wherever it comes from", async () => {
  const json = JSON.stringify({ [MARKUP]: MARKUP, cut: `${"x".repeat(260)}${MARKUP.repeat(9)}` });
  const client = ["--command-config", file("markup.properties", `client.id=${MARKUP}\n`)];
  dev.ottla([...client, "produce", "markup", "-k", MARKUP, "-H", `${MARKUP}=${MARKUP}`], `${MARKUP}\n${json}\n`);
  dev.ottla(["produce", "plain", "--transactional-id", MARKUP], "x\n");
  background(...dev.flags, ...client, "consume", "markup", "--group", MARKUP, "--from-beginning");
  dev.ottla(["schemas", "register", MARKUP, "-"], avro({ name: "id", type: "long", doc: MARKUP }));
  dev.ottla(["users", "set", MARKUP, "--generate"]);
  dev.ottla(["roles", "create", "markup", `User:${MARKUP}`, `Group:${MARKUP}`]);
  dev.ottla(["acls", "add", MARKUP, "--operation", "read", "--group", MARKUP]);
  dev.ottla(["quotas", "set", "--client-id", MARKUP, "producer_byte_rate=100000000"]);
  const znode = `/${MARKUP.replaceAll("/", "")}`;
  spawnSync("ottla", ["-c", dev.coordinator, "coordinator", "create", znode, MARKUP]);
  await untilShown(`${site}/groups/${encoded}`, "Caught up");

  // Without the security policy, which would only hide a mistake.
  const page = await openPage(site, { bypassCSP: true });
  const check = async () => {
    await page.shows("<img class=injected", "body");
    assert.equal(await page.locator(".injected, [hx-get], [onerror]").count(), 0, page.url());
  };
  for (const path of [
    "/", "/topics/markup", "/topics/markup?q=injected", `/topics/markup?q=${encodeURIComponent('"<img"')}`,
    "/topics/markup/0/0", "/topics/markup/0/1?q=img", "/topics/markup/clients", "/groups", `/groups/${encoded}`,
    `/groups/${encoded}/members`, `/why/group/${encoded}`, `/why/client/${encoded}`, "/schemas", `/schemas/${encoded}`,
    "/transactions", `/transactions/${encoded}`, "/users", "/roles", "/acls", "/quotas", "/coordinators/tree", "/goto?q=img",
    `/coordinators/tree?path=${encodeURIComponent(znode)}`, `/topics?q=${encoded}`, `/change/delete-group?group=${encoded}`,
    `/change/create-topic?name=${encoded}`, "/change/produce?topic=markup&from_partition=0&from_offset=1",
  ]) {
    await page.goto(path);
    await check();
  }
  await page.goto(`/topics/${encoded}`);
  await check();
  await page.expectStatus(404);

  await page.goto("/topics/markup?order=live");
  await page.shows("0 new records");
  dev.ottla(["produce", "markup", "--whole"], `\u202e\r\n\r\nevent: rows\r\ndata: ${MARKUP}\n\n`);
  await check();
  await page.shows("\\u{202e}\\r\\n\\r\\nevent: rows");
  await page.locator("#records tbody tr").click();
  await page.locator("#panel").waitFor();
  await check();
  assert.deepEqual([await page.locator("#records tbody tr").count(), page.errors], [1, []]);
  await page.close();
});

test("secrets in configs and znodes stay hidden", async () => {
  dev.ottla(["users", "set", "alice", "--generate"]);
  spawnSync("ottla", ["-c", dev.coordinator, "coordinator", "create", "/app", '{"db.password":"hunter2"}']);
  for (const path of ["/config/users/alice", "/cluster/inter_broker_secret", "/app", "/app/"]) {
    const { text } = await request(`${site}/coordinators/tree?path=${path}`);
    assert.ok(text.includes("may hold secrets") && !/hunter2|stored_key/.test(text), path);
  }
  const configs = (await request(`${site}/brokers/1/configs?q=ssl.keystore.password`)).text;
  assert.ok(configs.includes(">hidden<") && !configs.includes("set-config"));
});

test("downloads are attachments, and CSV has no formulas", async () => {
  dev.ottla(["topics", "create", "cells", "--partitions", "1"]);
  dev.ottla(["produce", "cells", "-k", "=key"], '=1+1\n+1\n-1\n@x\n"quoted"\n');
  await untilShown(`${site}/topics/cells`, "quoted");
  const { headers, text } = await request(`${site}/topics/cells/export?format=csv&order=oldest`);
  assert.equal(headers["content-disposition"], 'attachment; filename="cells.csv"');
  const cells = text.trim().split("\r\n").slice(1).map((line) => line.split(",").slice(3, 5).join(" "));
  assert.deepEqual(cells, ["'=1+1", "'+1", "'-1", "'@x", '""quoted""'].map((cell) => `"'=key" "${cell}"`));
  const value = await request(`${site}/topics/markup/0/0/value`);
  assert.match(value.headers["content-disposition"], /^attachment/);
  assert.deepEqual([value.headers["content-type"], value.text], ["application/octet-stream", MARKUP]);
});

test("a record that cannot be decoded does not abort an export", async () => {
  // It names a schema that does not exist.
  dev.ottla(["produce", "cells", "--whole"], Buffer.from([0, 0, 0, 127, 127, 2]));
  const { text } = await request(`${site}/topics/cells/export?q=quoted`);
  assert.deepEqual(text.trim().split("\n").map((line) => JSON.parse(line).offset), [4]);
});

test("huge records, a compression bomb, deep nesting and stalled streams take bounded memory", async () => {
  const produce = (input, ...flags) => dev.ottla(["produce", "large", "--whole", ...flags], input);
  produce("x".repeat(900_000));
  produce("[".repeat(100_000) + "]".repeat(100_000));
  produce(`${'{"a":'.repeat(60)}[${"1,".repeat(20_000)}1]${"}".repeat(60)}`);
  produce(Buffer.alloc(20_000_000, "z"), "--compression", "zstd", "--batch-size", "30MB");
  for (const path of ["", "/0/0", "/0/1", "/0/2", "/0/3", "/stream?q=xx"]) {
    const { status, bytes, text } = await request(`${site}/topics/large${path}`);
    assert.ok(status < 500 && bytes.length < 2_000_000, `${path}: ${status}, ${bytes.length} bytes`);
    if (path === "") assert.match(text, /xxxxxxxx/);
  }
  const before = await until(() => sockets() < 40 && sockets());
  const streams = await openStreams(100);
  assert.ok(streams.filter(({ isRefused }) => isRefused).length >= 68);
  dev.ottla(["produce", "large"], `${"y".repeat(1000)}\n`.repeat(2000));
  assert.match((await request(`${site}/topics/plain`)).text, /one/);
  assert.ok(peakMb() < 400, `${peakMb()} MB`);
  streams.forEach(({ socket }) => socket.destroy());
  await until(() => sockets() <= before + 5);
});
