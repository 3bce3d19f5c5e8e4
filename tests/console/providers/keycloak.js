// Keycloak for sso.js, from the archive in $KEYCLOAK_ARCHIVE, with the clients that docs/operate/single-sign-on.md describes.
const { randomUUID } = require("node:crypto");
const fs = require("node:fs");
const path = require("node:path");
const { assert, freePort, request, run, scratch, start } = require("../harness");

const issuerAt = (port) => `https://127.0.0.1:${port}/realms/company`;

function realm({ lifetime, secret, redirects, users }, ids) {
  const mapper = (protocolMapper, config) => ({
    name: protocolMapper, protocol: "openid-connect", protocolMapper,
    config: { "access.token.claim": "true", "id.token.claim": "false", ...config },
  });
  const mappers = () => [
    mapper("oidc-audience-mapper", { "included.custom.audience": "kafka" }),
    mapper("oidc-group-membership-mapper", { "claim.name": "groups", "full.path": "false" }),
  ];
  const pkce = { "pkce.code.challenge.method": "S256" };
  return {
    realm: "company", enabled: true, accessTokenLifespan: lifetime, revokeRefreshToken: true, refreshTokenMaxReuse: 0,
    eventsEnabled: true, enabledEventTypes: ["REFRESH_TOKEN"],
    groups: [{ name: "readers" }],
    clients: [
      { clientId: "ottla-console", enabled: true, publicClient: false, secret, redirectUris: redirects, attributes: pkce, protocolMappers: mappers() },
      {
        clientId: "ottla-cli", enabled: true, publicClient: true, standardFlowEnabled: false, protocolMappers: mappers(),
        attributes: { ...pkce, "oauth2.device.authorization.grant.enabled": "true" },
      },
    ],
    users: Object.entries(users).map(([name, { password, groups }]) => ({
      id: ids[name], username: name, enabled: true, firstName: name, lastName: "Example", email: `${name}@example.invalid`, emailVerified: true,
      groups: groups.map((group) => `/${group}`), credentials: [{ type: "password", value: password, temporary: false }],
    })),
  };
}

async function startProvider(settings) {
  const home = path.join(scratch, "keycloak");
  // Only the test's own requests use the port without TLS.
  const plainPort = freePort();
  const base = `http://127.0.0.1:${plainPort}`;
  const ids = Object.fromEntries(Object.keys(settings.users).map((name) => [name, randomUUID()]));
  fs.mkdirSync(`${home}/data/import`, { recursive: true });
  run("tar", ["-xzf", process.env.KEYCLOAK_ARCHIVE, "-C", home, "--strip-components=1"]);
  fs.writeFileSync(`${home}/data/import/company-realm.json`, JSON.stringify(realm(settings, ids)));
  const admin = { username: "admin", password: randomUUID() };
  const child = start("env", [
    `KC_BOOTSTRAP_ADMIN_USERNAME=${admin.username}`, `KC_BOOTSTRAP_ADMIN_PASSWORD=${admin.password}`, "JAVA_OPTS_APPEND=-XX:TieredStopAtLevel=1",
    `${home}/bin/kc.sh`, "start-dev", "--http-host", "127.0.0.1", "--http-port", String(plainPort), "--import-realm",
    "--https-port", String(settings.port), "--https-certificate-file", settings.certificate, "--https-certificate-key-file", settings.key,
  ]);
  child.stdout.on("data", (text) => (child.log += text));
  // Its start can take minutes, which is more than `until` waits.
  while ((await request(`${base}/realms/company`).catch(() => ({}))).status !== 200) {
    assert.ok(child.exitCode === null && child.signalCode === null, child.log);
    await new Promise((resume) => setTimeout(resume, 1000));
  }

  async function manage(method, target, json) {
    const body = new URLSearchParams({ grant_type: "password", client_id: "admin-cli", ...admin });
    const close = { connection: "close" };
    const { access_token } = await (await fetch(`${base}/realms/master/protocol/openid-connect/token`, { method: "POST", headers: close, body })).json();
    const headers = { ...close, authorization: `Bearer ${access_token}`, "content-type": "application/json" };
    const answer = await fetch(`${base}/admin/realms/company/${target}`, { method, headers, body: json && JSON.stringify(json) });
    const text = await answer.text();
    assert.ok(answer.ok, `${method} ${target}: ${answer.status} ${text}`);
    return text && JSON.parse(text);
  }
  return {
    child,
    keysUrl: `${issuerAt(settings.port)}/protocol/openid-connect/certs`,
    refreshes: async (name) => (await manage("GET", `events?type=REFRESH_TOKEN&user=${ids[name]}`)).length,
    disable: async (name) => manage("PUT", `users/${ids[name]}`, { ...(await manage("GET", `users/${ids[name]}`)), enabled: false }),
    removeGroups: async (name) => {
      for (const { id } of await manage("GET", `users/${ids[name]}/groups`)) await manage("DELETE", `users/${ids[name]}/groups/${id}`);
    },
    // It does not ask if the revocation has already ended its session.
    confirmLogout: async (page) => {
      await page.locator("#kc-logout").or(page.getByText("You are logged out")).first().click();
    },
    confirmDevice: async (page, logIn) => {
      await logIn();
      await page.locator("[name=accept]").click();
    },
  };
}

module.exports = { issuerAt, startProvider };
