//! Reads mirrored partitions from both clusters, as a consumer does, and compares them.
//!
//! The ends are fixed first, the copy's before the source's, so that writes do not disturb the
//! comparison. Every offset of the source is then equal, or counted as not compared.

mod compaction;
mod compare;
mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use ottla_common::kafka_client::ClientError;
use ottla_common::mirror::is_brokers_own;
use ottla_common::mirror::status::{LinkStatus, MirrorTopicStatus};
use ottla_common::name_pattern;
use ottla_common::types::{TopicPartition, is_internal_name};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record_batch::{BatchError, RecordBatch, batches};
use ottla_protocol::records::{RecordLimits, upgrade_entries};
use ottla_protocol::wire::Records;

use compare::Comparison;
pub use report::{Difference, Side, Tally, VerifiedPartition};

use ottla_client::admin::{Admin, ConfigResource};
use ottla_client::cluster::{EARLIEST_TIMESTAMP, Isolation, LATEST_TIMESTAMP};
use ottla_client::consumer::raw_fetch;

/// How many partitions are compared at a time. Each holds a fetch of either side.
const PARTITIONS_AT_ONCE: usize = 8;
const FETCH_BYTES: i32 = 1 << 20;

/// The two clusters of a link.
#[derive(Clone, Copy)]
pub struct Verifier<'a> {
    pub source: &'a Admin,
    pub copy: &'a Admin,
}

/// Why a comparison ends early.
enum Halt {
    Differs(Difference),
    Failed(String),
}

impl From<Difference> for Halt {
    fn from(difference: Difference) -> Self {
        Self::Differs(difference)
    }
}

fn failed(side: Side, error: &ClientError) -> Halt {
    Halt::Failed(format!("cannot read {side}: {error}"))
}

/// What a fetch returns.
enum Fetched {
    /// None only at the end of the log.
    Batches(Vec<RecordBatch>),
    /// The offset was deleted; the log now starts at this one.
    StartsAt(i64),
}

