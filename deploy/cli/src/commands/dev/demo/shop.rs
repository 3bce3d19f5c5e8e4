//! The shop's producers: some thirty records a second, in waves.

use std::collections::VecDeque;
use std::time::Duration;

use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};
use ottla_common::clock::wall_time_ms;
use ottla_operations::registry::Encoder;
use ottla_protocol::records::RecordHeader;
use serde_json::{Value, json};

use super::topics::{
    CUSTOMERS, DEAD_LETTERS, Encoders, INVENTORY, ORDERS, PAGE_VIEWS, PAYMENTS, SHIPMENTS,
};
use super::{Access, RESTART_DELAY};

const TICK: Duration = Duration::from_secs(1);

/// A new shop gets a past of this many ticks, so far apart.
const PAST_TICKS: i64 = 240;
const PAST_TICK_MS: i64 = 5000;

/// How often a forgotten till sends an order that is not Avro, and into which partition.
const LEGACY_INTERVAL_MS: i64 = 20 * 60_000;
const LEGACY_PARTITION: i32 = 2;

/// How many later orders come in before one is shipped.
const UNSHIPPED_MAX: usize = 40;

const CUSTOMER_IDS: std::ops::Range<usize> = 1000..1400;

/// With their prices in cents.
const PRODUCTS: [(&str, u32); 10] = [
    ("espresso-beans-1kg", 2490),
    ("filter-coffee-500g", 1190),
    ("hand-grinder", 6900),
    ("milk-jug", 1850),
    ("moka-pot", 3400),
    ("paper-filters", 450),
    ("pour-over-kettle", 5900),
    ("sencha-100g", 980),
    ("stoneware-mug", 1600),
    ("travel-press", 2950),
];
const FIRST_NAMES: [&str; 8] =
    ["Amara", "Björn", "Chen", "Dalia", "Émile", "Farid", "Greta", "Hana"];
const LAST_NAMES: [&str; 7] = ["Okafor", "Lindqvist", "Wu", "Novák", "Moreau", "Rahimi", "Sato"];
const COUNTRIES: [&str; 9] = ["DE", "FR", "NL", "DE", "SE", "CZ", "ES", "IT", "AT"];

pub(super) struct Shop {
    encoders: Encoders,
    next_order: i64,
    unshipped: VecDeque<i64>,
    /// The order and the amount in cents.
    unpaid: Vec<(i64, u32)>,
    next_legacy_ms: i64,
    producers: Option<Producers>,
}

#[derive(Clone)]
struct Producers {
    storefront: Producer,
    checkout: Producer,
    warehouse: Producer,
    /// Writes in transactions.
    payments: Producer,
}

impl Producers {
    async fn connect(access: &Access) -> anyhow::Result<Self> {
        let producer = async |client_id: &str, transactional_id: Option<&str>| {
            let transactional_id = transactional_id.map(str::to_owned);
            let options = ProducerOptions { transactional_id, linger_ms: 20, ..Default::default() };
            anyhow::Ok(Producer::new(access.connect(client_id).await?, options)?)
        };
        let payments = producer("payment-gateway", Some("payment-gateway-1")).await?;
        payments.init_transactions().await?;
        Ok(Self {
            storefront: producer("storefront", None).await?,
            checkout: producer("checkout", None).await?,
            warehouse: producer("warehouse", None).await?,
            payments,
        })
    }
}

/// What the records of one event have in common.
struct Event {
    at_ms: i64,
    headers: Vec<RecordHeader>,
}

impl Event {
    fn new(at_ms: i64) -> Self {
        let trace = format!("00-{:032x}-{:016x}-01", fastrand::u128(..), fastrand::u64(..));
        Self { at_ms, headers: vec![RecordHeader::new("traceparent", trace)] }
    }

    fn record<'a>(&'a self, topic: &'a str, key: &'a str, value: &'a [u8]) -> ProducerRecord<'a> {
        ProducerRecord {
            topic,
            partition: None,
            key: Some(key.as_bytes()),
            value: Some(value),
            headers: &self.headers,
            timestamp_ms: Some(self.at_ms),
        }
    }
}

fn pick<T: Copy, const N: usize>(choices: [T; N]) -> T {
    choices[fastrand::usize(..N)]
}

fn one_in(times: u32) -> bool {
    fastrand::u32(..times) == 0
}

fn encode(encoder: &Encoder, value: &Value) -> anyhow::Result<bytes::Bytes> {
    encoder.encode(value.to_string().as_bytes()).map_err(anyhow::Error::msg)
}

