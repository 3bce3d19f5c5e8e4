// The console behind nginx, under a path, with the lines that docs/operate/console.md gives.
const { after, test } = require("node:test");
const { assert, cleanUp, openPage, startDev } = require("./harness");
const { NGINX, startProxy } = require("./nginx");

after(cleanUp);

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

    await page.goto("/kafka/topics/orders?order=live&column=value.id");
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
  await page.push("Sign in");
  await page.waitForURL("**/kafka/groups");
  assert.deepEqual((await page.context().cookies()).map((cookie) => cookie.path), ["/kafka"]);
  await page.push("Sign out");
  await page.waitForURL("**/kafka/login*");
  assert.deepEqual([await page.context().cookies(), page.errors], [[], []]);
  await page.close();
});
