//! `ottla login` and `ottla logout`: single sign-on for a profile, by the device flow.

use std::sync::Arc;

use anyhow::Context as _;
use ottla_cli_records::waiting::announced;
use ottla_client::cluster::ClusterOptions;
use ottla_common::oidc::SignOn;
use ottla_common::text::printable;
use serde_json::json;

use crate::context::Context;
use crate::output::misuse;

fn sign_on(context: &Context) -> anyhow::Result<Arc<SignOn>> {
    context.properties.sign_on()?.ok_or_else(|| {
        misuse(
            "the client properties name no identity provider; add one with \"ottla profiles set \
             PROFILE oidc.issuer=URL oidc.client.id=ID\"",
        )
    })
}

fn provider_name() -> String {
    "the identity provider".to_owned()
}

pub(crate) async fn log_in(context: &Context) -> anyhow::Result<()> {
    let (sign_on, output) = (sign_on(context)?, context.output);
    // Mistakes in the properties show before the person goes to the browser.
    context.properties.cluster_options(ClusterOptions::default())?;
    let provider = sign_on.provider();
    let login = announced(provider_name, Box::pin(provider.begin_device_login())).await?;
    let (url, code) = (login.complete_url.as_ref().unwrap_or(&login.url), &login.user_code);
    match output.json {
        true => output.value(&json!({ "url": url, "code": code }))?,
        false => output.line(format!("Open {url} in a browser, and confirm the code {code}"))?,
    }
    let tokens = provider.finish_device_login(login).await?;
    let (name, subject) = (tokens.name.clone(), tokens.subject.clone());
    if !tokens.can_refresh() {
        eprintln!(
            "Warning: the session ends when its first token expires, since the identity provider \
             gave no refresh token; most give one with offline_access in oidc.scope"
        );
    }
    sign_on.log_in(tokens).await?;
    let shown = printable(&name);
    let checked = context.cluster().await;
    checked.with_context(|| format!("signed in as {shown}, but cannot use the cluster"))?;
    match output.json {
        true => output.value(&json!({ "user": name, "subject": subject })),
        false => output.line(format!("Signed in as {shown}")),
    }
}

pub(crate) async fn log_out(context: &Context) -> anyhow::Result<()> {
    let sign_on = sign_on(context)?;
    let Some(tokens) = sign_on.log_out().await? else {
        return context.output.unchanged(json!({ "user": null }), "Not signed in");
    };
    let revoked = announced(provider_name, Box::pin(sign_on.revoke(&tokens))).await;
    if !revoked.context("deleted the tokens here, but a copy of them would still work")? {
        eprintln!("Warning: the identity provider revokes no tokens, so a copy would still work");
    }
    context.output.done(
        json!({ "user": tokens.name }),
        format_args!("Signed out {}", printable(&tokens.name)),
    )
}