impl Shop {
    pub(super) fn new(encoders: Encoders) -> Self {
        let now_ms = wall_time_ms();
        Self {
            encoders,
            // Grows faster than the shop sells, so that a restart does not repeat numbers.
            next_order: now_ms / 100 % 100_000_000,
            unshipped: VecDeque::new(),
            unpaid: Vec::new(),
            next_legacy_ms: now_ms,
            producers: None,
        }
    }

    /// Connects, and writes the past of a new shop.
    pub(super) async fn open(&mut self, access: &Access, is_new: bool) -> anyhow::Result<()> {
        let producers = self.producers.insert(Producers::connect(access).await?).clone();
        if !is_new {
            return Ok(());
        }
        let now_ms = wall_time_ms();
        let first_ms = now_ms - PAST_TICKS * PAST_TICK_MS;
        for id in CUSTOMER_IDS {
            customer(&producers.storefront, id, first_ms).await?;
        }
        self.next_legacy_ms = now_ms - 5 * 60_000;
        producers.payments.begin_transaction().await?;
        for tick in 0..PAST_TICKS {
            let at_ms = first_ms + tick * PAST_TICK_MS;
            self.trade(&producers, at_ms).await?;
            self.pay(&producers.payments, at_ms).await?;
        }
        producers.payments.commit_transaction().await?;
        for producer in [producers.storefront, producers.checkout, producers.warehouse] {
            producer.flush().await;
        }
        Ok(())
    }

    pub(super) async fn run(mut self, access: &Access) {
        for tick in 0..=u64::MAX {
            tokio::time::sleep(TICK).await;
            // For example, somebody has deleted a topic, or aborted the transaction.
            if self.tick(access, tick).await.is_err() {
                self.unpaid.clear();
                tokio::time::sleep(RESTART_DELAY).await;
            }
        }
    }

    async fn tick(&mut self, access: &Access, tick: u64) -> anyhow::Result<()> {
        let producers = match self.producers.take() {
            Some(producers) => producers,
            None => Producers::connect(access).await?,
        };
        let now_ms = wall_time_ms();
        self.trade(&producers, now_ms).await?;
        if tick.is_multiple_of(3) && !self.unpaid.is_empty() {
            let (payments, unpaid) = (&producers.payments, self.unpaid.clone());
            payments.begin_transaction().await?;
            self.pay(payments, now_ms).await?;
            if one_in(20) {
                // The bank did not answer. The next transaction has the same payments.
                payments.flush().await;
                payments.abort_transaction().await?;
                self.unpaid = unpaid;
            } else {
                payments.commit_transaction().await?;
            }
        }
        self.producers = Some(producers);
        Ok(())
    }

    /// What happens in the time before `at_ms`.
    async fn trade(&mut self, producers: &Producers, at_ms: i64) -> anyhow::Result<()> {
        let seconds = at_ms as f64 / 1000.0;
        let visitors = 15.0 + 6.0 * (seconds / 47.0).sin() + 3.0 * (seconds / 11.0).sin();
        let views = (visitors + 3.0 * fastrand::f64()) as i64;
        for view in 0..views {
            let event = Event::new(at_ms - (views - view) * 1000 / (views + 1));
            let (id, (sku, _)) = (fastrand::usize(CUSTOMER_IDS), pick(PRODUCTS));
            let product = format!("/products/{sku}");
            let value = json!({
                "path": pick(["/", "/cart", "/search", &product, &product, &product]),
                "customer": format!("c-{id}"),
                "referrer": pick([None, None, Some("search"), Some("newsletter")]),
                "device": pick(["phone", "phone", "desktop", "tablet"]),
                "load_ms": 40 + fastrand::u32(..20).pow(2),
            });
            let (session, value) = (format!("s-{:06x}", id * 7919), value.to_string());
            producers.storefront.send(event.record(PAGE_VIEWS, &session, value.as_bytes())).await?;
            if one_in(6) {
                self.order(producers, id, &event).await?;
            }
        }
        if one_in(4) {
            customer(&producers.storefront, fastrand::usize(CUSTOMER_IDS), at_ms).await?;
        }
        if at_ms >= self.next_legacy_ms {
            self.next_legacy_ms = at_ms + LEGACY_INTERVAL_MS;
            self.legacy_order(&producers.checkout, at_ms).await?;
        }
        Ok(())
    }

