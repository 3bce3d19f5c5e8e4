//! One round of a search: a fetch to each leader that is needed, and what follows from the answers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::BrokerId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::fetch::response::PartitionData;
use ottla_protocol::messages::fetch::{FetchRequest, FetchResponse};
use ottla_search::fetch_fields::{self, Decoding, FETCH_VERSION_MIN, Query};
use tokio::time::Instant;

use super::lane::Lane;
use super::locate::locate;
use super::matching::Matching;
use super::{HELD_BYTES_MAX, KEPT_HIT_BYTES_MAX, Order, PAUSE, REFRESH_INTERVAL, Search};
use ottla_client::cluster::Isolation;

const LATE_RECORDS: &str = "until: skipped the newer part of the topic, so late records (those \
    with an old timestamp) may be missing. Search oldest first (--oldest-first) to include them";

/// The responses of one round together, and a partition's part. A large batch may exceed both.
const ROUND_BYTES_MAX: usize = 16 << 20;
const PARTITION_BYTES_MAX: usize = 1 << 20;

/// A partition in a fetch.
struct Asked {
    /// Its index in the search.
    lane: usize,
    partition: i32,
    offsets: Range<i64>,
    bytes_max: usize,
}

impl Search {
    /// Fails on a permanent error, or if it has an end and no partition can be searched.
    pub(super) async fn round(&mut self) -> Result<(), ClientError> {
        self.rounds += 1;
        self.refresh().await;
        self.locate().await?;
        let fetches = self.plan()?;
        let bytes_max = (ROUND_BYTES_MAX / fetches.len().max(2)).max(PARTITION_BYTES_MAX);
        let open: Vec<_> = fetches.keys().map(|leader| self.connections.remove(leader)).collect();
        let mut answers = Vec::new();
        for ((leader, asked), open) in fetches.iter().zip(open) {
            answers.push(self.fetch(*leader, open, asked, bytes_max));
        }
        let answers = join_all(answers).await;
        for ((leader, asked), answer) in fetches.iter().zip(answers) {
            match answer {
                Ok((connection, response)) => {
                    self.connections.insert(*leader, connection);
                    self.take_response(asked, &response).await?;
                }
                Err(error) => asked.iter().try_for_each(|it| self.fail(it.lane, error.clone()))?,
            }
        }
        let has_more = |lane: &Lane| lane.served_round == self.rounds && !lane.is_caught_up();
        let is_live = self.options.order == Order::Live;
        let is_served = |lane: &Lane| lane.served_round == self.rounds;
        if !self.lanes.iter().any(|lane| if is_live { has_more(lane) } else { is_served(lane) }) {
            self.not_before = self.not_before.max(Instant::now() + PAUSE);
        }
        let errors: Option<Vec<_>> = self.lanes.iter().map(Lane::lost_to).collect();
        // A live search waits for the brokers as long as it runs.
        let is_final = |error: &&ClientError| !(is_live && error.is_retriable());
        errors.unwrap_or_default().into_iter().find(is_final).cloned().map_or(Ok(()), Err)
    }

    /// Learns of new leaders after a failure, and of new partitions.
    async fn refresh(&mut self) {
        let is_live = self.options.order == Order::Live;
        let has_failure = self.lanes.iter().any(|lane| lane.is_failing() && lane.is_due());
        if has_failure || is_live && self.refreshed_at.elapsed() >= REFRESH_INTERVAL {
            // If this fails, so will the partitions, with a better message.
            let metadata = self.cluster.refresh_anywhere(&[&self.options.topic]).await.ok();
            let count =
                metadata.and_then(|it| Some(it.topic(&self.options.topic)?.partitions_count()));
            if let Some(count) = count.filter(|_| is_live) {
                self.add_partitions(count);
            }
            self.refreshed_at = Instant::now();
        }
    }

