// Confluent's JavaScript client registers schemas of all three formats, and a second client decodes with them.
// usage: node serializers.js REGISTRY
const assert = require('node:assert/strict')
const sr = require('@confluentinc/schemaregistry')
const { create, createFileRegistry } = require('@bufbuild/protobuf')
const { FileDescriptorProtoSchema, FieldDescriptorProto_Type: Type } = require('@bufbuild/protobuf/wkt')

// A new one each time, so that no cache answers for the registry.
const client = () => new sr.SchemaRegistryClient({ baseURLs: [process.argv[2]] })
const VALUE = sr.SerdeType.VALUE
const order = { id: 7, customer: { name: 'Zoë' } }
const record = (name, fields) => JSON.stringify({ type: 'record', name, namespace: 'js', fields })

async function withReference(schemaType, name, referenced, schema) {
  await client().register(name, { schemaType, schema: referenced })
  const references = [{ name, subject: name, version: 1 }]
  await client().register(`js-${schemaType}-value`, { schemaType, schema, references })
}

async function avro() {
  const customer = record('Customer', [{ name: 'name', type: 'string' }])
  const schema = record('Order', [{ name: 'id', type: 'int' }, { name: 'customer', type: 'js.Customer' }])
  await withReference('AVRO', 'js.Customer', customer, schema)
  const bytes = await new sr.AvroSerializer(client(), VALUE, { useLatestVersion: true }).serialize('js-AVRO', order)
  const read = await new sr.AvroDeserializer(client(), VALUE, {}).deserialize('js-AVRO', bytes)
  assert.deepEqual(JSON.parse(JSON.stringify(read)), order)
}

async function json() {
  const customer = JSON.stringify({ type: 'object', properties: { name: { type: 'string' } } })
  const schema = JSON.stringify({ type: 'object', properties: { id: { type: 'integer' }, customer: { $ref: 'js-customer' } } })
  await withReference('JSON', 'js-customer', customer, schema)
  const serializer = new sr.JsonSerializer(client(), VALUE, { useLatestVersion: true, validate: true })
  const bytes = await serializer.serialize('js-JSON', order)
  assert.deepEqual(await new sr.JsonDeserializer(client(), VALUE, { validate: true }).deserialize('js-JSON', bytes), order)
}

async function protobuf() {
  const file = (name, message, field, dependency = []) =>
    create(FileDescriptorProtoSchema, { name, package: 'js', syntax: 'proto3', dependency, messageType: [{ name: message, field }] })
  const field = (name, number, type, more) => ({ name, jsonName: name, number, type, label: 1, ...more })
  const customer = file('js/customer.proto', 'Customer', [field('name', 1, Type.STRING)])
  const fields = [field('id', 1, Type.INT32), field('customer', 2, Type.MESSAGE, { typeName: '.js.Customer' })]
  const files = createFileRegistry(file('js/order.proto', 'Order', fields, [customer.name]), () => customer)
  const kind = files.getMessage('js.Order')
  const serializer = new sr.ProtobufSerializer(client(), VALUE, { autoRegisterSchemas: true })
  serializer.registry.add(kind)
  const bytes = await serializer.serialize('js-PROTOBUF', create(kind, order))
  const read = await new sr.ProtobufDeserializer(client(), VALUE, {}).deserialize('js-PROTOBUF', bytes)
  assert.deepEqual([read.id, read.customer.name], [order.id, order.customer.name])
}

async function administration() {
  const metadata = { properties: { owner: 'billing' } }
  const first = { schema: record('A', [{ name: 'a', type: 'int' }]), metadata }
  const second = { schema: record('A', [{ name: 'b', type: 'int' }]) }
  const id = await client().register('js-admin', first)
  assert.equal(await client().getId('js-admin', first), id)
  assert.equal((await client().getLatestWithMetadata('js-admin', metadata.properties)).id, id)
  await assert.rejects(client().register('js-admin', second), { status: 409 })
  await client().updateCompatibility('js-admin', sr.Compatibility.NONE)
  await client().register('js-admin', second)
  assert.deepEqual(await client().getAllVersions('js-admin'), [1, 2])
  assert.deepEqual(await client().deleteSubject('js-admin'), [1, 2])
  await assert.rejects(client().getLatestSchemaMetadata('js-admin'), { errorCode: 40401 })
}

async function main() {
  for (const test of [avro, json, protobuf, administration]) {
    await test()
    console.log(`javascript ${test.name}: ok`)
  }
}

main().catch((error) => {
  console.error(error)
  process.exit(1)
})
