//! Encodes JSON by the schemas of a registry, as its serializers do.

use anyhow::{Context as _, anyhow};
use bytes::Bytes;
use clap::Args;
use ottla_client::cluster::Cluster;
use ottla_operations::registry::{Encoder, RegistryClient};

use crate::context::Context;
use crate::output::refuse;
use crate::registry::RegistryArguments;

#[derive(Args, Debug)]
pub(super) struct SchemaArguments {
    /// Read values as JSON, and encode them with this schema of the registry: Avro, Protobuf or
    /// JSON Schema. Without a version, the latest.
    #[arg(long, value_name = "SUBJECT[:VERSION]", conflicts_with = "value_encoding")]
    pub schema: Option<String>,
    /// The same for keys.
    #[arg(long, value_name = "SUBJECT[:VERSION]", conflicts_with = "key_encoding")]
    pub key_schema: Option<String>,
    /// The Protobuf message of the values [default: the first]
    #[arg(long, value_name = "NAME", requires = "schema")]
    message: Option<String>,
    /// The same for keys.
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message: Option<String>,
    #[command(flatten)]
    registry: RegistryArguments,
}

#[derive(Debug)]
pub(super) struct Encoders {
    key: Option<Encoder>,
    value: Option<Encoder>,
}

impl SchemaArguments {
    pub(super) fn is_used(&self) -> bool {
        self.schema.is_some() || self.key_schema.is_some()
    }

    pub(super) async fn encoders(
        &self,
        context: &Context,
        cluster: &Cluster,
    ) -> anyhow::Result<Option<Encoders>> {
        if !self.is_used() {
            refuse("--registry", self.registry.registry.is_some(), "name a schema with --schema")?;
            return Ok(None);
        }
        let registry = self.registry.require(context, Some(cluster)).await?;
        Ok(Some(Encoders {
            key: encoder(&registry, self.key_schema.as_deref(), self.key_message.as_deref())
                .await?,
            value: encoder(&registry, self.schema.as_deref(), self.message.as_deref()).await?,
        }))
    }
}

async fn encoder(
    registry: &RegistryClient,
    name: Option<&str>,
    message: Option<&str>,
) -> anyhow::Result<Option<Encoder>> {
    let Some(name) = name else { return Ok(None) };
    let encoder = Encoder::named(registry, name, message).await;
    let encoder = encoder.with_context(|| format!("cannot use the schema {name}"))?;
    if let Some(reason) = encoder.unchecked() {
        eprintln!("Warning: records are not checked against {name}, since {reason}");
    }
    Ok(Some(encoder))
}

impl Encoders {
    /// `None` for a part that is null or has no schema.
    pub(super) fn encode(
        &self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> anyhow::Result<[Option<Bytes>; 2]> {
        let encode = |name: &str, encoder: &Option<Encoder>, json: Option<&[u8]>| {
            let encoded = encoder.as_ref().zip(json).map(|(encoder, json)| encoder.encode(json));
            encoded.transpose().map_err(|reason| anyhow!("the {name} does not fit: {reason}"))
        };
        Ok([encode("key", &self.key, key)?, encode("value", &self.value, value)?])
    }
}
