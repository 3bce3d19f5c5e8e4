-- A filter, a windowed aggregate and a stream-table join in Flink SQL, each below the ksqlDB statement that it replaces.

-- ksqlDB: SET 'processing.guarantee' = 'exactly_once_v2';
-- Flink commits its transactions with each checkpoint, so results appear at this interval.
SET 'execution.checkpointing.interval' = '2 s';
SET 'execution.checkpointing.mode' = 'EXACTLY_ONCE';
SET 'parallelism.default' = '1';
-- Windows and joins wait for the time of every input partition to pass, unless it has been quiet for so long.
SET 'table.exec.source.idle-timeout' = '5 min';

-- ksqlDB: CREATE STREAM orders (customer VARCHAR KEY, id INT, amount INT, ordered_at VARCHAR)
--           WITH (KAFKA_TOPIC = 'orders', VALUE_FORMAT = 'JSON',
--                 TIMESTAMP = 'ordered_at', TIMESTAMP_FORMAT = 'yyyy-MM-dd HH:mm:ss');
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
  'scan.startup.mode' = 'earliest-offset',
  'key.format' = 'raw',
  'key.fields' = 'customer',
  'value.format' = 'json',
  'value.fields-include' = 'EXCEPT_KEY'
);

-- ksqlDB: CREATE TABLE customers (name VARCHAR PRIMARY KEY, city VARCHAR, moved_at VARCHAR)
--           WITH (KAFKA_TOPIC = 'customers', VALUE_FORMAT = 'JSON',
--                 TIMESTAMP = 'moved_at', TIMESTAMP_FORMAT = 'yyyy-MM-dd HH:mm:ss');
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
  'key.format' = 'raw',
  'value.format' = 'json',
  'value.fields-include' = 'EXCEPT_KEY'
);

-- Each output needs a transactional ID prefix of its own, and a transaction timeout within the broker's
-- transaction.max.timeout.ms (15 minutes). Flink's default is an hour.

-- ksqlDB: CREATE STREAM large_orders AS
--           SELECT id, customer, amount FROM orders WHERE amount >= 100 EMIT CHANGES;
CREATE TABLE large_orders (id INT, customer STRING, amount INT) WITH (
  'connector' = 'kafka',
  'topic' = 'large-orders',
  'properties.bootstrap.servers' = '${OTTLA_BOOTSTRAP_SERVER}',
  'format' = 'json',
  'sink.delivery-guarantee' = 'exactly-once',
  'sink.transactional-id-prefix' = 'large-orders',
  'properties.transaction.timeout.ms' = '600000'
);
INSERT INTO large_orders
SELECT id, customer, amount FROM orders WHERE amount >= 100;

-- ksqlDB: CREATE TABLE sales_per_minute AS
--           SELECT WINDOWSTART AS starts_at, customer, COUNT(*) AS sales, SUM(amount) AS total
--           FROM orders WINDOW TUMBLING (SIZE 1 MINUTE, GRACE PERIOD 5 SECONDS)
--           GROUP BY customer EMIT FINAL;
CREATE TABLE sales_per_minute (starts_at TIMESTAMP(3), customer STRING, sales BIGINT, total INT) WITH (
  'connector' = 'kafka',
  'topic' = 'sales-per-minute',
  'properties.bootstrap.servers' = '${OTTLA_BOOTSTRAP_SERVER}',
  'format' = 'json',
  'sink.delivery-guarantee' = 'exactly-once',
  'sink.transactional-id-prefix' = 'sales-per-minute',
  'properties.transaction.timeout.ms' = '600000'
);
INSERT INTO sales_per_minute
SELECT window_start, customer, COUNT(*), SUM(amount)
FROM TUMBLE(TABLE orders, DESCRIPTOR(ordered_at), INTERVAL '1' MINUTE)
GROUP BY window_start, window_end, customer;

-- ksqlDB: CREATE STREAM shipments AS
--           SELECT o.id, o.customer, c.city FROM orders o JOIN customers c ON o.customer = c.name EMIT CHANGES;
CREATE TABLE shipments (id INT, customer STRING, city STRING) WITH (
  'connector' = 'kafka',
  'topic' = 'shipments',
  'properties.bootstrap.servers' = '${OTTLA_BOOTSTRAP_SERVER}',
  'format' = 'json',
  'sink.delivery-guarantee' = 'exactly-once',
  'sink.transactional-id-prefix' = 'shipments',
  'properties.transaction.timeout.ms' = '600000'
);
INSERT INTO shipments
SELECT o.id, o.customer, c.city
FROM orders AS o JOIN customers FOR SYSTEM_TIME AS OF o.ordered_at AS c ON o.customer = c.name;
