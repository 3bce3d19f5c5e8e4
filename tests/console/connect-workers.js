// `ottla connectors` and the console, against two workers of Kafka Connect that have TLS and ask for a login.
const { after, before, test } = require("node:test");
const { SINK, assertRefused, attempt, startWorker } = require("./connect-harness");
const { assert, cleanUp, file, freePort, request, run, scratch, startConsole, startDev, until, untilShown } = require("./harness");

const STORE = `${scratch}/worker.p12`;
const KEYTOOL = ["-keystore", STORE, "-storepass", "hush-store"];
const storeKeys = (prefix, kind) => [`${prefix}ssl.${kind}.location=${STORE}`, `${prefix}ssl.${kind}.password=hush-store`];
const TRUST = storeKeys("connect.", "truststore");
const TLS = [...TRUST, ...storeKeys("connect.", "keystore")];
const LOGIN = "connect.basic.auth.user.info=ann:hush:1";
const [urls, workers] = [[], []];
let dev, startAt;

const profile = (lines) => ["--command-config", file("client.properties", [`bootstrap.servers=${dev.address}`, ...lines].join("\n"))];
const tryTo = (words, lines, at = urls.join(), input) => attempt([...profile(lines), "connectors", "--connect", at, ...words], { input });
function connectors(words, at, input) {
  const done = tryTo(words, [...TLS, LOGIN], at, input);
  assert.equal(done.status, 0, done.stderr);
  return done.stdout;
}
const described = (name, at) => JSON.parse(connectors(["describe", name, "--json"], at));
const names = () => connectors(["list", "--json"]).split("\n").filter(Boolean).map((line) => JSON.parse(line).name);
const untilTasks = (name, state) => until(() => {
  const { tasks } = described(name);
  return tasks.length === 2 && tasks.every((task) => task.state === state) && tasks;
});

before(async () => {
  dev = await startDev("--no-console");
  dev.ottla(["topics", "create", "orders", "--partitions", "2"]);
  run("keytool", ["-genkeypair", "-keyalg", "EC", "-dname", "CN=worker", "-ext", "san=ip:127.0.0.1", ...KEYTOOL]);
  const extension = "org.apache.kafka.connect.rest.basic.auth.extension";
  const jaas = file("jaas.conf", `KafkaConnect { ${extension}.PropertyFileLoginModule required file="${file("users", "ann=hush:1")}"; };`);
  const lines = [
    ...["keystore", "truststore"].flatMap((kind) => storeKeys("listeners.https.", kind)), "listeners.https.ssl.client.auth=required",
    "rest.advertised.listener=https", `rest.extension.classes=${extension}.BasicAuthSecurityRestExtension`,
  ];
  startAt = async (index) => {
    urls[index] ??= `https://127.0.0.1:${freePort()}`;
    workers[index] = startWorker(dev, urls[index], lines, [`-Djava.security.auth.login.config=${jaas}`]);
    await until(() => /no connector/.test(tryTo(["pause", "none"], [...TLS, LOGIN], urls[index]).stderr));
  };
  // The first one leads.
  for (const index of [0, 1]) await startAt(index);
});
after(cleanUp);

test("what is wrong with TLS or the login is named", () => {
  const [url] = urls;
  for (const [lines, reason, at] of [
    [[], /no authority in the trust store/],
    [[], /write https:/, url.replace("https", "http")],
    [[TRUST[0], "connect.ssl.truststore.password=hush-wrong"], /its password is another/],
    [[...TLS, LOGIN], /not valid for name/, url.replace("127.0.0.1", "localhost")],
    [[...TLS, LOGIN, "connect.ssl.endpoint.identification.algorithm="], /Invalid SNI/, url.replace("127.0.0.1", "localhost")],
    [TLS, /requires authentication/],
    [[...TLS, `${LOGIN}2`], /has refused the user/],
    [[...TLS, "connect.bearer.auth.token=hush"], /has refused the user/],
    [[...TLS, LOGIN, "connect.bearer.auth.token=hush"], /not both/],
    [[...TLS, "connect.basic.auth.user.info=hush"], /expected USER:PASSWORD/],
    [[...TLS, "connect.basic.auth.userinfo=ann:hush", "connect.ssl.store=x"], /without effect here: connect.basic.auth.userinfo, connect.ssl.store\n/],
  ]) {
    assertRefused(tryTo(["list"], lines, at ?? url), reason);
  }
  assertRefused(tryTo(["list"], [...TRUST, LOGIN], url), /cannot reach/);
  const listed = tryTo(["list", "--json"], TLS, url.replace("//", "//ann:hush%3A1@"));
  assert.deepEqual([listed.status, listed.stdout, listed.stderr], [0, "", ""]);
});

