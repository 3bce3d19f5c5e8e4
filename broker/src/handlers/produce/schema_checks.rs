//! Checks the records of topics with schema validation, before anything of a request is appended.
//!
//! Ids that this broker's view of the registry has are checked on the spot. Anything else moves the
//! request to a blocking thread: checks that parse, and ids for which the view must catch up first.

use std::sync::Arc;

use bytes::Bytes;
use ottla_common::tasks;
use ottla_metadata::config::schema_validation::{SchemaValidation, SubjectStrategy};
use ottla_protocol::ErrorCode;
use ottla_protocol::record_batch::{BatchError, RecordBatch};
use ottla_protocol::records::{HeadersView, RecordLimits};
use ottla_registry::Registry;
use ottla_registry::validation::{ParsedSchemas, Subject, Validator};
use ottla_schemas::{KEY_SCHEMA_HEADER, VALUE_SCHEMA_HEADER};
use ottla_storage::error::RecordError;
use tracing::warn;

use super::{Batch, BatchPlace};
use crate::handlers::shared::context::Context;
use crate::replication::partition::{AppendRefused, Route};
use crate::schemas::CATCH_UP_TIMEOUT;

/// A batch is decompressed whole to be checked.
const DECOMPRESSED_SIZE_MAX: usize = 64 << 20;

/// The records of a batch that a refusal names.
const RECORD_ERRORS_MAX: usize = 100;

/// A batch for a topic with schema validation.
pub(super) struct Unchecked {
    place: BatchPlace,
    topic: Arc<str>,
    rules: SchemaValidation,
    bytes: Bytes,
}

/// Why a batch fails.
struct Failure {
    refused: AppendRefused,
    /// Whether a newer view might accept one of the records.
    is_unregistered: bool,
}

/// The batches that need a check which may wait; usually none.
pub(super) fn pending(context: &Context, batches: &[Batch]) -> Vec<Unchecked> {
    let configs = &context.image.topic_configs;
    let mut found = Vec::new();
    if configs.is_empty() {
        return found;
    }
    for of_topic in batches.chunk_by(|left, right| left.place.topic == right.place.topic) {
        let rules = of_topic.first().and_then(|batch| configs.get(&**batch.topic()));
        let Some(rules) = rules.and_then(|configs| SchemaValidation::of(&configs.value)) else {
            continue;
        };
        found.extend(of_topic.iter().map(|Batch { place, partition, records, .. }| Unchecked {
            place: *place,
            topic: partition.topic_partition().topic.clone(),
            rules,
            bytes: records.clone(),
        }));
    }
    if !found.is_empty() && pass_at_once(context, &found) {
        found.clear();
    }
    found
}

/// Whether all batches pass by their ids alone.
fn pass_at_once(context: &Context, batches: &[Unchecked]) -> bool {
    let schemas = &context.parts.schemas;
    let Some(view) = schemas.views.latest() else { return false };
    if !view.is_recent() {
        schemas.views.refresh();
    }
    let passes = |batch: &Unchecked| batch.check(&view.registry, &schemas.parsed).is_none();
    batches.iter().all(|batch| !batch.needs_parsing() && passes(batch))
}

/// Checks the pending batches, and refuses those of `all` that fail.
pub(super) async fn check(context: &Context, pending: Vec<Unchecked>, all: &mut [Batch]) {
    if pending.is_empty() {
        return;
    }
    let parts = &context.parts;
    let batches = Arc::new(pending);
    let known = parts.schemas.views.latest().map(|view| view.registry.clone());
    let mut failures = check_off_thread(context, &batches, known.unwrap_or_default()).await;
    if failures.iter().flatten().any(|failure| failure.is_unregistered) {
        match parts.schemas.views.current(CATCH_UP_TIMEOUT).await {
            Ok(view) => failures = check_off_thread(context, &batches, view.registry.clone()).await,
            Err(error) => {
                let text = format!("cannot validate schemas: {error}");
                // Every client retries after this error, and knows that nothing was written.
                let refused = AppendRefused::because(ErrorCode::NotEnoughReplicas, text);
                for failure in failures.iter_mut().flatten() {
                    if failure.is_unregistered {
                        failure.refused = refused.clone();
                    }
                }
            }
        }
    }
    // Both lists are in the order of the request.
    let mut all = all.iter_mut();
    for (batch, failure) in batches.iter().zip(failures) {
        let Some(Failure { refused, .. }) = failure else { continue };
        parts.metrics.failed_schema_validations.add(1);
        if let Some(batches) = parts.schemas.misfits.count(batch.topic.clone()) {
            let first = refused.record_errors.first().map(|error| error.message.as_str());
            let reason = first.or(refused.message.as_deref());
            warn!(
                topic = %batch.topic, client_id = context.header.client_id.as_deref(),
                reason, batches, is_refused = !batch.rules.only_warns,
                "records fail schema validation"
            );
        }
        if !batch.rules.only_warns
            && let Some(failed) = all.find(|other| other.place == batch.place)
        {
            failed.route = Route::Refuse(refused);
        }
    }
}

