//! Turns JSON into keys and values that a registry's deserializers read.

use bytes::Bytes;
use ottla_schemas::{Format, SchemaId, Shape, write_frame};

use super::compile::compile;
use super::{RegistryClient, RegistryError};

#[derive(Clone, Debug)]
pub struct Encoder {
    schema: ottla_schemas::Schema,
    /// Selects a Protobuf message.
    path: Vec<u32>,
    prefix: Vec<u8>,
}

impl Encoder {
    /// Without a `version` it takes the latest one, and without a `message` the first one of a
    /// Protobuf schema.
    pub async fn new(
        client: &RegistryClient,
        subject: &str,
        version: Option<i32>,
        message: Option<&str>,
    ) -> Result<Self, RegistryError> {
        let version = client.version(subject, version).await?;
        let schema = compile(client, subject, version.schema).await?.schema;
        let path = message.map_or(Ok(Vec::new()), |name| {
            schema.message_path(name).ok_or_else(|| {
                RegistryError::Schema(match schema.format() {
                    Format::Protobuf => format!("the schema of {subject} has no message {name}"),
                    other => format!("only Protobuf has messages, and {subject} is {other}"),
                })
            })
        })?;
        let prefix = write_frame(SchemaId::Id(version.id), schema.format(), &path);
        Ok(Self { schema, path, prefix })
    }

    /// Like [`Self::new`], for `SUBJECT` or `SUBJECT:VERSION`.
    pub async fn named(
        client: &RegistryClient,
        name: &str,
        message: Option<&str>,
    ) -> Result<Self, RegistryError> {
        let numbered =
            name.rsplit_once(':').and_then(|(it, number)| Some((it, number.parse().ok()?)));
        let (subject, version) = numbered.map_or((name, None), |(it, number)| (it, Some(number)));
        Self::new(client, subject, version, message).await
    }

    /// Why [`Self::encode`] takes JSON that does not fit the schema, if it does.
    pub fn unchecked(&self) -> Option<&'static str> {
        self.schema.unchecked()
    }

    /// The name of the message or the record that it writes.
    pub fn record_name(&self) -> Option<String> {
        self.schema.record_name(&self.path)
    }

    pub(crate) fn shape(&self) -> Shape {
        self.schema.shape(&self.path)
    }

    /// An error names the field that does not fit.
    pub fn encode(&self, json: &[u8]) -> Result<Bytes, String> {
        let json = str::from_utf8(json).map_err(|_| "expected JSON in UTF-8")?;
        let payload = self.schema.encode(&self.path, json).map_err(|error| error.to_string())?;
        Ok([self.prefix.as_slice(), &payload].concat().into())
    }
}
