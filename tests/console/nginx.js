// nginx in front of a console, with the lines that docs/operate/console.md gives.
const { spawnSync } = require("node:child_process");
const fs = require("node:fs");
const path = require("node:path");
const { file, freePort, request, scratch, start, until } = require("./harness");

const NGINX = ["nginx", "/usr/sbin/nginx"].find((program) => !spawnSync(program, ["-v"]).error);
const DOCUMENTED = fs.readFileSync(path.join(__dirname, "../../docs/operate/console.md"), "utf8").match(/```nginx\n([^`]*)```/)[1];

// `upstream` takes the place of the console's usual address. Returns the proxy's URL.
async function startProxy(upstream) {
  const address = `127.0.0.1:${freePort()}`;
  const folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path ${scratch}/${name};`);
  const config = file(`nginx-${address}.conf`, `
    daemon off; master_process off; pid ${scratch}/nginx-${address}.pid; events {}
    http { access_log off; ${folders.join(" ")}
      server { listen ${address}; ${DOCUMENTED.replace("http://127.0.0.1:9080", upstream)} } }`);
  start(NGINX, ["-e", "stderr", "-p", scratch, "-c", config]);
  await until(async () => (await request(`http://${address}/kafka/health`)).status === 200);
  return `http://${address}`;
}

module.exports = { NGINX, startProxy };
