//! Keeps a command to one cluster. The first source that names any address chooses the cluster.
//! Addresses from another source are used only after a comparison of cluster IDs.

use std::time::Duration;

use anyhow::{Context as _, anyhow};
use ottla_client::cluster::Cluster;
use ottla_common::cluster_tree::ClusterId;
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::login::CoordinatorLogin;
use ottla_common::net::await_lookups;
use tokio::time::timeout;

use super::{Context, addresses, checked_addresses, cluster_options};
use crate::output::{misuse, printable};

/// For each side. Commands must work while the side that they do not need is down.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Brokers,
    Coordinators,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Listed {
    pub list: String,
    /// The flag, the variable, or the line of a file.
    pub place: String,
}

/// The addresses of one source, or those that were chosen among all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Pair {
    brokers: Option<Listed>,
    members: Option<Listed>,
    /// The side that does not come from the source that has chosen the cluster.
    borrowed: Option<Side>,
    /// Whether a side without addresses stays so, and does not get the default one.
    is_closed: bool,
    /// Whether clients ask the members for the brokers.
    asks_members: bool,
}

impl Pair {
    pub(super) fn new(brokers: Option<Listed>, members: Option<Listed>) -> Self {
        Self { brokers, members, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.brokers.is_none() && self.members.is_none()
    }

    /// The order is: flags, a file that `is_named`, variables, the usual file. A file that chooses
    /// the cluster is never filled up, since its login is for that cluster alone.
    pub(super) fn choose(flags: Self, variables: Self, file: Self, is_named: bool) -> Self {
        let variables = if is_named && !file.is_empty() { Self::default() } else { variables };
        if flags.is_empty() && variables.is_empty() {
            return Self { is_closed: !file.is_empty(), ..file };
        }
        let first = if flags.is_empty() { &variables } else { &flags };
        let borrowed = match (&first.brokers, &first.members) {
            (None, _) => Some(Side::Brokers),
            (_, None) => Some(Side::Coordinators),
            _ => None,
        };
        let brokers = flags.brokers.or(variables.brokers).or(file.brokers);
        let members = flags.members.or(variables.members).or(file.members);
        Self { borrowed, ..Self::new(brokers, members) }
    }

    /// Has an effect only if nothing names brokers.
    pub(super) fn ask_members_for_brokers(&mut self) {
        if self.brokers.is_none() {
            (self.asks_members, self.borrowed) = (true, None);
        }
    }

    fn listed(&self, side: Side) -> Option<&Listed> {
        if side == Side::Brokers { self.brokers.as_ref() } else { self.members.as_ref() }
    }

    fn place(&self, side: Side) -> &str {
        self.listed(side).map_or("the default address", |listed| listed.place.as_str())
    }

    pub(super) fn addresses(&self, side: Side) -> anyhow::Result<Vec<String>> {
        let side = if self.asks_members { Side::Coordinators } else { side };
        let port = if side == Side::Brokers { 9092 } else { 2181 };
        match self.listed(side) {
            Some(Listed { list, place }) => checked_addresses(list, port, place),
            None if self.is_closed => Ok(Vec::new()),
            None => Ok(addresses("127.0.0.1", port)),
        }
    }
}

impl Context {
    /// Empty if only brokers are named: the default coordinators may be those of another cluster.
    pub fn known_coordinators(&self) -> Vec<String> {
        let is_unknown = self.origin.brokers.is_some() && self.origin.members.is_none();
        if is_unknown { Vec::new() } else { self.coordinators.clone() }
    }

    pub fn require_brokers(&self) -> anyhow::Result<()> {
        if !self.bootstrap_servers.is_empty() {
            return Ok(());
        }
        Err(misuse(format!(
            "{} names coordinators, but the file names no brokers; add bootstrap.servers=…, or use \
             --bootstrap-server",
            self.origin.place(Side::Coordinators)
        )))
    }

    pub fn require_coordinators(&self) -> anyhow::Result<()> {
        if !self.coordinators.is_empty() {
            return Ok(());
        }
        Err(misuse(format!(
            "{} names brokers, but the file names no coordinators; add coordinator.connect=…, or \
             use --coordinators",
            self.origin.place(Side::Brokers)
        )))
    }

    /// For commands that use the coordinators. Fails if those are not the chosen cluster's.
    pub async fn check_coordinators(&self) -> anyhow::Result<()> {
        self.require_coordinators()?;
        match self.origin.borrowed {
            Some(Side::Coordinators) => self.check_pair().await,
            _ => Ok(()),
        }
    }

