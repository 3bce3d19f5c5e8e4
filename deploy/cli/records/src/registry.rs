//! Finds the schema registry for a command: by `--registry`, by the properties of Confluent's
//! clients, or else by asking the brokers.

use anyhow::Context as _;
use clap::Args;
use ottla_client::cluster::Cluster;
use ottla_common::tls::ConnectorOptions;
use ottla_common::tls::properties::SslProperties;
use ottla_operations::registry::{Login, RegistryClient};

use crate::context::Context;
use crate::output::misuse;
use crate::properties::{Properties, REGISTRY_PREFIX};

#[derive(Args, Clone, Debug)]
pub struct RegistryArguments {
    /// The schema registry [default: schema.registry.url in the client properties, or the
    /// cluster's own]
    #[arg(long, global = true, value_name = "URL")]
    pub registry: Option<String>,
}

impl RegistryArguments {
    /// `None` if none is named and the cluster serves none. Connects to the cluster only if it has
    /// to ask, and `cluster` is not given.
    pub async fn find(
        &self,
        context: &Context,
        cluster: Option<&Cluster>,
    ) -> anyhow::Result<Option<RegistryClient>> {
        let properties = &context.properties;
        if let Some(url) = self.registry.clone().or_else(|| setting(properties, "url")) {
            return named(&url, properties).map(Some);
        }
        let cluster = match cluster {
            Some(cluster) => cluster.clone(),
            None => context.cluster().await?,
        };
        Ok(RegistryClient::discover_as(&cluster, login(properties)?).await?)
    }

    pub async fn require(
        &self,
        context: &Context,
        cluster: Option<&Cluster>,
    ) -> anyhow::Result<RegistryClient> {
        self.find(context, cluster).await?.context(
            "the cluster serves no schema registry; set schema.registry.listen on a broker, or \
             name another registry with --registry URL",
        )
    }
}

/// The registry at `url`, with the login and the TLS settings that the properties have for it.
pub fn named(url: &str, properties: &Properties) -> anyhow::Result<RegistryClient> {
    let (login, tls) = (login(properties)?, tls(properties)?);
    RegistryClient::new(url, login, tls).map_err(|error| misuse(error.to_string()))
}

/// The stores for the brokers apply unless the registry has its own.
pub fn tls(properties: &Properties) -> anyhow::Result<ConnectorOptions> {
    let own_keys = format!("{REGISTRY_PREFIX}ssl.");
    let has_own = properties.pairs().iter().any(|(key, _)| key.starts_with(&own_keys));
    let prefix = if has_own { REGISTRY_PREFIX } else { "" };
    Ok(SslProperties(&|key| properties.get(&format!("{prefix}{key}"))).connector_options()?)
}

fn setting(properties: &Properties, name: &str) -> Option<String> {
    properties.get(&format!("{REGISTRY_PREFIX}{name}")).filter(|value| !value.trim().is_empty())
}

fn login(properties: &Properties) -> anyhow::Result<Login> {
    let get = |name| setting(properties, name).or_else(|| properties.get(name));
    let source = get("basic.auth.credentials.source").unwrap_or_default();
    if source.trim().eq_ignore_ascii_case("SASL_INHERIT") {
        let sasl = properties.cluster_options(Default::default())?.client.security.sasl;
        return sasl
            .map(Login::Sasl)
            .context("SASL_INHERIT needs SASL credentials for the brokers");
    }
    let basic = get("basic.auth.user.info").map(|user_info| Login::basic(&user_info));
    Ok(basic.or_else(|| get("bearer.auth.token").map(Login::Bearer)).unwrap_or_default())
}
