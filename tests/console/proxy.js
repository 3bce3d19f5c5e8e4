// The console behind nginx, under a path, with the lines that docs/console.md gives.
const { spawnSync } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const net = require("node:net");
const path = require("node:path");
const { after, test } = require("node:test");
const { assert, cleanUp, file, openPage, request, scratch, start, startDev, until } = require("./harness");

const NGINX = ["nginx", "/usr/sbin/nginx"].find((program) => !spawnSync(program, ["-v"]).error);
const DOCUMENTED = fs.readFileSync(path.join(__dirname, "../../docs/console.md"), "utf8").match(/```nginx\n([^`]*)```/)[1];

after(cleanUp);

// `upstream` takes the place of the console's usual address. Returns the proxy's URL.
async function startProxy(upstream) {
  const probe = net.createServer().listen(0, "127.0.0.1");
  await once(probe, "listening");
  const address = `127.0.0.1:${probe.address().port}`;
  await once(probe.close(), "close");
  const folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path ${scratch}/${name};`);
  const config = file(`nginx-${address}.conf`, `
    daemon off; master_process off; pid ${scratch}/nginx-${address}.pid; events {}
    http { access_log off; ${folders.join(" ")}
      server { listen ${address}; ${DOCUMENTED.replace("http://127.0.0.1:9080", upstream)} } }`);
  start(NGINX, ["-e", "stderr", "-p", scratch, "-c", config]);
  await until(async () => (await request(`http://${address}/kafka/health`)).status === 200);
  return `http://${address}`;
}

for (const [how, suffix] of [["leaves the prefix on", ""], ["strips the prefix", "/"]]) {
  test(`a proxy that ${how}`, { skip: !NGINX && "no nginx" }, async () => {
    const dev = await startDev();
    dev.ottla(["topics", "create", "orders", "--partitions", "1"]);
    const site = await startProxy(dev.console + suffix);
    const page = await openPage(site);
    const outside = [];
    page.on("request", (sent) => sent.url().startsWith(`${site}/kafka/`) || outside.push(sent.url()));
    await page.goto("/kafka/");
    await page.keyboard.press("Control+k");
    await page.locator("#goto input").fill("orders");
    await page.locator("#found a[href='/kafka/topics/orders']").click();
    await page.follow("Produce");
    await page.locator("#change [name=value]").fill("first");
    await page.shows("produce orders", "#preview");
    await page.push("Produce");
    await page.announces("Wrote offset 0 of orders-0");

    await page.goto("/kafka/topics/orders?order=live");
    await page.shows("0 new records");
    dev.ottla(["produce", "orders"], "second\n");
    await page.locator("#records").getByText("second").click();
    await page.shows("Partition 0, offset 1", "#panel");
    assert.deepEqual([outside, page.errors], [[], []]);
    await page.close();
  });
}

test("a login behind the proxy has a cookie for its path alone, and ends", { skip: !NGINX && "no nginx" }, async () => {
  const dev = await startDev("--secure");
  dev.ottla(["users", "set", "alice", "--password-stdin"], "alice's password\n");
  const page = await openPage(await startProxy(dev.console));
  await page.goto("/kafka/groups");
  await page.locator("[name=user]").fill("alice");
  await page.locator("[name=password]").fill("alice's password");
  await page.push("Log in");
  await page.waitForURL("**/kafka/groups");
  assert.deepEqual((await page.context().cookies()).map((cookie) => cookie.path), ["/kafka"]);
  await page.push("Log out");
  await page.waitForURL("**/kafka/login*");
  assert.deepEqual([await page.context().cookies(), page.errors], [[], []]);
  await page.close();
});
