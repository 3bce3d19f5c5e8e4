//! Writes one record: a new one, an edited copy, or an exact copy.

use bytes::Bytes;
use futures_util::FutureExt;
use ottla_client::admin::Admin;
use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};
use ottla_operations::registry::{Encoder, Part, RegistryClient, indent_json};
use ottla_protocol::records::{Record, RecordHeader};
use ottla_schemas::Json;

use super::form::{Done, Form, Plan, effect, field, number, pairs};
use crate::failure::{Failure, Outcome};
use crate::limits::SHOWN_BYTES_MAX;
use crate::links;
use crate::pages::find_record;
use crate::records::{self, Content};
use crate::text::{is_unprintable, shell_word, size};
use crate::visit::Visit;

const DELIVERY_TIMEOUT_MS: u64 = 30_000;
/// The value of `format` for a tombstone. Those for schemas are `schema:SUBJECT`.
const NULL: &str = "null";

async fn send(
    admin: Admin,
    topic: String,
    partition: Option<i32>,
    record: Record,
) -> Outcome<Done> {
    // Without idempotence, which older brokers allow only with a right on the cluster.
    let options = ProducerOptions {
        idempotent: false,
        linger_ms: 0,
        delivery_timeout_ms: DELIVERY_TIMEOUT_MS,
        ..ProducerOptions::default()
    };
    admin.cluster().refresh(&[&topic]).await?;
    let producer = Producer::new(admin.cluster().clone(), options)?;
    let (key, value, headers) = (record.key.as_deref(), record.value.as_deref(), &record.headers);
    let sent = ProducerRecord { topic: &topic, partition, key, value, headers, timestamp_ms: None };
    let delivered = producer.send(sent).await?.await?;
    let (partition, offset) = (delivered.partition, delivered.offset);
    let message = format!("Wrote offset {offset} of {topic}-{partition}");
    Ok(Done { message, next: links::record(&topic, partition, offset) })
}

/// The record that the URL names as the one to copy.
async fn source(visit: &Visit) -> Outcome<(i32, Record)> {
    let [topic, partition, offset] =
        ["topic", "from_partition", "from_offset"].map(|key| visit.parameter(key));
    find_record(visit, topic, partition, offset).await
}

/// The starting values of the form.
#[derive(Default)]
struct Draft {
    key: String,
    value: String,
    format: String,
    headers: String,
}

async fn draft(visit: &Visit, registry: Option<&RegistryClient>) -> Outcome<Draft> {
    let (topic, (_, record)) = (visit.parameter("topic"), source(visit).await?);
    let not_text = |part| {
        Failure::invalid(&format!(
            "the record’s {part} cannot be edited as text; resend it as it is"
        ))
    };
    let line = |bytes: Option<&Bytes>| {
        let content = Content::plain(bytes);
        content.text().filter(|text| !text.contains(is_unprintable)).map(str::to_owned)
    };
    let mut draft = Draft::default();
    if record.key.is_some() {
        draft.key = line(record.key.as_ref()).ok_or_else(|| not_text("key"))?;
    }
    for header in &record.headers {
        let key = line(Some(&header.key)).filter(|key| !key.contains('='));
        let (key, value) =
            key.zip(line(header.value.as_ref())).ok_or_else(|| not_text("header"))?;
        draft.headers += &format!("{key}={value}\n");
    }
    match Content::of(records::decoder(visit).await.as_ref(), topic, &record, Part::Value).await {
        Content::Null => NULL.clone_into(&mut draft.format),
        Content::Decoded(decoded) if decoded.json.len() <= SHOWN_BYTES_MAX => {
            let (registry, id) =
                registry.zip(decoded.schema_id).ok_or_else(|| not_text("value"))?;
            let subjects = registry.usages(id).await?;
            let own = subjects.iter().find(|(subject, _)| subject.starts_with(topic));
            let (subject, _) = own.or(subjects.first()).ok_or_else(|| not_text("value"))?;
            draft.format = format!("schema:{subject}");
            draft.value = indent_json(&decoded.json).unwrap_or(decoded.json);
        }
        content @ Content::Text(_) if records::size_bytes(&record) <= SHOWN_BYTES_MAX => {
            content.text().unwrap_or_default().clone_into(&mut draft.value);
        }
        _ => return Err(not_text("value")),
    }
    Ok(draft)
}

