//! Handles the events of the fetcher: responses to Fetch and ListOffsets, and new metadata.
//!
//! A partition gets a new generation when it is assigned or given another position. A response to
//! a request of an older generation does not change the partition's state.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::FetchResponse;
use ottla_protocol::messages::fetch::response::PartitionData;
use ottla_protocol::wire::Records;
use tokio::time::Instant;

use super::super::fetched::FetchedPartition;
use super::super::single_fetch::fetched;
use super::super::{OffsetReset, Position};
use super::{Event, Fetcher, Outcome, ReadState, RequestedPartition};
use crate::cluster::{Isolation, OffsetAnswer};

impl Fetcher {
    pub(super) fn handle(&mut self, event: Event) {
        match event {
            Event::Fetched(broker, requested, answer) => self.fetched(broker, requested, answer),
            Event::Listed(requested, answers) => self.listed(requested, answers),
            Event::Refreshed(metadata) => {
                self.refreshing = false;
                let pause = self.refresh_backoff.next(fastrand::f64());
                self.refresh_not_before = Instant::now() + pause;
                if let Err(error) = metadata {
                    tracing::debug!(%error, "cannot refresh the metadata");
                    self.refresh_wanted = true;
                }
            }
        }
    }

    fn fetched(
        &mut self,
        broker: BrokerId,
        requested: Vec<RequestedPartition>,
        answer: Result<FetchResponse, ClientError>,
    ) {
        self.fetching.remove(&broker);
        let answer = answer.and_then(|answer| {
            let code = ErrorCode::from_code(answer.error_code);
            ClientError::check(|| format!("Fetch from broker {broker}"), code, None::<&str>)?;
            Ok(answer)
        });
        let answer = match answer {
            Ok(answer) => answer,
            Err(error) => {
                tracing::debug!(%error, broker = broker.0, "fetch failed");
                for requested in requested {
                    self.handle_error(&requested, error.clone());
                }
                return;
            }
        };
        let metadata = self.cluster.metadata();
        let mut partitions = BTreeMap::new();
        for topic in answer.responses {
            let name = match metadata.topic_by_id(topic.topic_id) {
                Some(known) => known.name.to_string(),
                None => topic.topic.to_string(),
            };
            for partition in topic.partitions {
                partitions.insert((name.clone(), partition.partition_index), partition);
            }
        }
        for requested in requested {
            let key = (requested.partition.topic.to_string(), requested.partition.partition);
            match partitions.remove(&key) {
                Some(data) => self.fetched_partition(requested, data),
                // A response without a fetch session contains every partition. Whatever the cause,
                // treat it as transient.
                None => {
                    let error = refused(&requested.partition, ErrorCode::UnknownTopicId);
                    self.handle_error(&requested, error);
                }
            }
        }
    }

    fn fetched_partition(&mut self, requested: RequestedPartition, mut data: PartitionData) {
        let code = ErrorCode::from_code(data.error_code);
        if matches!(code, ErrorCode::KafkaStorageError | ErrorCode::CorruptMessage) {
            self.buffered.unreadable.lock().insert(requested.partition.clone(), requested.position);
        } else if code == ErrorCode::None && data.last_stable_offset <= requested.position {
            // Before the end, an empty response may only mean that a download is tried again.
            self.buffered.unreadable.lock().remove(&requested.partition);
        }
        match code {
            ErrorCode::None => {}
            ErrorCode::OffsetOutOfRange => return self.out_of_range(&requested),
            code => return self.handle_error(&requested, refused(&requested.partition, code)),
        }
        let bytes = data.records.as_ref().and_then(Records::as_bytes).map_or(0, Bytes::len);
        if self.options.isolation == Isolation::ReadUncommitted {
            data.aborted_transactions = None;
        }
        let name = requested.partition.clone();
        let seen = match fetched(name, requested.position, data, self.options.check_crcs) {
            Ok(seen) => seen,
            Err(error) => return self.fail(&requested, error),
        };
        let Some(reading) = self.reading.get_mut(&requested.partition) else {
            return;
        };
        if reading.generation != requested.generation {
            return;
        }
        reading.backoff.reset();
        self.refresh_backoff.reset();
        // No complete batch has arrived.
        if seen.next_offset == requested.position {
            return;
        }
        reading.state = ReadState::At(seen.next_offset);
        self.report(&requested.partition, requested.generation, bytes, Ok(seen));
    }

