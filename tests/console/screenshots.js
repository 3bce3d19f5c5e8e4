// Takes screenshots of every page of `ottla dev --demo`, to look at. They are not compared with anything.
// usage: screenshots.js DIR [PATTERN]    PATTERN selects names such as overview-1440-dark
// With $CONSOLE it uses that running console; else it starts one and waits $WARM_UP_S (120) for the plots to fill.
const fs = require("node:fs");
const { cleanUp, openPage, startDev } = require("./harness");

const SIZES = [[360, 740], [1440, 900], [2560, 1440]];
const PAGES = {
  overview: "/",
  topics: "/topics",
  records: "/topics/orders",
  panel: "/topics/orders",
  columns: "/topics/orders?column=value.total",
  search: "/topics/page-views?q=product",
  tail: "/topics/orders?order=live",
  partitions: "/topics/orders/partitions",
  clients: "/topics/orders/clients",
  configs: "/topics/orders/configs",
  groups: "/groups",
  group: "/groups/fraud-check",
  members: "/groups/billing/members",
  why: "/why/group/fraud-check",
  reset: "/change/reset-offsets?group=warehouse-export",
  produce: "/change/produce?topic=orders&from_partition=0&from_offset=0",
  empty: "/change/empty-topic?topic=orders",
  compatibility: "/change/set-compatibility?subject=orders-value&level=NONE",
  schemas: "/schemas",
  schema: "/schemas/orders-value",
  transactions: "/transactions",
  brokers: "/brokers",
  broker: "/brokers/1",
  coordinators: "/coordinators",
  tree: "/coordinators/tree?path=/brokers/topics/orders",
  deleted: "/deleted-topics",
  users: "/users",
  acls: "/acls",
  quotas: "/quotas",
  goto: "/topics",
};

async function main(dir, pattern = "") {
  fs.mkdirSync(dir, { recursive: true });
  const site = process.env.CONSOLE ?? (await startDev("--demo", "--brokers", "3")).console;
  const page = await openPage(site);
  await page.goto("/");
  if (!process.env.CONSOLE) await page.waitForTimeout(1000 * (process.env.WARM_UP_S ?? 120));
  for (const [name, path] of Object.entries(PAGES)) {
    const shots = SIZES.flatMap((size) => ["light", "dark"].map((theme) => [`${name}-${size[0]}-${theme}`, size, theme]));
    const wanted = shots.filter(([file]) => new RegExp(pattern).test(file));
    if (wanted.length === 0) continue;
    await page.goto(path);
    if (name === "panel") await page.locator("#records tbody a").nth(3).click();
    if (name === "goto") await page.keyboard.press("Control+k");
    const awaited = { panel: "#panel", goto: "#found a", search: "#ending *", tail: "#records tr:nth-child(8)" }[name];
    if (awaited) await page.locator(awaited).first().waitFor();
    for (const [file, [width, height], colorScheme] of wanted) {
      await page.setViewportSize({ width, height });
      await page.emulateMedia({ colorScheme });
      await page.screenshot({ path: `${dir}/${file}.png` });
    }
  }
  if (page.errors.length > 0) throw new Error(page.errors.join("\n"));
}

main(...process.argv.slice(2)).finally(cleanUp);
