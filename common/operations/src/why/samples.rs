//! Looks at a few records where a group stands still or a partition is hot: their age, their keys,
//! and whether one of them is unlike the others. That takes Read on the topic.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::clock::wall_time_ms;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_diagnostics::age_ms;
use ottla_protocol::records::{Record, RecordLimits};

use super::Subject;
use super::diagnosis::HOT_TOPIC_RECORDS_MIN;
use super::evidence::{Evidence, Sample};
use super::group_kinds::due_at_ms;
use crate::history::within;
use crate::registry::{Decoder, Part, RegistryClient};
use ottla_client::cluster::{Cluster, Isolation};
use ottla_client::consumer::single_fetch;

const PARTITIONS_MAX: usize = 8;
const FETCH_BYTES: i32 = 256 << 10;
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;
/// As many as Kafka's consumer hands to its application at once, by default.
const RECORDS_MAX: usize = 500;
/// How many of them are decoded with their schemas.
const DECODED_MAX: usize = 20;
const KEYS_MAX: usize = 3;
const KEY_CHARS_MAX: usize = 60;

struct Wanted {
    /// The index of the partition in the evidence.
    place: usize,
    name: TopicPartition,
    leader: BrokerId,
    from: i64,
    /// Whether a group makes no progress there.
    stands_still: bool,
}

pub(super) async fn take(cluster: &Cluster, evidence: &mut Evidence, time_limit: Duration) {
    let wanted = wanted(evidence);
    let mut asked = Vec::new();
    for each in &wanted {
        asked.push(within(time_limit, "Fetch", read(cluster, each)));
    }
    let mut failure = None;
    let delay_header = evidence.group.queue.as_ref().and_then(|queue| queue.delay_header.clone());
    for (each, records) in wanted.iter().zip(join_all(asked).await) {
        match (records, evidence.partitions.get_mut(each.place)) {
            (Ok(records), Some(partition)) => {
                let mut sample = summarize(each.from, &records, wall_time_ms());
                if let (Some(first), Some(header)) = (records.first(), &delay_header) {
                    sample.due_at_ms = due_at_ms(first, header);
                }
                if sample.odd.is_none() && each.stands_still {
                    let decoding = undecodable(cluster, &each.name.topic, &records);
                    sample.odd = tokio::time::timeout(time_limit, decoding).await.ok().flatten();
                }
                partition.sample = Some(sample);
            }
            (Err(error), _) => failure = Some(error),
            (Ok(_), None) => {}
        }
    }
    evidence.blind_spots.extend(failure.map(|error| format!("Records were not read ({error}).")));
}

fn wanted(evidence: &Evidence) -> Vec<Wanted> {
    let mut wanted = Vec::new();
    for (place, partition) in evidence.partitions.iter().enumerate() {
        let from = match &evidence.subject {
            Subject::Group(_) => evidence.position(partition).filter(|position| {
                let may_be_old = !partition.remembers(*position)
                    || partition.visible_ms(*position) >= evidence.short_patience_ms();
                evidence.lag(partition) > 0 && may_be_old
            }),
            Subject::Topic(_) => evidence
                .hot_share(partition, HOT_TOPIC_RECORDS_MIN)
                .and(partition.end())
                .map(|end| end.saturating_sub_unsigned(RECORDS_MAX as u64)),
            Subject::Client(_) | Subject::Cluster => None,
        };
        let (Some(from), Some(leader)) = (from, partition.leader) else { continue };
        let from = from.max(partition.start.unwrap_or(0));
        // Those that stand still first, then by lag.
        let stands_still = evidence.group_name().is_some() && !evidence.is_moving(partition);
        let rank = (!stands_still, -evidence.lag(partition));
        wanted.push((
            rank,
            Wanted { place, name: partition.key(), leader: BrokerId(leader), from, stands_still },
        ));
    }
    wanted.sort_by_key(|(rank, _)| *rank);
    wanted.into_iter().take(PARTITIONS_MAX).map(|(_, wanted)| wanted).collect()
}

