//! Turns keys and values that a registry's serializers have written into JSON.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::records::{Record, RecordView};
use ottla_schemas::{Format, Frame, Framed, SchemaId};
use ottla_search::framing::{LONG_BYTES, Part, payload};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::resolver::{Resolved, Wanted, resolve};
use super::{RegistryClient, RegistryError};

/// The cache starts over beyond these. A parsed schema takes up to 50 times its text.
const CACHED_MAX: usize = 1000;
const CACHED_TEXT_BYTES_MAX: usize = 1 << 20;

/// How long a failed look-up is remembered.
const FAILURE_TIME: Duration = Duration::from_secs(10);

/// After this many failures within that time, no other ID of a topic's keys or values is looked up.
/// Numbers and binary data can look framed, each with an ID of its own.
const FAILURES_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded {
    /// Compact, with all digits of its numbers.
    pub json: String,
    /// `None` if the record names its schema by GUID.
    pub schema_id: Option<i32>,
    pub schema_type: String,
}

/// What it takes to write a key or a value again as the same type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Editable {
    /// An Avro union names its branch.
    pub json: String,
    /// `SUBJECT:VERSION`.
    pub schema: String,
    /// The full name of a Protobuf message.
    pub message: Option<String>,
}

/// A value for a table.
pub(crate) struct Shaped {
    /// See [`ottla_schemas::Schema::decode_shaped`].
    pub json: String,
    pub schema: ottla_schemas::Schema,
    /// The schema's ID, and the path of a Protobuf message.
    pub kind: (SchemaId, Vec<u32>),
    /// In its subject, if the registry tells.
    pub version: Option<i32>,
}

/// A key for a table.
pub(crate) struct TableKey {
    pub json: String,
    /// Whether its eight bytes may as well be a long. Only the other keys of its topic can tell.
    pub may_be_long: bool,
}

/// Clones share the cache, which holds what the client's login may read.
#[derive(Clone, Debug)]
pub struct Decoder {
    client: RegistryClient,
    cache: Arc<Mutex<Cache>>,
}

#[derive(Debug)]
struct Failure {
    wanted: Wanted,
    error: RegistryError,
    at: Instant,
}

#[derive(Debug, Default)]
struct Cache {
    schemas: HashMap<Wanted, Arc<Resolved>>,
    text_bytes: usize,
    failures: Vec<Failure>,
}

impl Cache {
    fn get(&mut self, wanted: &Wanted) -> Option<Result<Arc<Resolved>, RegistryError>> {
        if let Some(schema) = self.schemas.get(wanted) {
            return Some(Ok(schema.clone()));
        }
        self.failures.retain(|failure| failure.at.elapsed() < FAILURE_TIME);
        let applies = |failure: &&Failure| {
            failure.wanted == *wanted || matches!(failure.error, RegistryError::Unreachable { .. })
        };
        if let Some(failure) = self.failures.iter().find(applies) {
            return Some(Err(failure.error.clone()));
        }
        let same_subject = self.failures.iter().filter(|it| it.wanted.subject == wanted.subject);
        (same_subject.count() >= FAILURES_MAX).then_some(Err(RegistryError::NotLookedUp))
    }

    fn put(&mut self, wanted: Wanted, result: &Result<Arc<Resolved>, RegistryError>) {
        match result {
            Ok(resolved) => {
                self.text_bytes += resolved.text_bytes;
                if self.schemas.len() >= CACHED_MAX || self.text_bytes > CACHED_TEXT_BYTES_MAX {
                    self.schemas.clear();
                    self.text_bytes = resolved.text_bytes;
                }
                self.schemas.insert(wanted, Arc::clone(resolved));
            }
            Err(error) => {
                self.failures.push(Failure { wanted, error: error.clone(), at: Instant::now() });
            }
        }
    }
}

impl Decoder {
    pub fn new(client: RegistryClient) -> Self {
        Self { client, cache: Arc::default() }
    }

    pub fn client(&self) -> &RegistryClient {
        &self.client
    }

    /// `None` if the part is null or has no schema. An error says why a part that looks framed
    /// cannot be decoded.
    pub async fn decode(
        &self,
        topic: &str,
        record: &Record,
        part: Part,
    ) -> Option<Result<Decoded, String>> {
        let (header, bytes) = framing_of(record, part)?;
        Some(self.read(topic, part, header, bytes).await?.and_then(|read| read.decoded()))
    }

    /// Like [`Self::decode`]. It is ready at once if the schema is cached.
    pub async fn decode_view(
        &self,
        topic: &str,
        record: &RecordView<'_>,
        part: Part,
    ) -> Option<Result<Decoded, String>> {
        let (header, bytes) = (part.schema_header_of(record), part.of(record)?);
        Some(self.read(topic, part, header, bytes).await?.and_then(|read| read.decoded()))
    }

    /// Like [`Self::decode_view`], but a key that may be a long is decoded too: a search must not
    /// miss a copy from another topic.
    pub(crate) async fn decode_for_filter(
        &self,
        topic: &str,
        record: &RecordView<'_>,
        part: Part,
    ) -> Option<Result<Decoded, String>> {
        let (header, bytes) = (part.schema_header_of(record), part.of(record)?);
        match self.read_framed(topic, part, header, bytes).await? {
            Ok(read) if read.may_be_long => read.decoded().ok().map(Ok),
            read => Some(read.and_then(|read| read.decoded())),
        }
    }

