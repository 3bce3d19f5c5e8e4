//! `ottla coordinator rotate-secret`: replaces the inter-broker secret in the tree. Brokers take
//! the new one from there, and close the connections that were authenticated with the old one.

use anyhow::Context as _;
use ottla_common::cluster_tree::InterBrokerSecret;
use ottla_common::coordination::client::Client;
use serde_json::json;

use crate::output::Output;

pub(crate) async fn rotate(output: Output, client: &Client) -> anyhow::Result<()> {
    let path = InterBrokerSecret::PATH;
    let found = client.get(path).await.with_context(|| format!("cannot read {path}"))?;
    let (data, stat) = found
        .with_context(|| format!("{path} does not exist; the next broker to start creates it"))?;
    let new = match InterBrokerSecret::decode(&data) {
        Ok(old) => old.rotated()?,
        Err(_) => InterBrokerSecret::random()?,
    };
    let written = client.set(path, new.encode(), Some(stat.version)).await;
    written.with_context(|| format!("cannot write {path}"))?;
    output.done(json!({ "path": path }), "Replaced the inter-broker secret")
}
