//! The flags that say where the source of a mirror is, and how to log in there.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use ottla_cli_records::profiles;
use ottla_cli_records::properties::Properties;
use ottla_cli_records::waiting::announced;
use ottla_client::admin::Admin;
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_common::kafka_client::SASL_KEYS;
use ottla_common::mirror::SourceProperties;
use ottla_common::mirror::status::LinkStatus;
use ottla_common::net::{host_of, is_loopback_host};
use ottla_common::tls::inline::inline_stores;
use ottla_common::tls::properties::{OTHER_KEYS, STORE_KEYS};

use crate::context::{Context, checked_addresses};
use crate::output::misuse;

const PROTOCOL: &str = "security.protocol";

#[derive(Args, Debug)]
#[command(next_help_heading = "The source")]
pub(super) struct SourceArguments {
    /// Brokers of the source: HOST:PORT,HOST:PORT… [default: bootstrap.servers of its properties]
    #[arg(long, value_name = "ADDRESSES")]
    from: Option<String>,
    /// Client properties for the source, Java's or librdkafka's: TLS and credentials.
    #[arg(long, value_name = "FILE")]
    from_config: Option<PathBuf>,
    /// Take them from this profile.
    #[arg(long, value_name = "PROFILE", conflicts_with = "from_config")]
    from_profile: Option<String>,
    /// One such property; can be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    from_property: Vec<String>,
}

/// The same for the commands that pass the login on to the brokers.
#[derive(Args, Debug)]
pub(super) struct StoredSourceArguments {
    #[command(flatten)]
    source: SourceArguments,
    /// The key store and the trust store are files on every broker. Without this flag they are read
    /// here, and sent to the cluster.
    #[arg(long)]
    files_on_brokers: bool,
}

impl SourceArguments {
    fn has_properties(&self) -> bool {
        self.from_config.is_some() || self.from_profile.is_some() || !self.from_property.is_empty()
    }

    fn properties(&self) -> anyhow::Result<Properties> {
        let profile = self.from_profile.as_deref().map(profiles::named).transpose()?.flatten();
        Properties::new(self.from_config.as_deref().or(profile.as_deref()), &self.from_property)
    }

    fn bootstrap(&self, properties: &Properties) -> anyhow::Result<Option<Vec<String>>> {
        let flag = self.from.clone().map(|list| (list, "--from"));
        let list =
            flag.or_else(|| Some((properties.get("bootstrap.servers")?, "bootstrap.servers")));
        list.map(|(list, place)| checked_addresses(&list, 9092, place)).transpose()
    }

    /// Connects to the source of a link from this machine.
    pub(super) async fn connect(&self, link: &LinkStatus) -> anyhow::Result<Admin> {
        let protocol = link.settings.properties.0.get(PROTOCOL).map_or("PLAINTEXT", |it| it.trim());
        if !protocol.eq_ignore_ascii_case("PLAINTEXT")
            && !self.has_properties()
            && self.from.is_none()
        {
            return Err(misuse(format!(
                "the source needs {protocol}, and brokers do not reveal their credentials; give \
                 yours with --from-config FILE or --from-profile PROFILE"
            )));
        }
        let properties = self.properties()?;
        let servers =
            self.bootstrap(&properties)?.unwrap_or_else(|| link.settings.bootstrap.clone());
        let mut defaults = ClusterOptions::default();
        "ottla-cli".clone_into(&mut defaults.client.client_id);
        let options = properties.cluster_options(defaults)?;
        properties.warn_of_unused(&[]);
        if let Some(exposure) = options.client.security.exposure(&servers) {
            eprintln!("Warning: {exposure}");
        }
        let list = servers.join(",");
        let connecting = Cluster::connect(&servers, options);
        let cluster = announced(|| format!("an answer from the source {list}"), connecting).await;
        let cluster = cluster.context("cannot reach the source (--from names other addresses)")?;
        let (found, wanted) = (cluster.metadata().cluster_id.clone(), &link.source_cluster_id);
        let found = found.unwrap_or_default();
        anyhow::ensure!(found == *wanted, "{list} is cluster {found}, but the source is {wanted}");
        Ok(Admin::new(cluster))
    }
}

/// What the flags say about the source; `None` where they say nothing.
pub(super) struct SourceSettings {
    pub bootstrap: Option<Vec<String>>,
    pub properties: Option<SourceProperties>,
}

impl StoredSourceArguments {
    pub(super) fn read(&self, context: &Context) -> anyhow::Result<SourceSettings> {
        let properties = self.source.properties()?;
        let bootstrap = self.source.bootstrap(&properties)?;
        if !self.source.has_properties() {
            let advice = "no properties of the source are given";
            crate::output::refuse("--files-on-brokers", self.files_on_brokers, advice)?;
            return Ok(SourceSettings { bootstrap, properties: None });
        }
        let protocol = properties.text(PROTOCOL, "").to_ascii_uppercase();
        let is_of_login = |it: &String| it.starts_with("sasl.") || it.starts_with("ssl.");
        if protocol.is_empty() && self.source.from_property.iter().any(is_of_login) {
            return Err(misuse(format!(
                "give all properties of the source, {PROTOCOL} too: no earlier one is kept"
            )));
        }
        let is_used = |key: &str| {
            let is_of_tls = STORE_KEYS.contains(&key) || OTHER_KEYS.contains(&key);
            key == PROTOCOL
                || (is_of_tls && protocol.contains("SSL"))
                || (SASL_KEYS.contains(&key) && protocol.contains("SASL"))
        };
        let (mut used, mut unused): (BTreeMap<_, _>, BTreeMap<_, _>) =
            properties.pairs().into_iter().partition(|(key, _)| is_used(key));
        // A profile also has the keys of the clients of other services.
        let others = ["bootstrap.servers", "coordinator.", "schema.registry."];
        unused.retain(|key, _| !others.iter().any(|other| key.starts_with(other)));
        if !unused.is_empty() {
            let keys: Vec<String> = unused.into_keys().collect();
            eprintln!("Warning: properties without effect on a mirror: {}", keys.join(", "));
        }
        if !self.files_on_brokers {
            inline_stores(&mut used)
                .context("cannot read the source's stores (are they --files-on-brokers?)")?;
        }
        if protocol.contains("SASL") || used.contains_key("ssl.keystore.key") {
            warn_of_plaintext(context);
        }
        Ok(SourceSettings { bootstrap, properties: Some(SourceProperties(used)) })
    }
}

fn warn_of_plaintext(context: &Context) {
    let protocol = context.properties.text(PROTOCOL, "").to_ascii_uppercase();
    let has_tls = protocol.contains("SSL");
    if !has_tls && !protocol.contains("SASL") {
        eprintln!(
            "Warning: the source requires authentication and this cluster does not, so any client \
             can read the copies, and write to the source if the mirror forwards"
        );
    }
    let remote = context.bootstrap_servers.iter().find(|it| !is_loopback_host(host_of(it)));
    if let Some(address) = remote.filter(|_| !has_tls) {
        eprintln!("Warning: the source's credentials are sent to {address} unencrypted");
    }
}