    /// For commands that use both sides. Fails if they come from different sources and clusters.
    pub async fn check_pair(&self) -> anyhow::Result<()> {
        if self.origin.borrowed.is_none() {
            return Ok(());
        }
        let asked = async {
            let options = self.properties.cluster_options(cluster_options())?;
            await_lookups(&self.bootstrap_servers).await;
            let connecting = Box::pin(Cluster::connect(&self.bootstrap_servers, options));
            id_of_brokers(&timeout(COMPARE_TIMEOUT, connecting).await.context("no answer")??)
        };
        self.compare(asked.await).await
    }

    /// Fails if the brokers are not the chosen cluster's.
    pub(super) async fn check_brokers(&self, cluster: &Cluster) -> anyhow::Result<()> {
        match self.origin.borrowed {
            Some(Side::Brokers) => self.check_same_as(cluster).await,
            _ => Ok(()),
        }
    }

    /// Fails if the coordinators belong to another cluster than these brokers.
    pub async fn check_same_as(&self, cluster: &Cluster) -> anyhow::Result<()> {
        self.require_coordinators()?;
        self.compare(id_of_brokers(cluster)).await
    }

    /// Only warns if a side does not tell its ID.
    async fn compare(&self, of_brokers: anyhow::Result<String>) -> anyhow::Result<()> {
        let [brokers, members] =
            [Side::Brokers, Side::Coordinators].map(|it| self.origin.place(it));
        let ids = match of_brokers {
            Ok(id) => Box::pin(self.id_of_coordinators()).await.map(|other| (id, other)),
            Err(error) => Err(error),
        };
        match ids {
            Ok((one, other)) if one == other => Ok(()),
            Ok((one, other)) => Err(misuse(format!(
                "the brokers of {brokers} belong to cluster {}, and the coordinators of {members} \
                 to cluster {}; name one cluster with both --bootstrap-server and --coordinators",
                printable(&one),
                printable(&other)
            ))),
            Err(error) => {
                eprintln!(
                    "Warning: the brokers are those of {brokers}, and the coordinators those of \
                     {members}; cannot tell whether they are one cluster: {}",
                    printable(&error.to_string())
                );
                Ok(())
            }
        }
    }

    async fn id_of_coordinators(&self) -> anyhow::Result<String> {
        let mut config = ClientConfig::new(self.coordinators.clone(), "ottla");
        let login = CoordinatorLogin::from_properties(&|key| self.properties.get(key));
        config.login = login.map_err(anyhow::Error::msg)?;
        let client = Client::start(config);
        let read = async {
            client.connected().await?;
            client.get(ClusterId::PATH).await
        };
        await_lookups(&self.coordinators).await;
        let node = timeout(COMPARE_TIMEOUT, read).await;
        let _ = timeout(COMPARE_TIMEOUT, client.close()).await;
        let node = node.context("the coordinators do not answer")??;
        let (data, _) = node.context("no broker has joined the coordinators yet")?;
        Ok(ClusterId::decode(&data).map_err(|error| anyhow!("{error}"))?.id)
    }
}

fn id_of_brokers(cluster: &Cluster) -> anyhow::Result<String> {
    cluster.metadata().cluster_id.clone().context("the brokers name no cluster ID")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(brokers: &str, members: &str) -> Pair {
        let listed = |list: &str| {
            (!list.is_empty()).then(|| Listed { list: list.to_owned(), place: String::new() })
        };
        Pair::new(listed(brokers), listed(members))
    }

    fn both(pair: &Pair) -> [String; 2] {
        [Side::Brokers, Side::Coordinators].map(|side| pair.addresses(side).unwrap().join(","))
    }

    #[test]
    fn a_file_is_never_filled_up() {
        let chosen = Pair::choose(pair("", ""), pair("other", "other"), pair("own", ""), true);
        assert_eq!(both(&chosen), ["own:9092", ""]);
        let mut chosen = Pair::choose(pair("", ""), pair("other", "other"), pair("", "own"), true);
        assert_eq!(both(&chosen), ["", "own:2181"]);
        chosen.ask_members_for_brokers();
        assert_eq!(both(&chosen), ["own:2181", "own:2181"]);
    }

    #[test]
    fn a_side_from_another_source_is_marked() {
        let chosen = Pair::choose(pair("own", ""), pair("other", "other"), pair("", ""), false);
        assert_eq!(both(&chosen), ["own:9092", "other:2181"]);
        assert_eq!(chosen.borrowed, Some(Side::Coordinators));
        let chosen = Pair::choose(pair("", ""), pair("own", "own"), pair("other", ""), false);
        assert_eq!(both(&chosen), ["own:9092", "own:2181"]);
        assert_eq!(chosen.borrowed, None);
    }
}
