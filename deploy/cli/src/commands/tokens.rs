//! `ottla tokens`: creates, lists, renews and expires delegation tokens.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::Subcommand;
use ottla_client::admin::{Admin, DelegationToken, NewToken};
use ottla_client::units::duration_ms;
use ottla_common::principal::Principal;
use serde_json::{Value, json};

use crate::context::Context;
use crate::output::Output;

#[derive(Debug, Subcommand)]
pub(crate) enum TokensCommand {
    /// List the tokens that you may see, without their secrets.
    List {
        /// Only the tokens of this user; can be repeated.
        #[arg(long, value_name = "USER", value_parser = Principal::parse_user)]
        owner: Vec<Principal>,
    },
    /// Create a token, and print the client properties that authenticate with it.
    Create {
        /// The user that the token authenticates as; by default, you.
        #[arg(long, value_name = "USER", value_parser = Principal::parse_user)]
        owner: Option<Principal>,
        /// A further user who may renew and expire the token; can be repeated.
        #[arg(long, value_name = "USER", value_parser = Principal::parse_user)]
        renewer: Vec<Principal>,
        /// How long the token can be renewed, such as 12h; by default as long as the brokers allow.
        #[arg(long, value_name = "DURATION", value_parser = duration_ms)]
        max_lifetime: Option<u64>,
    },
    /// Extend the life of a token.
    Renew {
        /// The token's ID.
        #[arg(allow_hyphen_values = true)]
        id: String,
        /// For how long from now; by default the brokers' delegation.token.expiry.time.ms.
        #[arg(long, value_name = "DURATION", value_parser = duration_ms)]
        period: Option<u64>,
    },
    /// End the life of a token. Administrators can end any.
    Expire {
        /// The token's ID.
        #[arg(allow_hyphen_values = true)]
        id: String,
        /// After this time; at once by default.
        #[arg(long, value_name = "DURATION", value_parser = duration_ms)]
        after: Option<u64>,
    },
}

/// Runs `ottla tokens`.
pub(crate) async fn run(context: &Context, command: TokensCommand) -> anyhow::Result<()> {
    let (admin, output) = (context.admin().await?, context.output);
    let signed = |ms: Option<u64>| ms.map(|ms| i64::try_from(ms).unwrap_or(i64::MAX));
    match command {
        TokensCommand::List { owner } => {
            let mut tokens = admin.describe_tokens(&owner).await?;
            tokens.sort_by_key(|token| token.issue_timestamp_ms);
            let head = ["id", "owner", "requester", "renewers", "issued", "expires", "max"];
            output.rows(head, tokens.iter().map(row))
        }
        TokensCommand::Create { owner, renewer, max_lifetime } => {
            let new = NewToken { owner, renewers: renewer, max_lifetime_ms: signed(max_lifetime) };
            print_created(output, &admin.create_token(&new).await?)
        }
        TokensCommand::Renew { id, period } => {
            let hmac = hmac_of(&admin, &id).await?;
            // -1 asks for the brokers' default period.
            let expiry_ms = admin.renew_token(hmac, signed(period).unwrap_or(-1)).await?;
            let expires = time_text(expiry_ms);
            let result = json!({ "id": id, "expires": expires });
            output.done(result, format_args!("Renewed token {id} until {expires}"))
        }
        TokensCommand::Expire { id, after } => {
            let hmac = hmac_of(&admin, &id).await?;
            // -1 expires the token at once.
            let expiry_ms = admin.expire_token(hmac, signed(after).unwrap_or(-1)).await?;
            let expires = time_text(expiry_ms);
            let result = json!({ "id": id, "expires": expires });
            match after {
                Some(_) => output.done(result, format_args!("Token {id} expires {expires}")),
                None => output.done(result, format_args!("Expired token {id}")),
            }
        }
    }
}

/// Requests name a token by its secret. Looking it up keeps the secret off the command line.
async fn hmac_of(admin: &Admin, id: &str) -> anyhow::Result<Bytes> {
    match admin.describe_tokens(&[]).await?.into_iter().find(|token| token.id == id) {
        Some(token) => Ok(token.hmac),
        None => anyhow::bail!("token {id:?} is not among those that \"ottla tokens list\" shows"),
    }
}

fn time_text(timestamp_ms: i64) -> String {
    let time = jiff::Timestamp::from_second(timestamp_ms / 1000);
    time.map_or_else(|_| timestamp_ms.to_string(), |time| time.to_string())
}

fn row(token: &DelegationToken) -> [Value; 7] {
    [
        token.id.as_str().into(),
        token.owner.to_string().into(),
        token.requester.to_string().into(),
        token.renewers.iter().map(ToString::to_string).collect(),
        time_text(token.issue_timestamp_ms).into(),
        time_text(token.expiry_timestamp_ms).into(),
        time_text(token.max_timestamp_ms).into(),
    ]
}

/// The text is valid in a properties file, so that it can be appended to one.
fn print_created(output: Output, token: &DelegationToken) -> anyhow::Result<()> {
    let (id, hmac) = (&token.id, STANDARD.encode(&token.hmac));
    let (expires, max) = (time_text(token.expiry_timestamp_ms), time_text(token.max_timestamp_ms));
    let owner = token.owner.to_string();
    if output.json {
        return output.value(
            &json!({ "id": id, "hmac": hmac, "owner": owner, "expires": expires, "max": max }),
        );
    }
    output.line(format_args!(
        "# Token {id} of {}: expires {expires}, renewable until {max}\n\
         sasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
         username=\"{id}\" password=\"{hmac}\" tokenauth=\"true\";",
        owner.escape_debug()
    ))
}
