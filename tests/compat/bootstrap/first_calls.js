// kafkajs uses topics that do not exist yet, each with a new client. The broker creates them.
//
// usage: node first_calls.js HOST:PORT,…
process.env.KAFKAJS_NO_PARTITIONER_WARNING = "1";
const assert = require("assert");
const { readFileSync } = require("fs");
const { Kafka, logLevel } = require("kafkajs");

const topic = `first-${process.pid}`;
const { CA_FILE, ADMIN_PASSWORD } = process.env;
const security = CA_FILE && {
  ssl: { ca: readFileSync(CA_FILE) },
  sasl: { mechanism: "scram-sha-512", username: "admin", password: ADMIN_PASSWORD },
};
const brokers = process.argv[2].split(",");
const kafka = () => new Kafka({ brokers, ...security, logLevel: logLevel.NOTHING, retry: { retries: 10 } });

async function send(topic, value) {
  const producer = kafka().producer();
  await producer.connect();
  await producer.send({ topic, messages: [{ value }] });
  await producer.disconnect();
}

async function main() {
  await send(`${topic}-written`, "one");
  const consumer = kafka().consumer({ groupId: topic, maxWaitTimeInMs: 200 });
  await consumer.connect();
  await consumer.subscribe({ topics: [topic], fromBeginning: true });
  let received;
  const value = new Promise((resolve) => { received = resolve; });
  await consumer.run({ eachMessage: async ({ message }) => received(message.value.toString()) });
  await send(topic, "two");
  assert.equal(await value, "two");
  await consumer.disconnect();
  const admin = kafka().admin();
  await admin.connect();
  assert((await admin.listGroups()).groups.some(({ groupId }) => groupId === topic));
  await admin.disconnect();
}

// Node also exits when nothing is left to wait for.
process.exitCode = 1;
main().then(() => process.exit(0), (error) => { console.log(`FAILED ${error.stack}`); process.exit(1); });
