//! The writers: one idempotent producer for each partition, with unique values.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_client::producer::{Acks, Delivery, Producer, ProducerOptions, ProducerRecord};
use ottla_tests::history::records::StoredRecord;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::{Arguments, Outcomes, TIMEOUT, connect};

/// The number of unacknowledged records per partition.
const IN_FLIGHT_MAX: usize = 200;

/// The pause before the next attempt to connect.
const CONNECT_PAUSE: Duration = Duration::from_millis(100);

/// Writes unique values to a partition until `stopping`. After an error a new producer with a new
/// name takes over.
pub(crate) async fn write(
    arguments: Arc<Arguments>,
    partition: i32,
    outcomes: Arc<Mutex<Outcomes>>,
    stopping: Arc<AtomicBool>,
) -> anyhow::Result<()> {
    let (mut count, mut lives) = (0_u64, 0);
    while !stopping.load(Ordering::SeqCst) {
        lives += 1;
        let name = format!("writer {partition}.{lives}");
        let options =
            ProducerOptions { acks: Acks::All, linger_ms: 1, ..ProducerOptions::default() };
        let Ok(cluster) = connect(&arguments).await else {
            // The broker may have been hit by a fault just now.
            outcomes.lock().problems.insert(partition, "cannot connect to a broker".to_owned());
            tokio::time::sleep(CONNECT_PAUSE).await;
            continue;
        };
        let producer = Producer::new(cluster, options)?;
        let (in_flight, settling) = mpsc::channel(IN_FLIGHT_MAX);
        let has_failed = Arc::new(AtomicBool::new(false));
        let settled = settle(settling, Arc::clone(&outcomes), Arc::clone(&has_failed));
        let settled = tokio::spawn(settled);
        while !has_failed.load(Ordering::SeqCst) && !stopping.load(Ordering::SeqCst) {
            count += 1;
            let value = format!("{name}/{count}");
            let record = ProducerRecord {
                topic: &arguments.topic,
                partition: Some(partition),
                value: Some(value.as_bytes()),
                ..ProducerRecord::default()
            };
            let Ok(delivery) = producer.send(record).await else { break };
            // `settle` fills in the offset.
            let placed = StoredRecord { partition, offset: -1, value };
            if in_flight.send((placed, delivery)).await.is_err() {
                break;
            }
            tokio::time::sleep(Duration::from_micros(arguments.pause_us)).await;
        }
        // Closing the channel lets `settle` end after the last outcome.
        drop(in_flight);
        settled.await?;
        producer.close(TIMEOUT).await;
    }
    Ok(())
}

/// Records the outcomes, in the order of the records.
async fn settle(
    mut settling: mpsc::Receiver<(StoredRecord, Delivery)>,
    outcomes: Arc<Mutex<Outcomes>>,
    has_failed: Arc<AtomicBool>,
) {
    while let Some((placed, delivery)) = settling.recv().await {
        match delivery.await {
            Ok(delivered) => {
                outcomes.lock().acknowledge(StoredRecord { offset: delivered.offset, ..placed });
            }
            Err(error) => {
                let mut outcomes = outcomes.lock();
                outcomes.unknown += 1;
                outcomes.problems.insert(placed.partition, error.to_string());
                has_failed.store(true, Ordering::SeqCst);
            }
        }
    }
}
