// Tries each login of a table with kafkajs. run.sh describes the table and the output.
const { readFileSync } = require('fs')
const { Kafka, logLevel } = require('kafkajs')

const text = path => readFileSync(path, 'utf8')

function clientOf(address, mechanism, username, secret) {
  const options = { brokers: [address], ssl: { ca: text('ca.pem') }, connectionTimeout: 10000, logLevel: logLevel.NOTHING }
  if (mechanism === 'certificate') {
    Object.assign(options.ssl, { key: text(secret), cert: text(secret) })
  } else if (mechanism === 'OAUTHBEARER') {
    options.sasl = { mechanism, oauthBearerProvider: async () => ({ value: text(secret) }) }
  } else {
    options.sasl = { mechanism, username, password: secret }
  }
  return new Kafka(options)
}

async function exchange(kafka, topic) {
  const producer = kafka.producer({ retry: { retries: 0 } })
  await producer.connect()
  await producer.send({ topic, messages: [{ value: 'kafkajs' }] })
  await producer.disconnect()
  const consumer = kafka.consumer({ groupId: `kafkajs-${topic}`, maxWaitTimeInMs: 100 })
  await consumer.subscribe({ topic, fromBeginning: true })
  await new Promise((resolve, reject) => {
    setTimeout(reject, 30000, new Error('no record arrived'))
    consumer.run({ eachMessage: async ({ message }) => `${message.value}` === 'kafkajs' && resolve() }).catch(reject)
  })
  await consumer.disconnect()
}

// kafkajs ignores the challenge with which RFC 7628 refuses a token, and learns of the refusal when the connection closes.
const isRefusal = (mechanism, { message }) =>
  /authentication failed|SSL alert number/i.test(message) || (mechanism === 'OAUTHBEARER' && message === 'Closed connection')

async function main() {
  for (const line of text('logins').trim().split('\n')) {
    const [name, address, mechanism, user, secret] = line.split(' ')
    // kafkajs cannot log in with a delegation token.
    if (mechanism === 'token') continue
    const verdict = await exchange(clientOf(address, mechanism, user, secret), mechanism).then(
      () => 'accepted',
      error => `${isRefusal(mechanism, error) ? 'refused' : 'error'} ${JSON.stringify(error.message)}`,
    )
    console.log('kafkajs', name, verdict)
  }
  process.exit()
}

main()