    async fn locate(&mut self) -> Result<(), ClientError> {
        let unlocated = self.lanes.iter().filter(|lane| !lane.is_located() && lane.is_due());
        let partitions: Vec<i32> = unlocated.map(|lane| lane.partition).collect();
        if partitions.is_empty() {
            return Ok(());
        }
        for (partition, located) in locate(&self.cluster, &self.options, &partitions).await {
            let index = self.lanes.partition_point(|lane| lane.partition < partition);
            match (located, self.lanes.get_mut(index)) {
                (Ok(located), Some(lane)) => {
                    self.missed.extend(lane.missed(&located));
                    let ends_early = lane.ends_early(&located);
                    lane.locate(located.offsets, located.end);
                    if ends_early {
                        self.warn(LATE_RECORDS.to_owned());
                    }
                }
                (Err(error), _) => self.fail(index, error)?,
                (Ok(_), None) => {}
            }
        }
        Ok(())
    }

    /// Chooses the partitions that the next hit waits for, or all that have none.
    fn plan(&mut self) -> Result<BTreeMap<BrokerId, Vec<Asked>>, ClientError> {
        let (metadata, name) = (self.cluster.metadata(), &self.options.topic);
        let next = self.first_hit().filter(|_| self.options.order != Order::Live);
        let is_needed = |lane: &Lane| next.is_none_or(|(_, timestamp)| lane.may_precede(timestamp));
        let mut due: Vec<_> = self.lanes.iter_mut().enumerate().collect();
        due.retain(|(_, lane)| lane.is_located() && lane.is_due() && is_needed(lane));
        // A broker serves them in this order until its time is up.
        due.sort_by_key(|(_, lane)| lane.served_round);
        let (mut fetches, mut failures) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for (index, lane) in due {
            let topic = metadata.topic(name);
            let topic = topic.ok_or_else(|| ClientError::UnknownTopic { topic: name.clone() });
            match topic.and_then(|topic| topic.leader(lane.partition)) {
                Ok(leader) => fetches.entry(leader).or_default().push(Asked {
                    lane: index,
                    partition: lane.partition,
                    offsets: lane.wanted(),
                    // A broker that does not search cuts off the batch that exceeds this.
                    bytes_max: match self.progress.in_broker {
                        true => lane.capacity.bytes.min(PARTITION_BYTES_MAX),
                        false => PARTITION_BYTES_MAX,
                    },
                }),
                Err(error) => failures.push((index, error)),
            }
        }
        failures.into_iter().try_for_each(|(index, error)| self.fail(index, error))?;
        Ok(fetches)
    }

    async fn fetch(
        &self,
        leader: BrokerId,
        open: Option<Connection>,
        asked: &[Asked],
        bytes_max: usize,
    ) -> Result<(Connection, FetchResponse), ClientError> {
        let connection = match open.filter(|connection| !connection.is_closed()) {
            Some(connection) => connection,
            None => self.cluster.own_connection(leader).await?,
        };
        // That is also the last version that names topics. Older ones leave tagged fields out.
        let request = self.request(asked, bytes_max);
        let response = connection.dispatch(FETCH_VERSION_MIN, &request).await?.await?;
        let code = ErrorCode::from_code(response.error_code);
        ClientError::check(|| "Fetch".to_owned(), code, None::<&str>)?;
        Ok((connection, response))
    }

    fn request(&self, asked: &[Asked], bytes_max: usize) -> FetchRequest {
        let size = |bytes: usize| i32::try_from(bytes).unwrap_or(i32::MAX);
        let partitions = asked.iter().map(|asked| {
            let mut partition = FetchPartition {
                partition: asked.partition,
                fetch_offset: asked.offsets.start,
                partition_max_bytes: size(asked.bytes_max),
                ..FetchPartition::default()
            };
            fetch_fields::set_end_offset(&mut partition, asked.offsets.end);
            partition
        });
        let (topic, partitions) = (self.options.topic.as_str().into(), partitions.collect());
        let mut request = FetchRequest {
            max_bytes: size(bytes_max),
            isolation_level: self.options.isolation.wire(),
            topics: vec![FetchTopic { topic, partitions, ..FetchTopic::default() }],
            ..FetchRequest::default()
        };
        let decoding = match &self.options.decoder {
            Some(decoder) if decoder.client().is_discovered() => Decoding::Shared,
            Some(_) => Decoding::Client,
            None => Decoding::None,
        };
        let filter = self.options.filter.0.clone();
        fetch_fields::set_query(&mut request, &Query { filter, decoding });
        request
    }