    /// Like [`Self::decode`], for an [`Encoder`](super::Encoder).
    pub async fn editable(
        &self,
        topic: &str,
        record: &Record,
        part: Part,
    ) -> Option<Result<Editable, String>> {
        let (header, bytes) = framing_of(record, part)?;
        Some(self.read(topic, part, header, bytes).await?.and_then(|read| read.editable()))
    }

    pub(crate) async fn shaped(
        &self,
        topic: &str,
        record: &Record,
    ) -> Option<Result<Shaped, String>> {
        let (header, bytes) = framing_of(record, Part::Value)?;
        Some(self.read(topic, Part::Value, header, bytes).await?.and_then(Read::shaped))
    }

    pub(crate) async fn table_key(
        &self,
        topic: &str,
        record: &Record,
    ) -> Option<Result<TableKey, String>> {
        let (header, bytes) = framing_of(record, Part::Key)?;
        let read = self.read_framed(topic, Part::Key, header, bytes).await?;
        let may_be_long = read.as_ref().is_ok_and(|read| read.may_be_long);
        let key = read.and_then(|read| Ok(TableKey { json: read.decoded()?.json, may_be_long }));
        Some(key).filter(|key| key.is_ok() || !may_be_long)
    }

    /// Eight bytes with another topic's schema count as a long: in a key, and in a value that the
    /// schema does not fit.
    async fn read<'a>(
        &self,
        topic: &str,
        part: Part,
        header: Option<&'a [u8]>,
        bytes: &'a [u8],
    ) -> Option<Result<Read<'a>, String>> {
        match self.read_framed(topic, part, header, bytes).await? {
            Ok(read) if read.may_be_long && (part == Part::Key || read.decoded().is_err()) => None,
            read => Some(read),
        }
    }

    async fn read_framed<'a>(
        &self,
        topic: &str,
        part: Part,
        header: Option<&'a [u8]>,
        bytes: &'a [u8],
    ) -> Option<Result<Read<'a>, String>> {
        header.or(payload(bytes))?;
        let framed = match Framed::read(header, bytes) {
            Ok(framed) => framed,
            Err(error) => return Some(Err(error.to_string())),
        };
        let suffix = if part == Part::Key { "key" } else { "value" };
        let wanted = Wanted { subject: format!("{topic}-{suffix}"), id: framed.id };
        let resolved = self.resolve(wanted).await;
        // Any long from 16,777,216 on begins like a schema ID, so only the registry can tell.
        let may_be_long = header.is_none()
            && bytes.len() == LONG_BYTES
            && match &resolved {
                Ok(resolved) => resolved.is_of_another_topic,
                Err(error) => error.is_not_found() || *error == RegistryError::NotLookedUp,
            };
        let read = resolved.map_err(|error| error.to_string()).and_then(|resolved| {
            let frame = framed.split(resolved.schema.format()).map_err(|it| it.to_string())?;
            Ok(Read { id: framed.id, resolved, frame, may_be_long })
        });
        if may_be_long && read.is_err() {
            return None;
        }
        Some(read.map_err(|reason| format!("schema {}: {reason}", framed.id)))
    }

    async fn resolve(&self, wanted: Wanted) -> Result<Arc<Resolved>, RegistryError> {
        let cached = self.cache.lock().get(&wanted);
        if let Some(cached) = cached {
            return cached;
        }
        // Boxed, so that the future for each record stays small.
        let result = Box::pin(resolve(&self.client, &wanted)).await.map(Arc::new);
        self.cache.lock().put(wanted, &result);
        result
    }
}

/// The value of the header that names the part's schema, and the part.
fn framing_of(record: &Record, part: Part) -> Option<(Option<&[u8]>, &[u8])> {
    let bytes = if part == Part::Key { &record.key } else { &record.value };
    let header = record.headers.iter().rfind(|header| header.key == part.schema_header());
    Some((header.and_then(|header| header.value.as_deref()), bytes.as_deref()?))
}

/// A payload with its schema.
struct Read<'a> {
    id: SchemaId,
    resolved: Arc<Resolved>,
    frame: Frame<'a>,
    may_be_long: bool,
}

impl Read<'_> {
    fn decoded(&self) -> Result<Decoded, String> {
        let schema = &self.resolved.schema;
        let json = schema.decode(&self.frame.path, self.frame.payload);
        Ok(Decoded {
            json: json.map_err(|error| format!("schema {}: {error}", self.id))?,
            schema_id: if let SchemaId::Id(id) = self.id { Some(id) } else { None },
            schema_type: schema.format().name().to_owned(),
        })
    }

    fn shaped(self) -> Result<Shaped, String> {
        let schema = self.resolved.schema.clone();
        let json = schema.decode_shaped(&self.frame.path, self.frame.payload);
        let json = json.map_err(|error| format!("schema {}: {error}", self.id))?;
        let version = self.resolved.holder.as_ref().map(|holder| holder.version);
        Ok(Shaped { json, schema, kind: (self.id, self.frame.path), version })
    }

    fn editable(&self) -> Result<Editable, String> {
        let (schema, path) = (&self.resolved.schema, &self.frame.path);
        let json = schema.decode_for_editing(path, self.frame.payload);
        let holder = self.resolved.holder.as_ref();
        let holder = holder.ok_or_else(|| format!("schema {} has no subject", self.id))?;
        Ok(Editable {
            json: json.map_err(|error| format!("schema {}: {error}", self.id))?,
            schema: format!("{}:{}", holder.subject, holder.version),
            message: schema.record_name(path).filter(|_| schema.format() == Format::Protobuf),
        })
    }
}
