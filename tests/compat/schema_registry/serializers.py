"""Confluent's Python client sends records of all three formats through a broker that validates their payloads, and reads
them back. Each schema refers to another one. Each format runs with the id in the payload and in a header.

usage: serializers.py BROKER REGISTRY JSON_LEVEL        JSON_LEVEL: payload, or id if the broker cannot check JSON
"""

import json
import sys
import time

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.schema_registry import (
    Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer, prefix_schema_id_serializer)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory, timestamp_pb2

BROKER, REGISTRY, JSON_LEVEL = sys.argv[1:]
ORDERS = [{"id": number, "customer": {"name": f"Zoë {number}"}} for number in range(1, 6)]
Field = descriptor_pb2.FieldDescriptorProto


def client():
    """A new one, so that no cache answers for the registry."""
    return SchemaRegistryClient({"url": REGISTRY})


def avro_record(name, /, **fields):
    fields = [{"name": field, "type": kind} for field, kind in fields.items()]
    return json.dumps({"type": "record", "name": name, "namespace": "shop", "fields": fields})


def avro(config):
    client().register_schema("shop.Customer", Schema(avro_record("Customer", name="string"), "AVRO"))
    schema = Schema(avro_record("Order", id="long", customer="shop.Customer"), "AVRO",
                    [SchemaReference("shop.Customer", "shop.Customer", 1)])
    return AvroSerializer(client(), schema, conf=config), AvroDeserializer(client()), ORDERS


def json_schema(config):
    customer = {"type": "object", "properties": {"name": {"type": "string"}}, "required": ["name"]}
    client().register_schema("customer.json", Schema(json.dumps(customer), "JSON"))
    order = {"title": "Order", "type": "object",
             "properties": {"id": {"type": "integer"}, "customer": {"$ref": "customer.json"}}}
    schema = Schema(json.dumps(order), "JSON", [SchemaReference("customer.json", "customer.json", 1)])
    return JSONSerializer(schema, client(), conf=config), JSONDeserializer(None, schema_registry_client=client()), ORDERS


def order_class():
    """What protoc makes of two files. The serializer registers the imported one by itself, as `shop/customer.proto`."""
    customer = descriptor_pb2.FileDescriptorProto(name="shop/customer.proto", package="shop", syntax="proto3")
    customer.message_type.add(name="Customer").field.add(
        name="name", number=1, type=Field.TYPE_STRING, label=Field.LABEL_OPTIONAL)
    order = descriptor_pb2.FileDescriptorProto(
        name="shop/order.proto", package="shop", syntax="proto3", dependency=[customer.name, timestamp_pb2.DESCRIPTOR.name])
    # With another message before it, a record names its message by an index.
    order.message_type.add(name="Unused")
    fields = order.message_type.add(name="Order").field
    fields.add(name="id", number=1, type=Field.TYPE_INT64, label=Field.LABEL_OPTIONAL)
    for number, name, kind in [(2, "customer", ".shop.Customer"), (3, "at", ".google.protobuf.Timestamp")]:
        fields.add(name=name, number=number, type=Field.TYPE_MESSAGE, type_name=kind, label=Field.LABEL_OPTIONAL)
    pool = descriptor_pool.Default()
    for file in (customer, order):
        pool.AddSerializedFile(file.SerializeToString())
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


def protobuf(config):
    kind = order_class()
    orders = [json_format.ParseDict({**order, "at": "2026-01-31T12:00:00Z"}, kind()) for order in ORDERS]
    return ProtobufSerializer(kind, client(), config), ProtobufDeserializer(kind, None, client()), orders


def produce(topic, records):
    """Returns the error of each record, or `None`."""
    producer, errors = Producer({"bootstrap.servers": BROKER}), []
    for value, headers in records:
        producer.produce(topic, value, headers=headers, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(120) == 0
    return errors


def consume(topic, count):
    consumer = Consumer({"bootstrap.servers": BROKER, "group.id": "unused", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    messages, deadline = [], time.monotonic() + 120
    while len(messages) < count and time.monotonic() < deadline:
        messages += [message for message in consumer.consume(count - len(messages), 1) if not message.error()]
    consumer.close()
    return messages


def round_trip(admin, make, place, id_serializer):
    topic = f"{make.__name__}-{place}"
    level = JSON_LEVEL if make is json_schema else "payload"
    validation = {"confluent.value.schema.validation": "true", "schema.validation.level": level}
    admin.create_topics([NewTopic(topic, 1, config=validation)])[topic].result(120)
    serializer, deserializer, orders = make({"schema.id.serializer": id_serializer})
    contexts = [SerializationContext(topic, MessageField.VALUE, []) for _ in orders]
    records = [(serializer(order, context), context.headers) for order, context in zip(orders, contexts)]
    assert all(bool(headers) == (place == "header") for _, headers in records)
    errors = produce(topic, records)
    assert errors == [None] * len(orders), errors
    read = [deserializer(message.value(), SerializationContext(topic, MessageField.VALUE, message.headers()))
            for message in consume(topic, len(orders))]
    assert read == orders, read

    value, headers = records[0]
    for misfit in [(b"plain text", [])] + [(value[:-1], headers)] * (level == "payload"):
        [error] = produce(topic, [misfit])
        assert error and error.code() == KafkaError.INVALID_RECORD, error

    # An application that may not register finds its schema.
    for config in [{"auto.register.schemas": False}, {"auto.register.schemas": False, "use.latest.version": True}]:
        serializer, _, _ = make({"schema.id.serializer": id_serializer, **config})
        context = SerializationContext(topic, MessageField.VALUE, [])
        assert (serializer(orders[0], context), context.headers) == records[0], config
    assert client().get_versions(f"{topic}-value") == [1]
    assert len(client().get_latest_version(f"{topic}-value").schema.references) >= 1
    print(f"{topic}: ok")


def refusal(call, *arguments):
    try:
        call(*arguments)
    except SchemaRegistryError as error:
        return error.http_status_code, error.error_code
    raise AssertionError(f"{call.__name__} has succeeded")


def administration():
    first, second = Schema(avro_record("A", a="int"), "AVRO"), Schema(avro_record("A", a="int", b="int"), "AVRO")
    first_id = client().register_schema("admin", first)
    assert not client().test_compatibility("admin", second)
    assert refusal(client().register_schema, "admin", second) == (409, 409)
    assert refusal(client().lookup_schema, "admin", second) == (404, 40403)
    client().set_compatibility("admin", "FORWARD")
    assert client().get_compatibility("admin") == "FORWARD"
    registered = client().register_schema_full_response("admin", second)
    assert client().get_schema_by_guid(registered.guid).schema_str == client().get_schema(registered.schema_id).schema_str
    assert "shop/customer.proto" in client().get_subjects()
    assert client().delete_version("admin", 2) == 2
    client().delete_subject("admin")
    client().delete_subject("admin", permanent=True)
    assert refusal(client().get_schema, first_id) == (404, 40403)
    assert client().register_schema("admin", first) > registered.schema_id
    print("administration: ok")


def main():
    admin = AdminClient({"bootstrap.servers": BROKER})
    for make in (avro, protobuf, json_schema):
        for place, id_serializer in [("prefix", prefix_schema_id_serializer), ("header", header_schema_id_serializer)]:
            round_trip(admin, make, place, id_serializer)
    administration()


main()