impl<'a> Verifier<'a> {
    /// Compares the partitions of topics whose status has them. `on_done` gets each result as soon
    /// as it is known. Boxed, so that the work is compiled in this crate.
    pub fn verify(
        self,
        topics: &'a [MirrorTopicStatus],
        on_done: &'a (dyn Fn(&VerifiedPartition) + Sync),
    ) -> BoxFuture<'a, Vec<VerifiedPartition>> {
        Box::pin(async move {
            let compacted = self.compacted(topics).await;
            let mut work = Vec::new();
            for topic in topics {
                for partition in 0..self.partition_count(topic) {
                    work.push(self.partition(topic, partition, compacted.contains(&topic.name)));
                }
            }
            let (mut running, mut results) =
                (stream::iter(work).buffer_unordered(PARTITIONS_AT_ONCE), BTreeMap::new());
            while let Some(result) = running.next().await {
                on_done(&result);
                results.insert((result.topic.clone(), result.partition), result);
            }
            results.into_values().collect()
        })
    }

    /// The source's topics that match the patterns of the link, and that no link copies from it.
    pub fn left_out(self, link: &'a LinkStatus) -> BoxFuture<'a, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let at_source = self.source.list_topics().await?;
            let links = self.copy.list_mirrors().await?;
            let same = links.iter().filter(|it| it.source_cluster_id == link.source_cluster_id);
            let copied: BTreeSet<&str> =
                same.flat_map(|it| &it.topics).map(|topic| topic.name.as_str()).collect();
            let filter = &link.settings.topics;
            // The brokers store only valid patterns.
            let [include, exclude] = [&filter.include, &filter.exclude].map(|patterns| {
                patterns.iter().filter_map(|it| name_pattern::compile(it).ok()).collect::<Vec<_>>()
            });
            let is_left_out = |name: &String| {
                include.iter().any(|pattern| pattern.is_match(name))
                    && !exclude.iter().any(|pattern| pattern.is_match(name))
                    && !is_internal_name(name)
                    && !is_brokers_own(name)
                    && !copied.contains(name.as_str())
            };
            let names = at_source.iter().filter(|it| !it.is_internal).map(|it| it.name.to_string());
            Ok(names.filter(is_left_out).collect())
        })
    }

    /// With those that the source has added and the mirror has not.
    fn partition_count(self, topic: &MirrorTopicStatus) -> i32 {
        let at_source = self.source.cluster().metadata();
        let at_source = at_source.topic(&topic.name).map_or(0, |it| it.partitions_count());
        // Partitions that were added after the cut-over have no source.
        let copied = i32::try_from(topic.partition_count).unwrap_or(i32::MAX);
        if topic.state.is_open() && at_source > 0 { at_source } else { at_source.max(copied) }
    }

    /// The topics that either side compacts. If that is not known, removed records count as
    /// differences. Also loads the topics' metadata.
    async fn compacted(self, topics: &[MirrorTopicStatus]) -> BTreeSet<String> {
        let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
        let resources: Vec<_> = names.iter().copied().map(ConfigResource::topic).collect();
        let mut compacted = BTreeSet::new();
        for admin in [self.source, self.copy] {
            // A failure shows again in each partition.
            let _ = admin.cluster().refresh(&names).await;
            let described = admin.describe_configs(&resources, Some(&["cleanup.policy"])).await;
            for (resource, entries) in described.unwrap_or_default() {
                let mut values = entries.into_iter().flatten().filter_map(|entry| entry.value);
                if values.any(|policy| policy.contains("compact")) {
                    compacted.insert(resource.name);
                }
            }
        }
        compacted
    }

    async fn partition(
        self,
        topic: &MirrorTopicStatus,
        partition: i32,
        is_compacted: bool,
    ) -> VerifiedPartition {
        let name = TopicPartition::new(topic.name.as_str(), partition);
        let mut tally = Tally::default();
        let (difference, failure) = match self.check(topic, &name, is_compacted, &mut tally).await {
            Ok(()) => (None, None),
            Err(Halt::Differs(difference)) => (Some(difference), None),
            Err(Halt::Failed(failure)) => (None, Some(failure)),
        };
        VerifiedPartition { topic: topic.name.clone(), partition, tally, difference, failure }
    }

    async fn check(
        self,
        topic: &MirrorTopicStatus,
        name: &TopicPartition,
        is_compacted: bool,
        tally: &mut Tally,
    ) -> Result<(), Halt> {
        let at_source = self.source.cluster().topic(&name.topic).await;
        let id = at_source.map_err(|error| failed(Side::Source, &error))?.id;
        if !id.is_zero() && id != topic.id {
            return Err(Difference::OtherTopic.into());
        }
        let mut copy = self.offsets(Side::Copy, name).await?;
        if topic.state.is_open() {
            let mut statuses = topic.partitions.iter();
            let status = statuses.find(|it| it.partition == name.partition && it.leader.is_some());
            let unknown = || Halt::Failed("the offset of the cut-over is not known".to_owned());
            copy.end = status.ok_or_else(unknown)?.end_offset;
        }
        let mut source = self.offsets(Side::Source, name).await?;
        if topic.is_copied_back {
            // Its later records are copies of this cluster's.
            source.end = source.end.min(copy.end);
        }
        let end = source.end.min(copy.end);
        let start = source.start.max(copy.start).min(end);
        tally.deleted_offsets = start.abs_diff(source.start.min(copy.start).min(start));
        tally.deleted_only_in_copy = start.abs_diff(source.start.min(start));
        let mut comparison = Comparison::new(start..end, is_compacted);
        let compared = self.compare(name, &mut comparison).await;
        tally.add(&comparison.tally());
        compared?;
        self.explain(name, &mut comparison, topic.state.is_open()).await?;
        let (copy_end, source_end) = (copy.end, source.end);
        if source_end < copy_end {
            return Err(Difference::SourceIsShorter { source_end, copy_end }.into());
        }
        if copy_end < source_end && topic.state.is_open() {
            return Err(Difference::NeverCopied { from: copy_end, source_end }.into());
        }
        tally.uncopied_offsets = source_end.abs_diff(copy_end);
        if copy_end < source.start && !copy.is_empty() {
            // The copy may have passed the source's start since its end was read.
            let offset = self.offset(Side::Copy, name, LATEST_TIMESTAMP).await?;
            if offset < source.start {
                return Err(Difference::Missing { side: Side::Copy, offset }.into());
            }
        }
        Ok(())
    }

    async fn compare(self, name: &TopicPartition, comparison: &mut Comparison) -> Result<(), Halt> {
        while !comparison.is_done() {
            let position = comparison.position();
            let read = |side, is_needed: bool| async move {
                if is_needed { Some(self.fetch(side, name, position).await) } else { None }
            };
            let (source, copy) = tokio::join!(
                read(Side::Source, comparison.needs(Side::Source)),
                read(Side::Copy, comparison.needs(Side::Copy)),
            );
            for (side, fetched) in [(Side::Source, source), (Side::Copy, copy)] {
                match fetched.transpose()? {
                    Some(Fetched::Batches(batches)) if batches.is_empty() => {
                        return Err(Halt::Failed(format!("{side} now ends at offset {position}")));
                    }
                    Some(Fetched::Batches(batches)) => comparison.add(side, batches),
                    Some(Fetched::StartsAt(offset)) => comparison.skip_to(offset),
                    None => {}
                }
            }
            comparison.advance()?;
        }
        Ok(())
    }

    /// Compaction may have replaced a record with one that follows the compared offsets.
    async fn explain(
        self,
        name: &TopicPartition,
        comparison: &mut Comparison,
        is_open: bool,
    ) -> Result<(), Halt> {
        // Before the cut-over, the source has everything that follows in the copy.
        for side in [Side::Copy, Side::Source].into_iter().skip(usize::from(!is_open)) {
            let mut position = comparison.position();
            while comparison.unexplained().is_some() {
                match self.fetch(side, name, position).await? {
                    Fetched::StartsAt(offset) => position = offset,
                    Fetched::Batches(batches) => {
                        let Some(last) = batches.last() else { break };
                        position = last.header.next_offset();
                        batches.iter().try_for_each(|batch| comparison.see_later(side, batch))?;
                    }
                }
            }
        }
        comparison.unexplained().map_or(Ok(()), |difference| Err(difference.into()))
    }

    fn admin(self, side: Side) -> &'a Admin {
        if side == Side::Source { self.source } else { self.copy }
    }

    /// From the log's start to its high watermark.
    async fn offsets(self, side: Side, name: &TopicPartition) -> Result<Range<i64>, Halt> {
        let start = self.offset(side, name, EARLIEST_TIMESTAMP).await?;
        Ok(start..self.offset(side, name, LATEST_TIMESTAMP).await?)
    }

    async fn offset(self, side: Side, name: &TopicPartition, timestamp: i64) -> Result<i64, Halt> {
        let wanted = [(name.clone(), timestamp)];
        let listed = self.admin(side).list_offsets(&wanted, Isolation::ReadUncommitted).await;
        let listed = listed.into_iter().next().map(|(_, listed)| listed).transpose();
        let offset = listed.map_err(|error| failed(side, &error))?.and_then(|it| it.offset);
        offset.ok_or_else(|| Halt::Failed(format!("{side} reports no offset")))
    }

    async fn fetch(self, side: Side, name: &TopicPartition, offset: i64) -> Result<Fetched, Halt> {
        let (cluster, topics) = (self.admin(side).cluster(), [&*name.topic]);
        let (wanted, subject) = ([(name.clone(), offset)], || format!("Fetch of {name}"));
        let attempt = || async {
            let leader = cluster.leader(&name.topic, name.partition).await?;
            let isolation = Isolation::ReadUncommitted;
            let answers = raw_fetch(cluster, leader, &wanted, isolation, FETCH_BYTES).await?;
            // A broker that throttles sends no partitions or no records.
            let empty = || ClientError::Refused {
                subject: subject(),
                code: ErrorCode::OffsetNotAvailable,
                message: Some(format!("no batch was sent for offset {offset}")),
            };
            let (_, data) = answers.into_iter().next().ok_or_else(empty)?;
            ClientError::check(subject, ErrorCode::from_code(data.error_code), None::<&str>)?;
            let found = match data.records {
                Some(Records::Bytes(bytes)) => parse(&bytes, offset),
                _ => Ok(Vec::new()),
            };
            let is_early = found.as_ref().is_ok_and(Vec::is_empty) && offset < data.high_watermark;
            if is_early { Err(empty()) } else { Ok(found) }
        };
        match cluster.retry_refreshing(&topics, attempt).await {
            Ok(Ok(batches)) => Ok(Fetched::Batches(batches)),
            Ok(Err(it)) => Err(Difference::Damaged { side, offset, reason: it.to_string() }.into()),
            Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                let start = self.offset(side, name, EARLIEST_TIMESTAMP).await?;
                if start > offset {
                    Ok(Fetched::StartsAt(start))
                } else {
                    Err(failed(side, &error))
                }
            }
            Err(error) => Err(failed(side, &error)),
        }
    }
}

/// The whole batches that end after `offset`, with old messages converted as a mirror does.
fn parse(bytes: &bytes::Bytes, offset: i64) -> Result<Vec<RecordBatch>, BatchError> {
    let mut found: Vec<RecordBatch> = match batches(bytes.clone()).collect() {
        Err(BatchError::UnsupportedMagic(_)) => {
            batches(upgrade_entries(bytes, RecordLimits::default())?).collect::<Result<_, _>>()?
        }
        parsed => parsed?,
    };
    found.retain(|batch| batch.header.next_offset() > offset);
    Ok(found)
}
