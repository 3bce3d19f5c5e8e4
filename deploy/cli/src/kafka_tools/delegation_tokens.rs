//! `kafka-delegation-tokens`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::Parser;
use jiff::tz::TimeZone;
use ottla_client::admin::{Admin, DelegationToken, NewToken};
use ottla_common::principal::Principal;

use super::acls::typed_principal;
use super::client_options::CommonArguments;
use super::{check_options, print};
use crate::output::{misuse, printable};

/// This tool helps to create, renew, expire, or describe delegation tokens.
#[derive(Debug, Parser)]
#[command(name = "kafka-delegation-tokens", version, allow_negative_numbers = true)]
pub(crate) struct DelegationTokens {
    #[command(flatten)]
    common: CommonArguments,
    /// Create a new delegation token.
    #[arg(long)]
    create: bool,
    /// Renew a delegation token.
    #[arg(long)]
    renew: bool,
    /// Expire a delegation token.
    #[arg(long)]
    expire: bool,
    /// Describe the delegation tokens of the given owners, or all that the user may see.
    #[arg(long)]
    describe: bool,
    /// The owner, as principalType:name.
    #[arg(long, value_parser = typed_principal)]
    owner_principal: Vec<Principal>,
    /// A renewer, as principalType:name.
    #[arg(long, value_parser = typed_principal)]
    renewer_principal: Vec<Principal>,
    /// The maximum lifetime in milliseconds; -1 means the brokers' maximum.
    #[arg(long)]
    max_life_time_period: Option<i64>,
    /// The period of renewal in milliseconds; -1 means the brokers' default.
    #[arg(long)]
    renew_time_period: Option<i64>,
    /// The time until the token expires in milliseconds; -1 means at once.
    #[arg(long)]
    expiry_time_period: Option<i64>,
    /// The HMAC of the delegation token.
    #[arg(long)]
    hmac: Option<String>,
}

impl DelegationTokens {
    fn action(&self) -> anyhow::Result<&'static str> {
        let actions = [
            ("create", self.create),
            ("renew", self.renew),
            ("expire", self.expire),
            ("describe", self.describe),
        ];
        let mut given = actions.into_iter().filter(|(_, is_given)| *is_given);
        let (Some((action, _)), None) = (given.next(), given.next()) else {
            return Err(misuse(
                "Command must include exactly one action: --create, --renew, --expire or \
                 --describe",
            ));
        };
        check_options(
            action,
            &[
                ("owner-principal", !self.owner_principal.is_empty(), &["create", "describe"]),
                ("renewer-principal", !self.renewer_principal.is_empty(), &["create"]),
                ("max-life-time-period", self.max_life_time_period.is_some(), &["create"]),
                ("renew-time-period", self.renew_time_period.is_some(), &["renew"]),
                ("expiry-time-period", self.expiry_time_period.is_some(), &["expire"]),
                ("hmac", self.hmac.is_some(), &["renew", "expire"]),
            ],
        )?;
        if self.create && self.owner_principal.len() > 1 {
            return Err(misuse("a token has one owner: give --owner-principal once"));
        }
        Ok(action)
    }

    fn hmac(&self) -> anyhow::Result<Bytes> {
        let bytes = STANDARD.decode(required("hmac", self.hmac.as_ref())?);
        Ok(bytes.map_err(|_| misuse("--hmac is not base64 text"))?.into())
    }

    async fn admin(&self) -> anyhow::Result<Admin> {
        Ok(Admin::new(self.common.cluster().await?))
    }
}

fn required<T>(flag: &str, value: Option<T>) -> anyhow::Result<T> {
    value.ok_or_else(|| misuse(format!("Missing required argument \"[{flag}]\"")))
}

pub(crate) async fn run(flags: &DelegationTokens) -> anyhow::Result<()> {
    match flags.action()? {
        "create" => {
            let new = NewToken {
                owner: flags.owner_principal.first().cloned(),
                renewers: flags.renewer_principal.clone(),
                max_lifetime_ms: Some(required(
                    "max-life-time-period",
                    flags.max_life_time_period,
                )?),
            };
            let admin = flags.admin().await?;
            print(format_args!(
                "Calling create token operation with renewers :{} , max-life-time-period :{}",
                list(&new.renewers),
                new.max_lifetime_ms.unwrap_or(-1)
            ))?;
            let token = admin.create_token(&new).await?;
            print(format_args!("Created delegation token with tokenId : {}\n", token.id))?;
            print_tokens(&[token])
        }
        "renew" => {
            let period_ms = required("renew-time-period", flags.renew_time_period)?;
            let hmac = flags.hmac()?;
            print(format_args!(
                "Calling renew token operation with hmac :{} , renew-time-period :{period_ms}",
                STANDARD.encode(&hmac)
            ))?;
            let expiry_ms = flags.admin().await?.renew_token(hmac, period_ms).await?;
            print(format_args!("Completed renew operation. New expiry date : {}", date(expiry_ms)))
        }
        "expire" => {
            let period_ms = required("expiry-time-period", flags.expiry_time_period)?;
            let hmac = flags.hmac()?;
            print(format_args!(
                "Calling expire token operation with hmac :{} , expire-time-period :{period_ms}",
                STANDARD.encode(&hmac)
            ))?;
            let expiry_ms = flags.admin().await?.expire_token(hmac, period_ms).await?;
            print(format_args!("Completed expire operation. New expiry date : {}", date(expiry_ms)))
        }
        _ => {
            let admin = flags.admin().await?;
            match flags.owner_principal.as_slice() {
                [] => print("Calling describe token operation for current user.")?,
                owners => print(format_args!(
                    "Calling describe token operation for owners: {}",
                    list(owners)
                ))?,
            }
            let tokens = admin.describe_tokens(&flags.owner_principal).await?;
            print(format_args!("Total number of tokens : {}", tokens.len()))?;
            print_tokens(&tokens)
        }
    }
}

fn list(principals: &[Principal]) -> String {
    let names: Vec<String> = principals.iter().map(ToString::to_string).collect();
    format!("[{}]", names.join(", "))
}

fn date(timestamp_ms: i64) -> String {
    match jiff::Timestamp::from_millisecond(timestamp_ms) {
        Ok(time) => {
            time.to_zoned_datetime(TimeZone::system()).strftime("%Y-%m-%dT%H:%M").to_string()
        }
        Err(_) => timestamp_ms.to_string(),
    }
}

fn print_tokens(tokens: &[DelegationToken]) -> anyhow::Result<()> {
    let line = |cells: [String; 8]| {
        let cells = cells.iter().zip([15, 30, 15, 15, 25, 15, 15, 15]);
        let cells = cells.map(|(cell, width)| format!("{:<width$}", printable(cell)));
        print(cells.collect::<Vec<_>>().join(" "))
    };
    let head =
        ["TOKENID", "HMAC", "OWNER", "REQUESTER", "RENEWERS", "ISSUEDATE", "EXPIRYDATE", "MAXDATE"];
    line(head.map(str::to_owned))?;
    tokens.iter().try_for_each(|token| {
        print("")?;
        line([
            token.id.clone(),
            STANDARD.encode(&token.hmac),
            token.owner.to_string(),
            token.requester.to_string(),
            list(&token.renewers),
            date(token.issue_timestamp_ms),
            date(token.expiry_timestamp_ms),
            date(token.max_timestamp_ms),
        ])
    })
}
