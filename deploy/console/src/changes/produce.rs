//! Writes one record: a new one, an edited copy, or an exact copy.

mod part;
mod placement;

use bytes::Bytes;
use futures_util::FutureExt;
use ottla_client::admin::Admin;
use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};
use ottla_operations::registry::Part;
use ottla_protocol::records::{Record, RecordHeader};

use super::form::{Done, Form, Plan, effect, field, number, pairs};
use crate::failure::{Failure, Outcome};
use crate::links;
use crate::pages::find_record;
use crate::records::{self, Content};
use crate::text::{is_unprintable, shell_word, size};
use crate::viewer::Registry;
use crate::visit::Visit;
use part::{FORMATS, NULL, Original, SCHEMA, Typed};
use placement::Placement;

const DELIVERY_TIMEOUT_MS: u64 = 30_000;
const PARTITION_HINT: &str = "Empty to choose it by the key. A copy or a tombstone goes where the \
                              key’s records are.";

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

/// The record that the form begins with.
struct Draft {
    partition: i32,
    key: Original,
    value: Original,
    headers: String,
}

async fn draft(visit: &Visit, registry: Option<&Registry>) -> Outcome<Draft> {
    let (topic, (partition, record)) = (visit.parameter("topic"), source(visit).await?);
    let not_text =
        || Failure::invalid("the record’s header cannot be edited as text; resend it as it is");
    let line = |bytes: Option<&Bytes>| {
        let content = Content::plain(bytes);
        content.text().filter(|text| !text.contains(is_unprintable)).map(str::to_owned)
    };
    let mut headers = String::new();
    for header in &record.headers {
        let key = line(Some(&header.key)).filter(|key| !key.contains('='));
        let (key, value) = key.zip(line(header.value.as_ref())).ok_or_else(not_text)?;
        headers += &format!("{key}={value}\n");
    }
    let key = Original::of(registry, topic, &record, Part::Key).await?;
    let value = Original::of(registry, topic, &record, Part::Value).await?;
    Ok(Draft { partition, key, value, headers })
}

/// Adds the fields of a key or a value. A new one starts with the topic's schema, if it has one.
async fn part_fields(
    visit: &Visit,
    form: &mut Form,
    registry: Option<&Registry>,
    original: Option<&Original>,
    part: Part,
) -> Typed {
    let (name, format_field, message_field) = match part {
        Part::Key => ("key", "key_format", "key_message"),
        Part::Value => ("value", "format", "message"),
    };
    let subject = format!("{}-{name}", visit.parameter("topic"));
    let has_schema = match registry {
        Some(registry) => registry.client.versions(&subject, false).await.is_ok(),
        None => false,
    };
    let latest = has_schema.then(|| format!("{SCHEMA}{subject}"));
    let start = match original {
        Some(original) => original.typed.clone(),
        None => Typed { format: latest.clone().unwrap_or_default(), ..Typed::default() },
    };
    let own = Some(start.format.clone()).filter(|it| it.starts_with(SCHEMA) && original.is_some());
    let label = |format: &String| format!("JSON, encoded with {}", &format[SCHEMA.len()..]);
    let schemas: Vec<(String, String)> =
        own.iter().chain(&latest).map(|format| (format.clone(), label(format))).collect();
    let mut formats = FORMATS.to_vec();
    formats.extend((part == Part::Value).then_some((NULL, "Null, a tombstone")));
    formats.extend(schemas.iter().map(|(format, label)| (format.as_str(), label.as_str())));
    let text = match part {
        Part::Key => {
            form.exact(field(name, "Key").starting_with(&start.text).hint("Empty for none."))
        }
        Part::Value => form.area(field(name, "Value").starting_with(&start.text), 10),
    };
    let label = format!("Format of the {name}");
    let format = form.choice(field(format_field, &label).starting_with(&start.format), &formats);
    let label = format!("Protobuf message of the {name}");
    let message = field(message_field, &label).starting_with(&start.message);
    let message = match schemas.is_empty() {
        true => String::new(),
        false => form.text(message.hint("Empty for the first, and for Avro and JSON Schema.")),
    };
    Typed { text, format, message }
}

