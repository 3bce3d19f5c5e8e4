// Workers of Kafka Connect, and what their tests share. Every secret in those tests contains "hush".
const { spawnSync } = require("node:child_process");
const path = require("node:path");
const { assert, file, run, start } = require("./harness");

const SINK = { "connector.class": "FileStreamSink", topics: "orders", file: "/dev/null" };
const compat = path.join(__dirname, "../compat");

// Starts a member of the Connect cluster of `dev`, and returns its process. `lines` are further properties.
function startWorker(dev, url, lines, javaFlags = []) {
  const jars = run(`${compat}/java/kafka`, ["libs", `${compat}/connect/pom.xml`]).trim();
  const properties = file(`worker-${new URL(url).port}.properties`, [
    `bootstrap.servers=${dev.address}`, `listeners=${url}`, "group.id=workers", "plugin.discovery=service_load", "offset.flush.interval.ms=500",
    ...["key", "value"].map((part) => `${part}.converter=org.apache.kafka.connect.storage.StringConverter`),
    ...["config", "offset", "status"].flatMap((kind) => [`${kind}.storage.topic=_connect-${kind}`, `${kind}.storage.replication.factor=1`]),
    "offset.storage.partitions=1", "status.storage.partitions=1", ...lines,
  ].join("\n"));
  const worker = start("java", [
    "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", `-Dlog4j2.configurationFile=${compat}/java/log4j2-tools.properties`, ...javaFlags,
    "-cp", `${jars}/*`, "org.apache.kafka.connect.cli.ConnectDistributed", properties,
  ]);
  worker.stdout.resume();
  return worker;
}

// Runs `ottla`, which may fail.
const attempt = (words, { input, env } = {}) => spawnSync("ottla", words, { input, env: { ...process.env, ...env }, encoding: "utf8" });

function assertRefused(done, reason) {
  assert.notEqual(done.status, 0, done.stdout);
  assert.match(done.stderr, reason);
  assert.doesNotMatch(done.stdout + done.stderr, /hush/);
}

module.exports = { SINK, assertRefused, attempt, startWorker };
