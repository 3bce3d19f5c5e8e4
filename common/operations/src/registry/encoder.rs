//! Turns JSON into keys and values that a registry's deserializers read.

use bytes::Bytes;
use ottla_schemas::{Format, SchemaId, write_frame};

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

    /// An error names the field that does not fit.
    pub fn encode(&self, json: &[u8]) -> Result<Bytes, String> {
        let json = str::from_utf8(json).map_err(|_| "expected JSON in UTF-8")?;
        let payload = self.schema.encode(&self.path, json).map_err(|error| error.to_string())?;
        Ok([self.prefix.as_slice(), &payload].concat().into())
    }
}
