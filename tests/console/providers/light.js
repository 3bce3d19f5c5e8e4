// npm's oidc-provider for sso.js. It has a process of its own, because the tests block theirs while a command runs.
const fs = require("node:fs");
const path = require("node:path");
const { file, start, until } = require("../harness");

const issuerAt = (port) => `https://127.0.0.1:${port}`;

async function startProvider(settings) {
  const shared = file("provider.json", JSON.stringify(settings));
  const change = (name, values) => {
    Object.assign(settings.users[name], values);
    fs.renameSync(file("provider.new", JSON.stringify(settings)), shared);
  };
  const child = start(process.execPath, [path.join(__dirname, "light_server.js"), shared]);
  await until(() => child.exitCode !== null || child.log.includes("listening\n"));
  if (child.exitCode !== null) throw new Error(child.log);
  return {
    child,
    keysUrl: `${issuerAt(settings.port)}/jwks`,
    refreshes: (name) => child.log.split(`refresh_token for ${name}\n`).length - 1,
    disable: (name) => change(name, { enabled: false }),
    removeGroups: (name) => change(name, { groups: [] }),
    confirmLogout: (page) => page.locator("#yes").click(),
    confirmDevice: async (page, logIn) => {
      await page.locator("#yes").click();
      await logIn();
    },
  };
}

module.exports = { issuerAt, startProvider };