async fn check_off_thread(
    context: &Context,
    batches: &Arc<Vec<Unchecked>>,
    registry: Registry,
) -> Vec<Option<Failure>> {
    let (schemas, own) = (context.parts.schemas.clone(), batches.clone());
    // The thread holds the permit, since it keeps running if the client disconnects.
    let permit = schemas.checks.clone().acquire_owned().await;
    let checking = move || {
        let _permit = permit;
        own.iter().map(|batch| batch.check(&registry, &schemas.parsed)).collect()
    };
    let checked = tasks::spawn_blocking(checking).await;
    checked
        .unwrap_or_else(|_| batches.iter().map(|_| Some(Failure::of("the check failed"))).collect())
}

impl Failure {
    fn of(message: impl Into<String>) -> Self {
        let refused = AppendRefused::because(ErrorCode::InvalidRecord, message);
        Self { refused, is_unregistered: false }
    }
}

impl Unchecked {
    fn needs_parsing(&self) -> bool {
        let sides = [self.rules.key, self.rules.value];
        self.rules.checks_payloads
            || sides.iter().flatten().any(|side| *side != SubjectStrategy::Topic)
    }

    fn check(&self, registry: &Registry, parsed: &ParsedSchemas) -> Option<Failure> {
        let checked = RecordBatch::parse_one(self.bytes.clone()).and_then(|batch| {
            match self.check_records(&batch, registry, parsed) {
                Ok(None) => Ok(None),
                // The log refuses a damaged batch, with an error after which clients send it again.
                _ if batch.validate().is_err() => Ok(None),
                failed => failed,
            }
        });
        checked
            .unwrap_or_else(|error| Some(Failure::of(format!("cannot validate schemas: {error}"))))
    }

    fn check_records(
        &self,
        batch: &RecordBatch,
        registry: &Registry,
        parsed: &ParsedSchemas,
    ) -> Result<Option<Failure>, BatchError> {
        let Self { topic, rules, .. } = self;
        let name = |strategy, side: &str| match strategy {
            Some(SubjectStrategy::Topic) => format!("{topic}-{side}"),
            Some(SubjectStrategy::TopicRecord) => format!("{topic}-"),
            Some(SubjectStrategy::Record) | None => String::new(),
        };
        let names = [name(rules.key, "key"), name(rules.value, "value")];
        let [mut keys, mut values] =
            [(rules.key, &names[0]), (rules.value, &names[1])].map(|side| {
                let subject = match side.0? {
                    SubjectStrategy::Topic => Subject::Named(side.1),
                    _ => Subject::ByRecord(side.1),
                };
                Some(Validator::new(registry, parsed, subject, rules.checks_payloads))
            });
        let decompressed_bytes_max = DECOMPRESSED_SIZE_MAX.max(self.bytes.len());
        let limits = RecordLimits { decompressed_bytes_max, ..RecordLimits::default() };
        let (mut errors, mut is_unregistered) = (Vec::new(), false);
        let buffer = batch.record_buffer(limits)?;
        for (batch_index, record) in (0..).zip(buffer.renumbered_views()) {
            let record = record?;
            let check = |validator: &mut Option<Validator<'_>>, header, data: Option<&[u8]>| {
                let (validator, data) = validator.as_mut().zip(data)?;
                validator.check(last_header(record.headers, header), data).err()
            };
            let of_key =
                check(&mut keys, KEY_SCHEMA_HEADER, record.key).map(|error| ("key", error));
            let of_value = || {
                check(&mut values, VALUE_SCHEMA_HEADER, record.value).map(|error| ("value", error))
            };
            if let Some((side, error)) = of_key.or_else(of_value) {
                is_unregistered |= error.is_unregistered;
                errors.push(RecordError {
                    batch_index,
                    message: format!("{side}: {}", error.reason),
                });
                if errors.len() == RECORD_ERRORS_MAX {
                    break;
                }
            }
        }
        if errors.is_empty() {
            return Ok(None);
        }
        let mut failure = Failure::of("the batch fails schema validation");
        (failure.refused.record_errors, failure.is_unregistered) = (errors, is_unregistered);
        Ok(Some(failure))
    }
}

#[inline]
fn last_header<'a>(headers: HeadersView<'a>, name: &str) -> Option<&'a [u8]> {
    if headers.is_empty() {
        return None;
    }
    headers.iter().filter(|(key, _)| *key == name.as_bytes()).last()?.1
}
