//! `ottla consume --share`: reads as a member of a share group.
//!
//! At least once: a record is printed before it is acknowledged, so after a crash records may be
//! printed again, and none is skipped.

use std::io::{self, BufWriter, ErrorKind, Write};
use std::pin::pin;
use std::time::Duration;

use anyhow::bail;
use ottla_client::cluster::Cluster;
use ottla_client::share_consumer::{Acknowledgement, Acquired, ShareConsumer};
use ottla_common::kafka_client::ClientError;
use ottla_common::shutdown::signalled;
use tokio::time::{Instant, timeout};

use super::{Finished, Shown, pipe};
use crate::output::printable;
use crate::waiting::{Notices, announce};

/// The default of Kafka's `max.poll.records`.
const POLL_RECORDS_MAX: i32 = 500;
/// Extends the idle timeout until the group has assigned partitions and each leader has been asked.
const IDLE_GRACE: Duration = Duration::from_secs(15);
/// The reader of a pipe that takes longer for a portion gets single records again, so that few
/// locks expire while it works.
const PORTION_TIME_MAX: Duration = Duration::from_millis(200);
const ANNOUNCE_AFTER: Duration = Duration::from_secs(3);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct QueueReading {
    pub group: String,
    pub topics: Vec<String>,
    /// For each record that was printed.
    pub acknowledgement: Acknowledgement,
    /// Whether to reject a record that cannot be formatted, instead of failing.
    pub rejects_invalid: bool,
    /// Whether to acknowledge records only once the reader of standard output, a pipe, has them.
    /// The portions then begin with one record, and grow while it keeps up.
    pub follows_pipe: bool,
    pub records_max: Option<u64>,
    /// How many records the member holds at once.
    pub poll_records_max: i32,
    /// Stop when no record has arrived for this time.
    pub idle_timeout: Option<Duration>,
    /// Printed if the first fetches from all leaders find nothing.
    pub note_if_empty: Option<String>,
}

impl QueueReading {
    /// Accepts all records, without an end.
    pub(crate) fn new(group: &str, topics: Vec<String>) -> Self {
        Self {
            group: group.to_owned(),
            topics,
            acknowledgement: Acknowledgement::Accept,
            rejects_invalid: false,
            follows_pipe: false,
            records_max: None,
            poll_records_max: POLL_RECORDS_MAX,
            idle_timeout: None,
            note_if_empty: None,
        }
    }
}

