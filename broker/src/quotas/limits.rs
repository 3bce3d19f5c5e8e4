//! The configured client quotas and which of them applies to a client. Pure.
//!
//! A quota can be set at eight levels. The first level with a quota applies (KIP-55):
//!
//! 1. the user and client ID
//! 2. the user and the default client ID
//! 3. the user
//! 4. the default user and the client ID
//! 5. the default user and the default client ID
//! 6. the default user
//! 7. the client ID
//! 8. the default client ID
//!
//! All clients of a user share a quota of levels 3 and 6, and all clients with the same client ID
//! one of levels 7 and 8. At the other levels each pair of user and client ID has the quota for
//! itself.

use std::collections::HashMap;
use std::net::IpAddr;

use ottla_common::cluster_tree::QuotaEntity;
use ottla_metadata::config::Overrides;
use ottla_metadata::config::quotas::QuotaKey;

use super::QuotaClient;

/// The clients that share a quota and are measured together: those of a user, those with a client
/// ID, or those with both.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct QuotaScope {
    /// `None` if the quota applies to all users together.
    pub user: Option<Box<str>>,
    /// `None` if the quota applies to all client IDs together.
    pub client_id: Option<Box<str>>,
}

/// The quotas of one entity per second, indexed by [`QuotaKey`].
#[derive(Clone, Copy, Debug, Default)]
struct EntityQuotas([Option<f64>; QuotaKey::ALL.len()]);

impl EntityQuotas {
    fn of(overrides: &Overrides) -> Self {
        let limit = |key: QuotaKey| {
            let value = overrides.get(key.name())?.trim().parse().ok();
            value.filter(|value: &f64| value.is_finite() && *value > 0.0)
        };
        Self(QuotaKey::ALL.map(limit))
    }

    fn get(&self, key: QuotaKey) -> Option<f64> {
        self.0.get(key as usize).copied().flatten()
    }
}

/// Quotas by name, with a default for all other names.
#[derive(Clone, Debug, Default)]
struct QuotasByName {
    named: HashMap<String, EntityQuotas>,
    default: EntityQuotas,
}

impl QuotasByName {
    fn set(&mut self, name: Option<String>, limits: EntityQuotas) {
        match name {
            Some(name) => drop(self.named.insert(name, limits)),
            None => self.default = limits,
        }
    }

    fn get(&self, name: &str, key: QuotaKey) -> Option<f64> {
        // An empty client ID does not get the default either, as in Kafka.
        if name.is_empty() {
            return None;
        }
        let own = self.named.get(name).and_then(|limits| limits.get(key));
        own.or_else(|| self.default.get(key))
    }
}

#[derive(Clone, Debug, Default)]
struct UserQuotas {
    own: EntityQuotas,
    clients: QuotasByName,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ClientLimits {
    users: HashMap<String, UserQuotas>,
    default_user: UserQuotas,
    clients: QuotasByName,
    ips: HashMap<IpAddr, EntityQuotas>,
    default_ip: EntityQuotas,
    /// Whether any entity has a quota of this kind.
    is_used: [bool; QuotaKey::ALL.len()],
}

impl ClientLimits {
    /// Collects the quotas from these configs. Ignores values that are not valid quotas.
    pub(crate) fn new<'a>(configs: impl IntoIterator<Item = (QuotaEntity, &'a Overrides)>) -> Self {
        let mut all = Self::default();
        for (entity, overrides) in configs {
            let limits = EntityQuotas::of(overrides);
            for (is_used, limit) in all.is_used.iter_mut().zip(limits.0) {
                *is_used |= limit.is_some();
            }
            match entity {
                QuotaEntity::User(user) => all.of_user(user).own = limits,
                QuotaEntity::UserClient { user, client_id } => {
                    all.of_user(user).clients.set(client_id, limits);
                }
                QuotaEntity::Client(client_id) => all.clients.set(client_id, limits),
                QuotaEntity::Ip(None) => all.default_ip = limits,
                QuotaEntity::Ip(Some(ip)) => {
                    if let Ok(ip) = ip.parse::<IpAddr>() {
                        all.ips.insert(ip.to_canonical(), limits);
                    }
                }
            }
        }
        all
    }

    fn of_user(&mut self, user: Option<String>) -> &mut UserQuotas {
        match user {
            Some(user) => self.users.entry(user).or_default(),
            None => &mut self.default_user,
        }
    }

    pub(crate) fn is_used(&self, key: QuotaKey) -> bool {
        self.is_used.get(key as usize).copied().unwrap_or(false)
    }

    /// The quota of a client per second, and the clients that share it.
    pub(crate) fn find(&self, key: QuotaKey, client: QuotaClient<'_>) -> Option<(QuotaScope, f64)> {
        if !self.is_used(key) {
            return None;
        }
        let QuotaClient { user, client_id } = client;
        for of_user in [self.users.get(user), Some(&self.default_user)].into_iter().flatten() {
            if let Some(limit) = of_user.clients.get(client_id, key) {
                return Some((scope(Some(user), Some(client_id)), limit));
            }
            if let Some(limit) = of_user.own.get(key) {
                return Some((scope(Some(user), None), limit));
            }
        }
        let limit = self.clients.get(client_id, key)?;
        Some((scope(None, Some(client_id)), limit))
    }

    /// The quota of an address, in new connections per second.
    pub(crate) fn connections_of(&self, ip: IpAddr) -> Option<f64> {
        let key = QuotaKey::ConnectionCreationRate;
        let own = self.ips.get(&ip.to_canonical()).and_then(|limits| limits.get(key));
        own.or_else(|| self.default_ip.get(key))
    }
}