    async fn order(
        &mut self,
        producers: &Producers,
        buyer: usize,
        event: &Event,
    ) -> anyhow::Result<()> {
        let (mut items, mut cents) = (Vec::new(), 0);
        for (sku, price) in fastrand::choose_multiple(PRODUCTS, fastrand::usize(1..=3)) {
            let quantity = pick([1, 1, 1, 2, 3]);
            cents += quantity * price;
            items
                .push(json!({"sku": sku, "quantity": quantity, "price": f64::from(price) / 100.0}));
            let stock = json!({"sku": sku, "available": fastrand::u32(20..400)}).to_string();
            producers.warehouse.send(event.record(INVENTORY, sku, stock.as_bytes())).await?;
        }
        let id = self.next_order;
        self.next_order += 1;
        let order = json!({
            "id": id,
            "customer": format!("c-{buyer}"),
            "country": COUNTRIES[buyer % COUNTRIES.len()],
            "items": items,
            "total": f64::from(cents) / 100.0,
            "channel": pick(["WEB", "WEB", "IOS", "ANDROID"]),
            "coupon": one_in(8).then(|| pick(["WELCOME10", "FREESHIP"])),
        });
        let value = encode(&self.encoders.order, &order)?;
        producers.checkout.send(event.record(ORDERS, &id.to_string(), &value)).await?;
        self.unpaid.push((id, cents));
        self.unshipped.push_back(id);
        if self.unshipped.len() > UNSHIPPED_MAX
            && let Some(id) = self.unshipped.pop_front()
        {
            let shipment = json!({
                "order": id,
                "status": pick(["packed", "shipped", "shipped"]),
                "carrier": pick(["post", "courier", "bike"]),
                "tracking": format!("TR{:010}", fastrand::u32(..)),
            });
            let (event, value) =
                (Event::new(event.at_ms), encode(&self.encoders.shipment, &shipment)?);
            producers.warehouse.send(event.record(SHIPMENTS, &id.to_string(), &value)).await?;
        }
        Ok(())
    }

    /// Writes the record at which `fraud-check` gets stuck, and its copy among the dead letters.
    async fn legacy_order(&mut self, checkout: &Producer, at_ms: i64) -> anyhow::Result<()> {
        let key = self.next_order.to_string();
        self.next_order += 1;
        let value = format!("{key};c-1042;DE;moka-pot;1;34,00");
        let mut event = Event { at_ms, headers: vec![RecordHeader::new("source", "till-7")] };
        let record = event.record(ORDERS, &key, value.as_bytes());
        checkout.send(ProducerRecord { partition: Some(LEGACY_PARTITION), ..record }).await?;
        event.headers.push(RecordHeader::new("error", "unknown magic byte"));
        event.headers.push(RecordHeader::new("original-topic", ORDERS));
        checkout.send(event.record(DEAD_LETTERS, &key, value.as_bytes())).await?;
        Ok(())
    }

    async fn pay(&mut self, payments: &Producer, at_ms: i64) -> anyhow::Result<()> {
        for (order, cents) in std::mem::take(&mut self.unpaid) {
            let payment = json!({
                // Too large for a JavaScript number.
                "id": fastrand::u64(1 << 62..).to_string(),
                "order": order,
                "cents": cents,
                "currency": "EUR",
                "method": pick(["CARD", "CARD", "WALLET", "INVOICE"]),
            });
            let (event, value) = (Event::new(at_ms), encode(&self.encoders.payment, &payment)?);
            payments.send(event.record(PAYMENTS, &order.to_string(), &value)).await?;
        }
        Ok(())
    }
}

/// Updates a customer, or now and then deletes one.
async fn customer(storefront: &Producer, id: usize, at_ms: i64) -> anyhow::Result<()> {
    let (first, last) = (FIRST_NAMES[id % FIRST_NAMES.len()], LAST_NAMES[id % LAST_NAMES.len()]);
    let (key, event) = (format!("c-{id}"), Event::new(at_ms));
    let value = json!({
        "name": format!("{first} {last}"),
        "email": format!("{key}@example.com"),
        "country": COUNTRIES[id % COUNTRIES.len()],
        "points": fastrand::u32(..5000),
        "newsletter": one_in(3),
    });
    let value = value.to_string();
    let record = event.record(CUSTOMERS, &key, value.as_bytes());
    storefront
        .send(ProducerRecord { value: record.value.filter(|_| !one_in(40)), ..record })
        .await?;
    Ok(())
}
