//! `ottla quotas`: shows and changes client quotas.

use clap::{Args, Subcommand};
use ottla_client::admin::{ClientQuotaEntity, ClientQuotas, QuotaPart};
use ottla_common::quantities::count_of;
use ottla_operations::quotas::{describe, values};
use serde_json::json;

use super::users::user_name;
use crate::context::Context;
use crate::key_values::config_pairs;
use crate::output::{Output, misuse};

const DEFAULT: &str = "<default>";

#[derive(Debug, Subcommand)]
pub(crate) enum QuotasCommand {
    /// List quotas.
    List {
        #[command(flatten)]
        entity: EntityArguments,
    },
    /// Set quotas of a user, a client ID, both, or an IP address.
    Set {
        #[command(flatten)]
        entity: EntityArguments,
        /// The quotas: producer_byte_rate, consumer_byte_rate, request_percentage and
        /// controller_mutation_rate; for an IP address, connection_creation_rate.
        #[arg(required = true, value_name = "KEY=VALUE")]
        quotas: Vec<String>,
    },
    /// Delete quotas of a user, a client ID, both, or an IP address.
    Delete {
        #[command(flatten)]
        entity: EntityArguments,
        /// The quotas to delete; all by default.
        #[arg(value_name = "KEY")]
        keys: Vec<String>,
    },
}

#[derive(Args, Debug, Default)]
pub(crate) struct EntityArguments {
    /// The user.
    #[arg(long, value_name = "NAME", conflicts_with = "user_default", value_parser = user_name)]
    user: Option<String>,
    /// The default for users without quotas.
    #[arg(long)]
    user_default: bool,
    /// The client ID; with --user, for that user only.
    #[arg(long, value_name = "ID", conflicts_with = "client_id_default")]
    client_id: Option<String>,
    /// The default for client IDs without quotas.
    #[arg(long)]
    client_id_default: bool,
    /// The IP address of clients.
    #[arg(long, value_name = "ADDRESS", conflicts_with = "ip_default")]
    ip: Option<String>,
    /// The default for IP addresses without quotas.
    #[arg(long)]
    ip_default: bool,
}

impl EntityArguments {
    /// The entity components (user, client ID, IP address) that the flags name; a name of `None`
    /// selects the default. May be empty, which as a filter for `list` matches all entities.
    fn named(&self) -> anyhow::Result<ClientQuotaEntity> {
        let parts = [
            (QuotaPart::User, &self.user, self.user_default),
            (QuotaPart::ClientId, &self.client_id, self.client_id_default),
            (QuotaPart::Ip, &self.ip, self.ip_default),
        ];
        let named = parts.into_iter().filter(|(_, name, default)| name.is_some() || *default);
        // The list prints the default under this name.
        let entity: ClientQuotaEntity = named
            .map(|(part, name, _)| (part, name.clone().filter(|name| name != DEFAULT)))
            .collect();
        if entity.len() > 1 && entity.contains_key(&QuotaPart::Ip) {
            return Err(misuse(
                "--ip and --ip-default cannot be combined with users or client IDs",
            ));
        }
        Ok(entity)
    }

    /// Like `named`, but requires at least one component.
    fn entity(&self) -> anyhow::Result<ClientQuotaEntity> {
        let entity = self.named()?;
        if entity.is_empty() {
            return Err(misuse(
                "name an entity: --user, --user-default, --client-id, --client-id-default, --ip or \
                 --ip-default",
            ));
        }
        Ok(entity)
    }
}