/// Prints each record with `write`, until a signal arrives or the reading is done.
pub(crate) async fn read(
    cluster: &Cluster,
    reading: &QueueReading,
    write: impl FnMut(&mut dyn Write, &Shown<'_>) -> io::Result<()>,
) -> anyhow::Result<Finished> {
    for name in &reading.topics {
        match cluster.topic(name).await {
            Ok(_) => {}
            Err(ClientError::UnknownTopic { .. }) => {
                announce(&format!("topic {name}, which does not exist yet"));
            }
            Err(error) => return Err(error.into()),
        }
    }
    let topics = reading.topics.clone();
    let mut consumer = ShareConsumer::join(cluster.clone(), &reading.group, topics)?;
    let finished = read_all(&mut consumer, reading, write).await;
    // Leave in any case, so that the group need not wait for the session timeout.
    let left = timeout(LEAVE_TIMEOUT, consumer.close()).await;
    let finished = finished?;
    if let Ok(Err(error)) = left {
        eprintln!("Warning: cannot leave the group: {}", printable(&error.to_string()));
    }
    Ok(finished)
}

async fn read_all(
    consumer: &mut ShareConsumer,
    reading: &QueueReading,
    mut write: impl FnMut(&mut dyn Write, &Shown<'_>) -> io::Result<()>,
) -> anyhow::Result<Finished> {
    let mut to = BufWriter::with_capacity(1 << 20, io::stdout().lock());
    let mut stopped = pin!(signalled());
    let (began, mut finished) = (Instant::now(), Finished::default());
    let mut idle_since = began;
    let (mut was_assigned, mut may_announce) = (false, true);
    let mut notices = Notices::default();
    let mut note_if_empty = reading.note_if_empty.as_deref();
    let records_max = reading.records_max.unwrap_or(u64::MAX);
    let mut portion = if reading.follows_pipe { 1 } else { reading.poll_records_max };
    while finished.records < records_max {
        if !was_assigned && consumer.is_assigned() {
            (was_assigned, idle_since) = (true, Instant::now());
        }
        if !was_assigned && began.elapsed() >= ANNOUNCE_AFTER && std::mem::take(&mut may_announce) {
            announce(&format!("group {} to assign partitions", reading.group));
        }
        let left = records_max - finished.records;
        let wanted = i32::try_from(left).unwrap_or(i32::MAX).min(portion);
        // An acknowledgement is never interrupted.
        let polled = tokio::select! {
            biased;
            signal = &mut stopped => {
                signal?;
                break;
            }
            polled = consumer.poll(wanted) => polled?,
        };
        let unreadable = consumer.unreadable().map(|error| {
            format!("records that a broker cannot read ({error}; see \"ottla why topic NAME\")")
        });
        notices.update(unreadable.clone());
        let Some(acquired) = polled else {
            let is_empty = was_assigned && consumer.is_drained() && finished.records == 0;
            if let Some(note) = note_if_empty.take_if(|_| is_empty) {
                eprintln!("Note: {}", printable(note));
            }
            let grace = if consumer.is_drained() { Duration::ZERO } else { IDLE_GRACE };
            let idle = idle_since.elapsed().checked_sub(grace);
            if idle.zip(reading.idle_timeout).is_some_and(|(idle, limit)| idle >= limit) {
                if let Some(unreadable) = unreadable {
                    bail!("gave up waiting for {unreadable}");
                }
                finished.timed_out = true;
                break;
            }
            continue;
        };
        let printing_since = Instant::now();
        let (decisions, printed) = print(&acquired, reading, left, &mut to, &mut write);
        // Before the acknowledgement, so that an accepted record is never only in the buffer.
        to.flush()?;
        if reading.follows_pipe {
            tokio::select! {
                biased;
                read = pipe::until_read() => read?,
                signal = &mut stopped => {
                    signal?;
                    break;
                }
            }
            let next = match printing_since.elapsed() < PORTION_TIME_MAX {
                true => i32::try_from(2 * decisions.len()).unwrap_or(i32::MAX),
                false => 1,
            };
            portion = next.clamp(1, reading.poll_records_max);
        }
        if let Err(error) = consumer.acknowledge(&acquired, &decisions).await {
            let error = error.to_string();
            eprintln!("Warning: printed records may be delivered again: {}", printable(&error));
        }
        printed?;
        finished.records += decisions.len() as u64;
        idle_since = Instant::now();
    }
    Ok(finished)
}

/// Prints at most `left` records. Returns a decision for each, and the error that stopped it.
fn print(
    acquired: &Acquired,
    reading: &QueueReading,
    left: u64,
    to: &mut dyn Write,
    write: &mut impl FnMut(&mut dyn Write, &Shown<'_>) -> io::Result<()>,
) -> (Vec<Acknowledgement>, io::Result<()>) {
    let mut decisions = Vec::new();
    for each in acquired.records().into_iter().take(usize::try_from(left).unwrap_or(usize::MAX)) {
        let shown = Shown {
            partition: each.partition,
            batch: each.batch,
            record: each.record,
            delivery_count: Some(each.delivery_count),
        };
        match write(to, &shown) {
            Ok(()) => decisions.push(reading.acknowledgement),
            Err(error) if reading.rejects_invalid && error.kind() == ErrorKind::InvalidData => {
                eprintln!("Rejected {} offset {}: {error}", each.partition, each.record.offset);
                decisions.push(Acknowledgement::Reject);
            }
            Err(error) => return (decisions, Err(error)),
        }
    }
    (decisions, Ok(()))
}