// Each of these changes makes the workers rebalance, so the next one may meet that.
test("the worker that does not lead takes changes, one right after the other", async () => {
  for (const name of ["a", "b", "c"]) connectors(["create", "-"], urls[1], JSON.stringify({ name, ...SINK, "tasks.max": 2 }));
  connectors(["delete", "c", "--yes"], urls[1]);
  connectors(["pause", "b"], urls[1]);
  await untilTasks("b", "PAUSED");
  await untilTasks("a", "RUNNING");
  for (const task of ["0", "1"]) connectors(["restart", "a", "--task", task], urls[1]);
  assert.deepEqual(names(), ["a", "b"]);
});

test("the console logs in by itself, and does not show how", async () => {
  const { console: site } = await startConsole(...profile([...TLS, `connect.url=${urls[0].replace("//", "//ann:hush%3A1@")}`]), "--allow-changes");
  await untilShown(`${site}/connectors`, "FileStreamSink");
  for (const path of ["/connectors/a", "/change/pause-connector?connector=a"]) {
    const { text } = await request(site + path);
    assert.ok(text.includes("127.0.0.1:") && !text.includes("hush"), path);
  }
  const refused = await startConsole(...profile([...TLS, `${LOGIN}2`]), "--connect", urls[0]);
  await untilShown(refused.console, "has refused the user");
});

test("a change of an odd name is not passed on, since it would hit another connector", async () => {
  const body = JSON.stringify({ name: "a;b", config: SINK, initial_state: "STOPPED" });
  const certificate = ["--cert-type", "P12", "--cert", `${STORE}:hush-store`, "--cacert", file("worker.pem", run("keytool", ["-exportcert", "-rfc", ...KEYTOOL]))];
  await until(() => run("curl", ["-fsS", ...certificate, "-u", "ann:hush:1", "-H", "content-type: application/json", "-d", body, `${urls[0]}/connectors`]));
  await until(() => described("a;b", urls[1]).state === "STOPPED");
  assertRefused(tryTo(["delete", "a;b", "--yes"], [...TLS, LOGIN], urls[1]), /could hit another connector/);
  await until(() => connectors(["delete", "a;b", "--yes"], urls[0]));
  await until(() => names().join() === "a,b");
});

test("the tasks of a worker that has died do not count as running, although Connect says so", async () => {
  connectors(["resume", "b"]);
  const { console: site } = await startConsole(...profile([...TLS, LOGIN]), "--connect", `${urls[1]},${urls[0]}`);
  const id = new URL(urls[1]).host;
  const tasks = () => ["a", "b"].flatMap((name) => described(name).tasks.map((task) => ({ name, ...task })));
  // Moving tasks to a new worker takes more than one rebalance.
  const lost = await until(() => {
    const all = tasks();
    const ofSecond = all.filter((task) => task.worker === id);
    return all.every((task) => task.state === "RUNNING") && ofSecond.length === 2 && ofSecond;
  });
  workers[1].kill("SIGKILL");
  const checkStates = () => {
    for (const { name, id: task, state, error } of tasks()) {
      const isLost = lost.some((it) => it.name === name && it.id === task);
      assert.deepEqual([state, error?.includes(`worker ${id} has left`)], isLost ? ["UNASSIGNED", true] : ["RUNNING", undefined]);
    }
    return true;
  };
  await until(checkStates);
  assertRefused(tryTo(["restart", lost[0].name, "--task", `${lost[0].id}`], [...TLS, LOGIN]), /has no worker at the moment/);
  await untilShown(site, "for a worker of Connect");
  await untilShown(`${site}/connectors`, "has left");

  // Connect keeps waiting when the worker is back.
  await startAt(1);
  await until(checkStates);
});

test("the next worker is asked when the leader has died", async () => {
  workers[0].kill("SIGKILL");
  // Until the other one leads, the outcome of a change is unknown.
  await until(() => tryTo(["delete", "b", "--yes"], [...TLS, LOGIN]) && names().join() === "a");
  await untilTasks("a", "RUNNING");
});
