// Serves npm's oidc-provider: node light_server.js SETTINGS. It reads the users in that JSON file anew for each request.
// All pages are ours, since the package's own load a font from the internet.
const { generateKeyPairSync } = require("node:crypto");
const fs = require("node:fs");
const https = require("node:https");
const { text } = require("node:stream/consumers");
const { Provider } = require("oidc-provider");

const settings = () => JSON.parse(fs.readFileSync(process.argv[2]));
const { port, lifetime, secret, redirects, certificate, key } = settings();
const RESOURCE = "urn:example:kafka";

const page = (body) => `<!DOCTYPE html><link rel="icon" href="data:,"><title>Provider</title>${body}`;
const asking = (form, attributes) => page(`${form}<button id="yes" ${attributes}>Yes</button>`);
const saying = (words) => (context) => void (context.body = page(words));

const provider = new Provider(`https://127.0.0.1:${port}`, {
  clients: [
    { client_id: "ottla-console", client_secret: secret, redirect_uris: redirects, grant_types: ["authorization_code", "refresh_token"] },
    {
      client_id: "ottla-cli", token_endpoint_auth_method: "none", response_types: [],
      grant_types: ["urn:ietf:params:oauth:grant-type:device_code", "refresh_token"],
    },
  ],
  jwks: { keys: [generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" })] },
  claims: { openid: ["sub"], profile: ["preferred_username"] },
  pkce: { required: () => true },
  issueRefreshToken: () => true,
  rotateRefreshToken: true,
  findAccount: (_, name) =>
    settings().users[name]?.enabled ? { accountId: name, claims: () => ({ sub: name, preferred_username: name }) } : undefined,
  extraTokenClaims: (_, { accountId }) => ({ preferred_username: accountId, groups: settings().users[accountId].groups }),
  renderError: (context, error) => saying(JSON.stringify(error))(context),
  features: {
    devInteractions: { enabled: false },
    revocation: { enabled: true },
    deviceFlow: {
      enabled: true,
      userCodeInputSource: saying("The code is wrong"),
      userCodeConfirmSource: (context, form) => void (context.body = asking(form, 'form="op.deviceConfirmForm"')),
      successSource: saying("Done"),
    },
    rpInitiatedLogout: {
      logoutSource: (context, form) => void (context.body = asking(form, 'form="op.logoutForm" name="logout" value="yes"')),
      postLogoutSuccessSource: saying("You are logged out"),
    },
    resourceIndicators: {
      defaultResource: () => RESOURCE,
      useGrantedResource: () => true,
      getResourceServerInfo: () => ({ scope: "profile", audience: "kafka", accessTokenFormat: "jwt", accessTokenTTL: lifetime }),
    },
  },
});
provider.on("grant.success", ({ oidc }) => console.error(`${oidc.params.grant_type} for ${oidc.entities.Account.accountId}`));
provider.on("grant.error", (_, error) => console.error(error.message, error.error_detail));
provider.on("server_error", (_, error) => console.error(error));

// Asks for the name and the password, and consents to everything.
async function interact(request, response) {
  const { params, session } = await provider.interactionDetails(request, response);
  const form = new URLSearchParams(await text(request));
  const user = settings().users[form.get("username")];
  const accountId = user?.enabled && user.password === form.get("password") ? form.get("username") : session?.accountId;
  if (!accountId) {
    const fields = '<input id="username" name="username"><input id="password" name="password" type="password"><button>Go</button>';
    return response.setHeader("content-type", "text/html").end(page(`<form method="post">${fields}</form>${form.size ? "Account is disabled" : ""}`));
  }
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope("openid profile");
  grant.addResourceScope(RESOURCE, "profile");
  await provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
}

const others = provider.callback();
const serve = (request, response) => (request.url.startsWith("/interaction/") ? interact : others)(request, response);
const identity = { cert: fs.readFileSync(certificate), key: fs.readFileSync(key) };
https.createServer(identity, serve).listen(port, "127.0.0.1", () => console.error("listening"));
