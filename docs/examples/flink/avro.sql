-- Writes the orders of orders.sql as Avro, with their schema in Ottla's registry, and reads them back.

-- ksqlDB: CREATE STREAM orders_avro WITH (KAFKA_TOPIC = 'orders-avro', VALUE_FORMAT = 'AVRO') AS
--           SELECT id, customer, amount FROM orders EMIT CHANGES;
CREATE TABLE orders_avro (id INT, customer STRING, amount INT) WITH (
  'connector' = 'kafka',
  'topic' = 'orders-avro',
  'properties.bootstrap.servers' = '${OTTLA_BOOTSTRAP_SERVER}',
  'format' = 'avro-confluent',
  'avro-confluent.url' = '${SCHEMA_REGISTRY_URL}',
  'sink.delivery-guarantee' = 'exactly-once',
  'sink.transactional-id-prefix' = 'orders-avro',
  'properties.transaction.timeout.ms' = '600000',
  'scan.startup.mode' = 'earliest-offset',
  'properties.isolation.level' = 'read_committed'
);
INSERT INTO orders_avro
SELECT id, customer, amount FROM orders;

-- ksqlDB: CREATE STREAM small_orders WITH (KAFKA_TOPIC = 'small-orders', VALUE_FORMAT = 'JSON') AS
--           SELECT id, customer, amount FROM orders_avro WHERE amount < 100 EMIT CHANGES;
CREATE TABLE small_orders (id INT, customer STRING, amount INT) WITH (
  'connector' = 'kafka',
  'topic' = 'small-orders',
  'properties.bootstrap.servers' = '${OTTLA_BOOTSTRAP_SERVER}',
  'format' = 'json',
  'sink.delivery-guarantee' = 'exactly-once',
  'sink.transactional-id-prefix' = 'small-orders',
  'properties.transaction.timeout.ms' = '600000'
);
INSERT INTO small_orders
SELECT id, customer, amount FROM orders_avro WHERE amount < 100;