pub(super) async fn produce(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let registry = visit.registry().await.ok().flatten().map(|registry| registry.client);
    let own = visit.parameter("topic");
    let subject = format!("{own}-value");
    let has_schema = match &registry {
        Some(registry) => registry.versions(&subject, false).await.is_ok(),
        None => false,
    };
    let (with_schema, label) =
        (format!("schema:{subject}"), format!("JSON, encoded with {subject}"));
    let draft = match visit.parameter("from_offset") {
        "" => Draft {
            format: if has_schema { with_schema.clone() } else { String::new() },
            ..Draft::default()
        },
        _ => draft(visit, registry.as_ref()).await?,
    };
    form.begin("Produce a record", "Produce", &links::topic(own));
    let topic = form.text(field("topic", "Topic").required());
    let key = form.exact(field("key", "Key").starting_with(&draft.key).hint("Empty for none."));
    let value = form.area(field("value", "Value").starting_with(&draft.value), 10);
    let mut formats = vec![("", "Text, as it is"), (NULL, "Null, a tombstone")];
    formats.extend(has_schema.then_some((with_schema.as_str(), label.as_str())));
    let format =
        form.choice(field("format", "Format of the value").starting_with(&draft.format), &formats);
    let hint = "KEY=VALUE, one on each line.";
    let headers =
        form.area(field("headers", "Headers").starting_with(&draft.headers).hint(hint), 2);
    let partition =
        form.text(field("partition", "Partition").hint("Empty to choose it by the key."));
    form.complete()?;
    visit.topic(&topic)?;
    let subject = format.strip_prefix("schema:");
    let command = visit
        .command("produce")
        .argument(&topic)
        .flag("--key", &key)
        .flag("--partition", &partition);
    let mut command = command.flag("--schema", subject.unwrap_or_default()).switch("--whole", true);
    let mut record = Record {
        offset: 0,
        timestamp: 0,
        key: (!key.is_empty()).then(|| key.clone().into()),
        value: (format != NULL).then(|| value.clone().into()),
        headers: Vec::new(),
    };
    for (key, value) in pairs(&headers)? {
        command = command.flag("--header", &format!("{key}={value}"));
        record.headers.push(RecordHeader::new(key.to_owned(), value.to_owned()));
    }
    if let Some(subject) = subject {
        let registry =
            registry.ok_or_else(|| Failure::unavailable("there is no schema registry"))?;
        let encoder = Encoder::new(&registry, subject, None, None).await?;
        record.value = Some(encoder.encode(value.as_bytes())?);
    }
    // The blanks of JSON that is encoded do not reach the record.
    let compact = subject.and_then(|_| Json::parse(&value).ok()).map(|json| json.to_string());
    let value = compact.unwrap_or(value);
    let command = match format.as_str() {
        NULL => format!("printf '' | {}", command.switch("--tombstone", true).text()),
        _ => format!("printf %s {} | {}", shell_word(&value), command.text()),
    };
    let effects = vec![effect(&topic, "", &described(&record))];
    let run = send(visit.admin().await?, topic, number("partition", &partition, 0)?, record);
    Ok(Plan { effects, warning: None, command, run: run.boxed() })
}

fn described(record: &Record) -> String {
    let kind = if record.value.is_some() { "record" } else { "tombstone" };
    format!("one more {kind}, of {}", size(records::size_bytes(record) as f64))
}

pub(super) async fn resend(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let (from, (from_partition, record)) = (visit.parameter("topic"), source(visit).await?);
    form.begin("Resend a record", "Resend", &links::record(from, from_partition, record.offset));
    form.note("The copy has the same key, value and headers, byte for byte, and a new timestamp.");
    let topic = form.text(field("to", "To the topic").starting_with(from).required());
    let partition =
        form.text(field("partition", "Partition").hint("Empty to choose it by the key."));
    form.complete()?;
    visit.topic(&topic)?;
    let consume =
        visit.command("consume").argument(from).flag("--partition", &from_partition.to_string());
    let consume = consume.flag("--offset", &record.offset.to_string()).flag("--max-records", "1");
    let produce = visit.command("produce").argument(&topic).flag("--partition", &partition);
    let (consume, produce) = (consume.switch("--json", true), produce.switch("--json", true));
    let command = format!("{} | {}", consume.text(), produce.text());
    let effects = vec![effect(&topic, "", &described(&record))];
    let run = send(visit.admin().await?, topic, number("partition", &partition, 0)?, record);
    Ok(Plan { effects, warning: None, command, run: run.boxed() })
}
