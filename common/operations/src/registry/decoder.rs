//! Turns keys and values that a registry's serializers have written into JSON.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::http_client::encode_segment;
use ottla_protocol::records::{Record, RecordView};
use ottla_schemas::{Framed, SchemaId};
use ottla_search::framing::{Part, payload};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::compile::{Compiled, compile};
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

/// Clones share the cache, which holds what the client's login may read.
#[derive(Clone, Debug)]
pub struct Decoder {
    client: RegistryClient,
    cache: Arc<Mutex<Cache>>,
}

/// An ID counts within a context, which the subject selects.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Wanted {
    subject: String,
    id: SchemaId,
}

#[derive(Debug)]
struct Failure {
    wanted: Wanted,
    error: RegistryError,
    at: Instant,
}

#[derive(Debug, Default)]
struct Cache {
    schemas: HashMap<Wanted, ottla_schemas::Schema>,
    text_bytes: usize,
    failures: Vec<Failure>,
}

impl Cache {
    fn get(&mut self, wanted: &Wanted) -> Option<Result<ottla_schemas::Schema, String>> {
        if let Some(schema) = self.schemas.get(wanted) {
            return Some(Ok(schema.clone()));
        }
        self.failures.retain(|failure| failure.at.elapsed() < FAILURE_TIME);
        let applies = |failure: &&Failure| {
            failure.wanted == *wanted || matches!(failure.error, RegistryError::Unreachable { .. })
        };
        if let Some(failure) = self.failures.iter().find(applies) {
            return Some(Err(failure.error.to_string()));
        }
        let same_subject = self.failures.iter().filter(|it| it.wanted.subject == wanted.subject);
        let reason =
            || Err("not looked up, because too many other look-ups have failed".to_owned());
        (same_subject.count() >= FAILURES_MAX).then(reason)
    }

    fn put(&mut self, wanted: Wanted, result: &Result<Compiled, RegistryError>) {
        match result {
            Ok(Compiled { schema, text_bytes }) => {
                self.text_bytes += text_bytes;
                if self.schemas.len() >= CACHED_MAX || self.text_bytes > CACHED_TEXT_BYTES_MAX {
                    self.schemas.clear();
                    self.text_bytes = *text_bytes;
                }
                self.schemas.insert(wanted, schema.clone());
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

    /// `None` if the part is null or not framed. An error says why a part that looks framed cannot
    /// be decoded.
    pub async fn decode(
        &self,
        topic: &str,
        record: &Record,
        part: Part,
    ) -> Option<Result<Decoded, String>> {
        let bytes = if part == Part::Key { &record.key } else { &record.value };
        let header = record.headers.iter().rfind(|header| header.key == part.schema_header());
        let header = header.and_then(|header| header.value.as_deref());
        self.decode_bytes(topic, part, header, bytes.as_deref()?).await
    }

    /// Like [`Self::decode`]. It is ready at once if the schema is cached.
    pub async fn decode_view(
        &self,
        topic: &str,
        record: &RecordView<'_>,
        part: Part,
    ) -> Option<Result<Decoded, String>> {
        self.decode_bytes(topic, part, part.schema_header_of(record), part.of(record)?).await
    }

    async fn decode_bytes(
        &self,
        topic: &str,
        part: Part,
        header: Option<&[u8]>,
        bytes: &[u8],
    ) -> Option<Result<Decoded, String>> {
        header.or(payload(bytes))?;
        let framed = match Framed::read(header, bytes) {
            Ok(framed) => framed,
            Err(error) => return Some(Err(error.to_string())),
        };
        let suffix = if part == Part::Key { "key" } else { "value" };
        let schema =
            self.schema(Wanted { subject: format!("{topic}-{suffix}"), id: framed.id }).await;
        let decoded = schema.and_then(|schema| {
            let frame = framed.split(schema.format());
            let json = frame.and_then(|frame| schema.decode(&frame.path, frame.payload));
            Ok(Decoded {
                json: json.map_err(|error| error.to_string())?,
                schema_id: if let SchemaId::Id(id) = framed.id { Some(id) } else { None },
                schema_type: schema.format().name().to_owned(),
            })
        });
        Some(decoded.map_err(|reason| format!("schema {}: {reason}", framed.id)))
    }

    async fn schema(&self, wanted: Wanted) -> Result<ottla_schemas::Schema, String> {
        let cached = self.cache.lock().get(&wanted);
        if let Some(cached) = cached {
            return cached;
        }
        // Boxed, so that the future for each record stays small.
        let result = Box::pin(self.fetch(&wanted)).await;
        self.cache.lock().put(wanted, &result);
        result.map(|compiled| compiled.schema).map_err(|error| error.to_string())
    }

    async fn fetch(&self, wanted: &Wanted) -> Result<Compiled, RegistryError> {
        let schema = match wanted.id {
            SchemaId::Guid(_) => self.client.get(&format!("/schemas/guids/{}", wanted.id)).await?,
            SchemaId::Id(id) => {
                let path = format!("/schemas/ids/{id}?subject={}", encode_segment(&wanted.subject));
                match self.client.get(&path).await {
                    // The subject may be named after the record instead of the topic.
                    Err(error) if error.is_not_found() => self.client.schema(id).await?,
                    schema => schema?,
                }
            }
        };
        compile(&self.client, &wanted.subject, schema).await
    }
}