/// Runs `ottla quotas`.
pub(crate) async fn run(context: &Context, command: QuotasCommand) -> anyhow::Result<()> {
    match command {
        QuotasCommand::List { entity } => {
            let named = entity.named()?;
            let admin = context.admin().await?;
            print(context.output, &describe(&admin, &named, false).await?)
        }
        QuotasCommand::Set { entity, quotas } => {
            let entity = entity.entity()?;
            let mut changes = Vec::with_capacity(quotas.len());
            for (key, value) in config_pairs("quotas", &quotas)? {
                let rate = rate(&key, &value)?;
                changes.push((key, Some(rate)));
            }
            let admin = context.admin().await?;
            let before = values(&admin, &entity).await.ok();
            admin.alter_client_quotas(&entity, &changes, false).await?;
            changes.retain(|(key, rate)| {
                before.as_ref().and_then(|set| set.get(key)) != rate.as_ref()
            });
            let message = match changes.len() {
                0 => "Nothing was changed: the quotas have these values already".to_owned(),
                count => format!("Set {}", count_of(count, "quota")),
            };
            let is_changed = before.map(|_| !changes.is_empty());
            context.output.outcome(is_changed, result(&entity, &changes), message)
        }
        QuotasCommand::Delete { entity, keys } => {
            let entity = entity.entity()?;
            let admin = context.admin().await?;
            let set = values(&admin, &entity).await?;
            if let Some(missing) = keys.iter().find(|key| !set.contains_key(*key)) {
                anyhow::bail!("{missing} is not set for this entity");
            }
            let keys = if keys.is_empty() { set.into_keys().collect() } else { keys };
            if keys.is_empty() {
                anyhow::bail!("no quota is set for this entity");
            }
            let changes: Vec<_> = keys.into_iter().map(|key| (key, None)).collect();
            admin.alter_client_quotas(&entity, &changes, false).await?;
            let message = format!("Deleted {}", count_of(changes.len(), "quota"));
            context.output.done(result(&entity, &changes), message)
        }
    }
}

fn result(entity: &ClientQuotaEntity, changes: &[(String, Option<f64>)]) -> serde_json::Value {
    let [user, client_id, ip] = names(entity);
    let keys = Vec::from_iter(changes.iter().map(|(key, _)| key));
    json!({ "user": user, "client_id": client_id, "ip": ip, "quotas": keys })
}

fn names(entity: &ClientQuotaEntity) -> [Option<String>; 3] {
    let name = |part| Some(entity.get(&part)?.clone().unwrap_or_else(|| DEFAULT.to_owned()));
    [QuotaPart::User, QuotaPart::ClientId, QuotaPart::Ip].map(name)
}

fn rate(quota: &str, value: &str) -> anyhow::Result<f64> {
    value.parse().map_err(|_| misuse(format!("{quota}={value}: expected a number")))
}

fn print(output: Output, described: &[ClientQuotas]) -> anyhow::Result<()> {
    let rows = described.iter().flat_map(|found| {
        let of = names(&found.entity);
        found.values.iter().map(move |(key, value)| {
            let [user, client_id, ip] = of.clone();
            [user.into(), client_id.into(), ip.into(), key.as_str().into(), number(*value)]
        })
    });
    output.rows(["user", "client id", "ip", "quota", "value"], rows)
}

/// Whole numbers without a fraction.
fn number(value: f64) -> serde_json::Value {
    match value.to_string().parse::<i64>() {
        Ok(whole) => whole.into(),
        Err(_) => value.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_name_entities() {
        let name = |name: &str| Some(name.to_owned());
        let both = EntityArguments {
            user: name("u"),
            client_id_default: true,
            ..EntityArguments::default()
        };
        let expected = [(QuotaPart::User, name("u")), (QuotaPart::ClientId, None)];
        assert_eq!(both.entity().unwrap(), ClientQuotaEntity::from(expected));
        let nobody = EntityArguments::default();
        assert!(nobody.named().unwrap().is_empty());
        assert!(nobody.entity().unwrap_err().to_string().starts_with("name an entity"));
        let mixed = EntityArguments { user: name("u"), ip_default: true, ..nobody };
        assert!(mixed.named().is_err());
    }

    #[test]
    fn values_are_numbers() {
        assert_eq!(rate("k", "1.5").unwrap().to_string(), "1.5");
        assert_eq!(rate("k", "fast").unwrap_err().to_string(), "k=fast: expected a number");
        assert_eq!(number(1024.0).to_string(), "1024");
        assert_eq!(number(2.5).to_string(), "2.5");
    }

    #[test]
    fn a_user_is_named_as_in_acls() {
        use clap::FromArgMatches as _;
        let command = EntityArguments::augment_args(clap::Command::new("quotas"));
        let matches = command.try_get_matches_from(["quotas", "--user", "User:alice"]).unwrap();
        assert_eq!(EntityArguments::from_arg_matches(&matches).unwrap().user.unwrap(), "alice");
    }
}