fn scope(user: Option<&str>, client_id: Option<&str>) -> QuotaScope {
    QuotaScope { user: user.map(Into::into), client_id: client_id.map(Into::into) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt::Write as _;

    /// One line for each limit: `user=NAME client=NAME RATE`; `*` stands for the default.
    fn limits(text: &str) -> ClientLimits {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let configs: Vec<(QuotaEntity, Overrides)> = lines
            .map(|line| {
                let (mut user, mut client, mut rate) = (None, None, "");
                for word in line.split_whitespace() {
                    let name = |name: &str| (name != "*").then(|| name.to_owned());
                    match word.split_once('=') {
                        Some(("user", text)) => user = Some(name(text)),
                        Some((_, text)) => client = Some(name(text)),
                        None => rate = word,
                    }
                }
                let entity = match (user, client) {
                    (Some(user), Some(client_id)) => QuotaEntity::UserClient { user, client_id },
                    (Some(user), None) => QuotaEntity::User(user),
                    (_, client) => QuotaEntity::Client(client.flatten()),
                };
                (entity, Overrides::from([("producer_byte_rate".to_owned(), rate.to_owned())]))
            })
            .collect();
        ClientLimits::new(configs.iter().map(|(entity, overrides)| (entity.clone(), overrides)))
    }

    /// One line per client: its quota and the scope that shares it.
    fn found(limits: &ClientLimits, pairs: &[(&str, &str)]) -> String {
        let mut text = String::new();
        for (user, client_id) in pairs {
            let client = QuotaClient { user, client_id };
            let found = limits.find(QuotaKey::ProducerByteRate, client);
            let quota = found.map_or("none".to_owned(), |(scope, limit)| {
                let name = |name: Option<Box<str>>| name.map_or("*".to_owned(), String::from);
                format!("{limit} of {}/{}", name(scope.user), name(scope.client_id))
            });
            let _ = writeln!(text, "{user}/{client_id}: {quota}");
        }
        text
    }

    #[test]
    fn the_most_specific_of_eight_levels_holds() {
        let levels = [
            "user=u client=c 1",
            "user=u client=* 2",
            "user=u 3",
            "user=* client=c 4",
            "user=* client=* 5",
            "user=* 6",
            "client=c 7",
            "client=* 8",
        ];
        let shares = ["u/c", "u/c", "u/*", "u/c", "u/c", "u/*", "*/c", "*/c"];
        for first in 0..levels.len() {
            let limits = limits(&levels[first..].join("\n"));
            let expected = format!("u/c: {} of {}\n", first + 1, shares[first]);
            assert_eq!(found(&limits, &[("u", "c")]), expected);
        }
    }

    #[test]
    fn clients_get_the_defaults_but_an_empty_client_id_only_those_of_users() {
        let limits = limits("user=u client=c 1\n user=* client=* 5\n user=* 6\n client=* 8");
        let pairs = [("u", "c"), ("u", "d"), ("v", "c"), ("v", "")];
        let expected = "u/c: 1 of u/c\nu/d: 5 of u/d\nv/c: 5 of v/c\nv/: 6 of v/*\n";
        assert_eq!(found(&limits, &pairs), expected);
        let limits = super::tests::limits("client=* 8");
        assert_eq!(found(&limits, &[("v", ""), ("v", "x")]), "v/: none\nv/x: 8 of */x\n");
        assert!(!limits.is_used(QuotaKey::ConsumerByteRate));
    }

    #[test]
    fn invalid_quotas_are_ignored() {
        for bad in ["0", "-1", "x", "NaN", "inf", ""] {
            let limits = limits(&format!("client=c {bad}"));
            assert_eq!(found(&limits, &[("u", "c")]), "u/c: none\n", "{bad}");
        }
    }

    #[test]
    fn an_address_has_its_own_quota_or_the_default() {
        let rate = |rate: &str| {
            Overrides::from([("connection_creation_rate".to_owned(), rate.to_owned())])
        };
        let (own, all) = (rate("3"), rate("9"));
        let own_entity = QuotaEntity::Ip(Some("10.0.0.1".to_owned()));
        let limits = ClientLimits::new([(own_entity, &own), (QuotaEntity::Ip(None), &all)]);
        let of = |ip: &str| limits.connections_of(ip.parse().unwrap());
        assert_eq!((of("10.0.0.1"), of("::ffff:10.0.0.1")), (Some(3.0), Some(3.0)));
        assert_eq!(of("10.0.0.2"), Some(9.0));
    }
}