    async fn take_response(
        &mut self,
        asked: &[Asked],
        response: &FetchResponse,
    ) -> Result<(), ClientError> {
        let throttle = Duration::from_millis(u64::try_from(response.throttle_time_ms).unwrap_or(0));
        if !throttle.is_zero() {
            self.not_before = self.not_before.max(Instant::now() + throttle);
        }
        let answers = response.responses.iter().flat_map(|topic| &topic.partitions);
        let answers: BTreeMap<_, _> = answers.map(|data| (data.partition_index, data)).collect();
        // The first partition that has records gets some, unless the client is throttled.
        let mut is_owed = throttle.is_zero() && self.options.order != Order::Live;
        let mut held = self.held_bytes();
        let held_by =
            |search: &Self, lane| search.lanes.get::<usize>(lane).map_or(0, Lane::held_bytes);
        for asked in asked {
            let Some(data) = answers.get(&asked.partition) else { continue };
            let others = held - held_by(self, asked.lane);
            let hit_bytes_max = match self.lanes.len() {
                1 => usize::MAX,
                _ => HELD_BYTES_MAX.saturating_sub(others).max(KEPT_HIT_BYTES_MAX),
            };
            match self.take_partition(asked, data, is_owed, hit_bytes_max).await {
                Ok(()) => is_owed = false,
                Err(error) => self.fail(asked.lane, error)?,
            }
            held = others + held_by(self, asked.lane);
        }
        Ok(())
    }

    async fn take_partition(
        &mut self,
        asked: &Asked,
        data: &PartitionData,
        is_owed: bool,
        hit_bytes_max: usize,
    ) -> Result<(), ClientError> {
        let Some(lane) = self.lanes.get_mut(asked.lane) else { return Ok(()) };
        let (topic, partition) = (&self.options.topic, asked.partition);
        let subject = || format!("topic {topic:?}");
        let code = ErrorCode::from_code(data.error_code);
        if code == ErrorCode::OffsetOutOfRange {
            lane.lose_place();
            return Ok(());
        }
        ClientError::check(subject, code, None::<&str>)?;
        let mut matching = Matching::new(&self.options, lane, hit_bytes_max);
        let searched = matching.run(data, &asked.offsets).await;
        let gaps = matching.gaps;
        let searched =
            searched.map_err(|error| ClientError::invalid_batch(topic, partition, &error))?;
        if searched.next_offset > asked.offsets.start {
            lane.served_round = self.rounds;
        } else if is_owed {
            // A new leader may not know yet how far the partition is committed.
            return ClientError::check(subject, ErrorCode::OffsetNotAvailable, None::<&str>);
        }
        let end = match self.options.isolation {
            Isolation::ReadCommitted => data.last_stable_offset,
            Isolation::ReadUncommitted => data.high_watermark,
        };
        lane.advance(searched, if self.options.order == Order::Live { end } else { i64::MAX });
        self.progress.bytes_scanned += searched.scanned_bytes;
        self.progress.bytes_received += data.records.as_ref().map_or(0, |it| it.len() as u64);
        self.progress.in_broker |= fetch_fields::searched(data).is_some();
        self.progress.used_index |= searched.used_index;
        for gap in gaps {
            self.has_gaps = true;
            self.warn(gap);
        }
        Ok(())
    }

    /// Returns the error if it ends the search.
    fn fail(&mut self, index: usize, error: ClientError) -> Result<(), ClientError> {
        // A broker may not have heard of a new topic yet.
        let may_pass = matches!(
            error,
            ClientError::UnknownTopic { .. }
                | ClientError::UnknownPartition { .. }
                | ClientError::InvalidBatch { .. }
        );
        if !error.is_retriable() && !may_pass {
            return Err(error);
        }
        let Some(lane) = self.lanes.get_mut(index) else { return Ok(()) };
        let warning = format!("cannot search partition {} at present: {error}", lane.partition);
        if lane.fail(error) {
            self.warn(warning);
        }
        Ok(())
    }
}