    fn out_of_range(&mut self, requested: &RequestedPartition) {
        let position = match self.options.reset {
            OffsetReset::Earliest => Position::Earliest,
            OffsetReset::Latest => Position::Latest,
            OffsetReset::Fail => {
                let TopicPartition { topic, partition } = &requested.partition;
                let error = ClientError::OffsetOutOfRange {
                    topic: topic.to_string(),
                    partition: *partition,
                    offset: requested.position,
                };
                return self.fail(requested, error);
            }
        };
        if let Some(reading) = self.current(&requested.partition, requested.generation) {
            reading.state = ReadState::Unresolved(position);
        }
    }

    /// Handles the error of a partition: retries after a pause if it is transient, else reports it.
    fn handle_error(&mut self, requested: &RequestedPartition, error: ClientError) {
        let is_transient = error.is_retriable() || error.code() == Some(ErrorCode::UnknownTopicId);
        if !is_transient {
            return self.fail(requested, error);
        }
        tracing::debug!(%error, partition = %requested.partition, "retrying a fetch");
        self.refresh_wanted = true;
        if let Some(reading) = self.current(&requested.partition, requested.generation) {
            let pause = reading.backoff.next(fastrand::f64());
            reading.not_before = Some(Instant::now() + pause);
        }
    }

    /// Reports an error and pauses the partition until the next seek.
    fn fail(&mut self, requested: &RequestedPartition, error: ClientError) {
        if let Some(reading) = self.current(&requested.partition, requested.generation) {
            reading.state = ReadState::Failed;
            self.report(&requested.partition, requested.generation, 0, Err(error));
        }
    }

    /// `None` if the partition was unassigned or given another position since that generation.
    fn current(
        &mut self,
        partition: &TopicPartition,
        generation: u64,
    ) -> Option<&mut super::Reading> {
        self.reading.get_mut(partition).filter(|reading| reading.generation == generation)
    }

    /// Passes a result to the consumer, which subtracts `bytes` again when it polls.
    fn report(
        &self,
        partition: &TopicPartition,
        generation: u64,
        bytes: usize,
        result: Result<FetchedPartition, ClientError>,
    ) {
        self.buffered.bytes.fetch_add(bytes, Ordering::AcqRel);
        let partition = partition.clone();
        // If the consumer was dropped, the task is about to stop.
        let _ = self.outcomes.send(Outcome { partition, generation, bytes, result });
    }

    fn listed(&mut self, requested: Vec<(TopicPartition, u64)>, answers: Vec<OffsetAnswer>) {
        let mut answers: BTreeMap<TopicPartition, _> = answers.into_iter().collect();
        for (partition, generation) in requested {
            let answer = answers.remove(&partition);
            let Some(reading) = self.current(&partition, generation) else {
                continue;
            };
            let ReadState::Resolving(position) = reading.state else {
                continue;
            };
            match answer {
                Some(Ok(listed)) => {
                    reading.state = match listed.offset {
                        Some(offset) => ReadState::At(offset),
                        // No record has such a late timestamp.
                        None => ReadState::Unresolved(Position::Latest),
                    };
                }
                Some(Err(error)) => {
                    reading.state = ReadState::Unresolved(position);
                    self.handle_error(
                        &RequestedPartition { partition, generation, position: -1 },
                        error,
                    );
                }
                None => reading.state = ReadState::Unresolved(position),
            }
        }
    }
}

fn refused(partition: &TopicPartition, code: ErrorCode) -> ClientError {
    ClientError::Refused { subject: format!("Fetch of {partition}"), code, message: None }
}
