//! Checks the records of topics with schema validation, before anything of a request is appended.
//!
//! Ids that this broker's view of the registry has are checked on the spot. Anything else moves the
//! request to a blocking thread: checks that parse, and ids for which the view must catch up first.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_common::tasks;
use ottla_metadata::config::schema_validation::{SchemaValidation, SubjectStrategy};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::produce::ProduceRequest;
use ottla_protocol::record_batch::{BatchError, RecordBatch};
use ottla_protocol::records::{HeadersView, RecordLimits};
use ottla_protocol::wire::Records;
use ottla_registry::Registry;
use ottla_registry::validation::{ParsedSchemas, Subject, Validator};
use ottla_schemas::{KEY_SCHEMA_HEADER, VALUE_SCHEMA_HEADER};
use ottla_storage::error::RecordError;
use tracing::warn;

use super::{BatchPlace, TOPIC_IDS_FROM};
use crate::handlers::shared::authorization::{Operation, Resource};
use crate::handlers::shared::context::Context;
use crate::replication::partition::AppendRefused;
use crate::schemas::CATCH_UP_TIMEOUT;

/// A batch is decompressed whole to be checked.
const DECOMPRESSED_SIZE_MAX: usize = 64 << 20;

/// The records of a batch that a refusal names.
const RECORD_ERRORS_MAX: usize = 100;

pub(super) type Refusals = BTreeMap<BatchPlace, AppendRefused>;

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

/// The batches of a request that need a check; usually none.
pub(super) fn find(context: &Context, request: &ProduceRequest) -> Vec<Unchecked> {
    let (image, mut found) = (&context.image, Vec::new());
    if image.topic_configs.is_empty() {
        return found;
    }
    for (topic_index, topic) in request.topic_data.iter().enumerate() {
        let name = match context.version() >= TOPIC_IDS_FROM {
            true => image.topic_names.get(&topic.topic_id).map_or("", |name| &**name),
            false => topic.name.as_str(),
        };
        let Some((name, configs)) = image.topic_configs.get_key_value(name) else { continue };
        let Some(rules) = SchemaValidation::of(&configs.value) else { continue };
        // The request is refused later; it must not cost a check.
        if !context.is_authorized_unaudited(Operation::Write, Resource::Topic(name)) {
            continue;
        }
        for (partition, data) in topic.partition_data.iter().enumerate() {
            if let Some(Records::Bytes(bytes)) = &data.records {
                let place = BatchPlace { topic: topic_index, partition };
                found.push(Unchecked { place, topic: name.clone(), rules, bytes: bytes.clone() });
            }
        }
    }
    found
}

/// Whether all batches pass by their ids alone.
pub(super) fn pass_at_once(context: &Context, batches: &[Unchecked]) -> bool {
    let schemas = &context.parts.schemas;
    let Some(view) = schemas.views.latest() else { return false };
    if !view.is_recent() {
        schemas.views.refresh();
    }
    let passes = |batch: &Unchecked| batch.check(&view.registry, &schemas.parsed).is_none();
    batches.iter().all(|batch| !batch.needs_parsing() && passes(batch))
}

/// Checks batches, and returns those to refuse.
pub(super) async fn check(context: &Context, batches: Vec<Unchecked>) -> Refusals {
    let (parts, batches) = (&context.parts, Arc::new(batches));
    let known = parts.schemas.views.latest().map(|view| view.registry.clone());
    let mut failures = check_off_thread(context, &batches, known.unwrap_or_default()).await;
    if failures.iter().flatten().any(|failure| failure.is_unregistered) {
        match parts.schemas.views.current(CATCH_UP_TIMEOUT).await {
            Ok(view) => failures = check_off_thread(context, &batches, view.registry.clone()).await,
            Err(error) => {
                for failure in failures.iter_mut().flatten().filter(|it| it.is_unregistered) {
                    // Every client retries after this error, and knows that nothing was written.
                    failure.refused = AppendRefused {
                        message: Some(format!("cannot validate schemas: {error}")),
                        ..AppendRefused::new(ErrorCode::NotEnoughReplicas, -1)
                    };
                }
            }
        }
    }
    let mut refusals = Refusals::new();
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
        if !batch.rules.only_warns {
            refusals.insert(batch.place, refused);
        }
    }
    refusals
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
        own.iter().map(|it| it.check(&registry, &schemas.parsed)).collect()
    };
    let checked = tasks::spawn_blocking(checking).await;
    checked
        .unwrap_or_else(|_| batches.iter().map(|_| Some(Failure::of("the check failed"))).collect())
}

impl Failure {
    fn of(message: impl Into<String>) -> Self {
        let refused = AppendRefused::new(ErrorCode::InvalidRecord, -1);
        let refused = AppendRefused { message: Some(message.into()), ..refused };
        Self { refused, is_unregistered: false }
    }
}

impl Unchecked {
    fn needs_parsing(&self) -> bool {
        let sides = [self.rules.key, self.rules.value];
        self.rules.checks_payloads || sides.iter().flatten().any(|it| *it != SubjectStrategy::Topic)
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
            let of_key = check(&mut keys, KEY_SCHEMA_HEADER, record.key).map(|it| ("key", it));
            let of_value =
                || check(&mut values, VALUE_SCHEMA_HEADER, record.value).map(|it| ("value", it));
            if let Some((side, misfit)) = of_key.or_else(of_value) {
                is_unregistered |= misfit.is_unregistered;
                errors.push(RecordError {
                    batch_index,
                    message: format!("{side}: {}", misfit.reason),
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