async fn read(cluster: &Cluster, wanted: &Wanted) -> Result<Vec<Record>, ClientError> {
    let (position, isolation) = ([(wanted.name.clone(), wanted.from)], Isolation::ReadUncommitted);
    let mut all = single_fetch(cluster, wanted.leader, &position, isolation, FETCH_BYTES).await?;
    let Some(fetched) = all.pop().transpose()? else { return Ok(Vec::new()) };
    let limits =
        RecordLimits { decompressed_bytes_max: DECOMPRESSED_BYTES_MAX, ..Default::default() };
    let mut bytes = 0;
    let records = fetched.records(limits).map_while(Result::ok).take_while(|record| {
        bytes +=
            [&record.key, &record.value].into_iter().flatten().map(|it| it.len()).sum::<usize>();
        bytes <= DECOMPRESSED_BYTES_MAX
    });
    Ok(records.take(RECORDS_MAX).collect())
}

fn summarize(from: i64, records: &[Record], now_ms: i64) -> Sample {
    let mut counts: HashMap<&[u8], usize> = HashMap::new();
    for key in records.iter().filter_map(|record| record.key.as_deref()) {
        *counts.entry(key).or_default() += 1;
    }
    let mut keys: Vec<_> = counts.into_iter().collect();
    keys.sort_unstable_by_key(|(key, count)| (std::cmp::Reverse(*count), *key));
    let shown = |key: &[u8]| key.escape_ascii().take(KEY_CHARS_MAX).map(char::from).collect();
    let text = |key: &[u8]| match std::str::from_utf8(key) {
        Ok(text) if !text.contains(char::is_control) => text.chars().take(KEY_CHARS_MAX).collect(),
        _ => shown(key),
    };
    let timestamp_ms = records.first().map(|first| first.timestamp).filter(|at_ms| *at_ms >= 0);
    Sample {
        from,
        first_offset: records.first().map(|first| first.offset),
        count: records.len(),
        age_ms: timestamp_ms.map(|at_ms| age_ms(at_ms, now_ms)),
        due_at_ms: None,
        keys: keys.into_iter().take(KEYS_MAX).map(|(key, count)| (text(key), count)).collect(),
        odd: odd_one(records),
    }
}

/// Whether a value begins with the ID of a schema.
fn is_framed(value: &[u8]) -> bool {
    matches!(value, [0, _, _, _, _, ..])
}

/// The first value that does not fit its schema, if the cluster has a registry. Another one has to
/// fit: otherwise the registry, or our right to ask it, is more likely at fault.
async fn undecodable(cluster: &Cluster, topic: &str, records: &[Record]) -> Option<(i64, String)> {
    records.iter().find(|record| record.value.as_deref().is_some_and(is_framed))?;
    let decoder = Decoder::new(RegistryClient::discover(cluster).await.ok()??);
    let (mut first, mut fits) = (None, false);
    for record in records.iter().take(DECODED_MAX) {
        match decoder.decode(topic, record, Part::Value).await {
            Some(Err(error)) if first.is_none() => {
                first = Some((record.offset, format!("cannot be decoded ({error})")));
            }
            decoded => fits |= matches!(decoded, Some(Ok(_))),
        }
    }
    first.filter(|_| fits)
}

/// The first value that lacks the form which nine in ten have.
fn odd_one(records: &[Record]) -> Option<(i64, String)> {
    type Test = fn(&[u8]) -> bool;
    let forms: [(Test, &str); 2] = [
        (is_framed, "does not begin with a schema ID"),
        (|value| serde_json::from_slice::<serde::de::IgnoredAny>(value).is_ok(), "is not JSON"),
    ];
    let values = || records.iter().filter_map(|it| Some((it.offset, it.value.as_deref()?)));
    forms.into_iter().find_map(|(has_form, lack)| {
        let odd: Vec<i64> = values().filter(|(_, it)| !has_form(it)).map(|(at, _)| at).collect();
        let first = odd.first().filter(|_| odd.len() * 10 <= values().count())?;
        Some((*first, format!("{lack}, unlike those around it")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_has_the_top_keys_and_the_record_that_differs() {
        let record = |offset: i64| Record {
            offset,
            timestamp: 1000,
            key: Some(if offset % 5 == 0 { &b"\0\x01"[..] } else { b"big" }.into()),
            value: Some(if offset == 7 { &b"{\"cut"[..] } else { b"{}" }.into()),
            headers: Vec::new(),
        };
        let records: Vec<Record> = (5..25).map(record).collect();
        let sample = summarize(5, &records, 4000);
        assert_eq!(sample.keys, [("big".to_owned(), 16), (r"\x00\x01".to_owned(), 4)]);
        assert_eq!((sample.age_ms, sample.odd.unwrap().0), (Some(3000), 7));
        assert_eq!(summarize(5, &records[..4], 0).odd, None, "too few to tell");
    }
}
