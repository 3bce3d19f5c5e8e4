-- The tables with which the prompt of gateway.sh begins. orders.sql has the same ones, beside ksqlDB's statements.

CREATE TABLE orders (
  customer STRING,
  id INT,
  amount INT,
  ordered_at TIMESTAMP(3),
  WATERMARK FOR ordered_at AS ordered_at - INTERVAL '5' SECOND
) WITH (
  'connector' = 'kafka',
  'topic' = 'orders',
  'properties.bootstrap.servers' = '${OTTLA_BOOTSTRAP_SERVER}',
  'properties.isolation.level' = 'read_committed',
  'scan.startup.mode' = 'earliest-offset',
  'key.format' = 'raw',
  'key.fields' = 'customer',
  'value.format' = 'json',
  'value.fields-include' = 'EXCEPT_KEY'
);

CREATE TABLE customers (
  name STRING,
  city STRING,
  moved_at TIMESTAMP(3),
  WATERMARK FOR moved_at AS moved_at,
  PRIMARY KEY (name) NOT ENFORCED
) WITH (
  'connector' = 'upsert-kafka',
  'topic' = 'customers',
  'properties.bootstrap.servers' = '${OTTLA_BOOTSTRAP_SERVER}',
  'properties.isolation.level' = 'read_committed',
  'key.format' = 'raw',
  'value.format' = 'json',
  'value.fields-include' = 'EXCEPT_KEY'
);
