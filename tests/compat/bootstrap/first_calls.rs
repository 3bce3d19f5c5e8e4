//! Rust's rdkafka produces, consumes in a group and administers, each with a new client.
//!
//! usage: first_calls HOST:PORT,…

use std::error::Error;
use std::time::Duration;

use futures_executor::block_on;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};
use rdkafka::{ClientConfig, Message};

const TIMEOUT: Duration = Duration::from_secs(60);

fn main() -> Result<(), Box<dyn Error>> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", std::env::args().nth(1).ok_or("expected the addresses")?);
    if let Ok(file) = std::env::var("KCAT_PROPERTIES") {
        let text = std::fs::read_to_string(file)?;
        for (key, value) in text.lines().filter_map(|line| line.split_once('=')) {
            config.set(key, value);
        }
    }

    let admin: AdminClient<_> = config.create()?;
    let topic = NewTopic::new("created", 2, TopicReplication::Fixed(1));
    let results = block_on(admin.create_topics([&topic], &AdminOptions::new()))?;
    assert_eq!(results, [Ok("created".to_owned())]);

    // The broker creates this topic.
    let producer: ThreadedProducer<DefaultProducerContext> =
        config.clone().set("transactional.id", "first").create()?;
    producer.init_transactions(TIMEOUT)?;
    producer.begin_transaction()?;
    producer.send(BaseRecord::<(), _>::to("first").payload("one")).map_err(|(error, _)| error)?;
    producer.commit_transaction(TIMEOUT)?;

    for protocol in ["classic", "consumer"] {
        let consumer: BaseConsumer = config
            .clone()
            .set("group.id", protocol)
            .set("group.protocol", protocol)
            .set("auto.offset.reset", "earliest")
            .create()?;
        consumer.subscribe(&["first"])?;
        // Skips errors: the crate reports each attempt to dial the coordinator that is down.
        let record = consumer.iter().find_map(Result::ok).ok_or("no record has arrived")?;
        assert_eq!(record.payload(), Some(&b"one"[..]));
        consumer.commit_message(&record, CommitMode::Sync)?;
    }

    let consumer: BaseConsumer = config.create()?;
    assert_eq!(consumer.fetch_group_list(Some("classic"), TIMEOUT)?.groups().len(), 1);
    Ok(())
}