pub(super) async fn produce(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let registry = visit.registry().await.ok().flatten();
    let (own, registry) = (visit.parameter("topic"), registry.as_ref());
    let draft = match visit.parameter("from_offset") {
        "" => None,
        _ => Some(draft(visit, registry).await?),
    };
    let draft = draft.as_ref();
    let (old_key, old_value) = (draft.map(|it| &it.key), draft.map(|it| &it.value));
    form.begin("Produce a record", "Produce", &links::topic(own));
    let topic = form.text(field("topic", "Topic").required());
    let key = part_fields(visit, form, registry, old_key, Part::Key).await;
    let value = part_fields(visit, form, registry, old_value, Part::Value).await;
    let headers = field("headers", "Headers").hint("KEY=VALUE, one on each line.");
    let headers = form.area(headers.starting_with(draft.map_or("", |it| it.headers.as_str())), 2);
    let partition = form.text(field("partition", "Partition").hint(PARTITION_HINT));
    form.complete()?;
    visit.topic(&topic)?;
    let key = key.encode_copy(old_key, registry, Part::Key).await?;
    let value = value.encode_copy(old_value, registry, Part::Value).await?;
    let mut warnings: Vec<String> = key.warning.into_iter().chain(value.warning).collect();
    let same_key = draft.filter(|draft| topic == own && draft.key.bytes == key.bytes);
    let mut partition = number("partition", &partition, 0)?.or(same_key.map(|it| it.partition));
    if let (None, Some(key), None) = (partition, &key.bytes, &value.bytes) {
        let placement = Placement::of(visit, &topic, key).await;
        partition = placement.partition();
        warnings.extend(placement.warning(true).map(str::to_owned));
    }
    let command = visit.command("produce").argument(&topic);
    let command = match key.typed.text.as_str() {
        "" => command.switch("--key ''", key.bytes.is_some()),
        text => key.typed.add_flags(command.flag("--key", text), Part::Key),
    };
    let command = command.flag("--partition", &partition_text(partition)).switch("--whole", true);
    let mut command = value.typed.add_flags(command, Part::Value);
    let mut record =
        Record { offset: 0, timestamp: 0, key: key.bytes, value: value.bytes, headers: Vec::new() };
    for (key, value) in pairs(&headers)? {
        command = command.flag("--header", &format!("{key}={value}"));
        record.headers.push(RecordHeader::new(key.to_owned(), value.to_owned()));
    }
    let command = format!("printf %s {} | {}", shell_word(&value.typed.text), command.text());
    let mut after = described(&record, partition);
    after.extend(value.type_name.map(|name| format!(", as {name}")));
    let effects = vec![effect(&topic, "", &after)];
    let warning = (!warnings.is_empty()).then(|| warnings.join(" "));
    let run = send(visit.admin().await?, topic, partition, record);
    Ok(Plan { effects, warning, command, run: run.boxed() })
}

fn partition_text(partition: Option<i32>) -> String {
    partition.map(|partition| partition.to_string()).unwrap_or_default()
}

fn described(record: &Record, partition: Option<i32>) -> String {
    let kind = if record.value.is_some() { "record" } else { "tombstone" };
    let place = partition.map(|partition| format!(" in partition {partition}")).unwrap_or_default();
    format!("one more {kind}{place}, of {}", size(records::size_bytes(record) as f64))
}

pub(super) async fn resend(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let (from, (from_partition, record)) = (visit.parameter("topic"), source(visit).await?);
    form.begin("Resend a record", "Resend", &links::record(from, from_partition, record.offset));
    form.note("The copy has the same key, value and headers, byte for byte, and a new timestamp.");
    let topic = form.text(field("to", "To the topic").starting_with(from).required());
    let hint = "Empty for the same one, or in another topic for that of the key.";
    let partition = form.text(field("partition", "Partition").hint(hint));
    form.complete()?;
    let has_choice = visit.topic(&topic)?.metadata.partitions_count() > 1;
    let mut partition =
        number("partition", &partition, 0)?.or((topic == from).then_some(from_partition));
    let mut warning = None;
    if let (None, Some(key), true) = (partition, &record.key, has_choice) {
        let placement = Placement::of(visit, &topic, key).await;
        partition = placement.partition();
        warning = placement.warning(record.value.is_none()).map(str::to_owned);
    }
    let consume =
        visit.command("consume").argument(from).flag("--partition", &from_partition.to_string());
    let consume = consume.flag("--offset", &record.offset.to_string()).flag("--max-records", "1");
    let produce = visit.command("produce").argument(&topic);
    let produce = produce.flag("--partition", &partition_text(partition));
    let produce = produce.switch("--repartition", partition.is_none()).flag("--timestamp", "now");
    let (consume, produce) = (consume.switch("--json", true), produce.switch("--json", true));
    let command = format!("{} | {}", consume.text(), produce.text());
    let effects = vec![effect(&topic, "", &described(&record, partition))];
    let run = send(visit.admin().await?, topic, partition, record);
    Ok(Plan { effects, warning, command, run: run.boxed() })
}
