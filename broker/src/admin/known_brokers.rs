//! Chooses the brokers for new replicas: those that take replicas and, if there are too few of
//! them, brokers that lack a listener or are currently down.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::cluster_tree::RegisteredLogDirs;
use ottla_common::placement::{PlacementRequest, ReplicaCandidate, place};
use ottla_common::types::BrokerId;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error_code::ErrorCode;

use super::error::AdminError;

pub(crate) struct KnownBrokers<'a> {
    pub image: &'a MetadataImage,
    /// Brokers that have been part of the cluster, but are down, are shutting down or lack a log
    /// directory; with the directories that they have recorded.
    pub away: BTreeMap<BrokerId, RegisteredLogDirs>,
}

/// The replicas of each partition.
pub(crate) type Placed = Result<Vec<Vec<BrokerId>>, AdminError>;

impl KnownBrokers<'_> {
    /// Places partitions. The first replica of each is on a live broker.
    pub(crate) fn place(
        &self,
        first_partition: usize,
        partitions: usize,
        replication_factor: usize,
    ) -> Placed {
        let live = self.image.brokers.values().filter(|b| self.image.takes_replicas(b.id));
        let mut live: Vec<ReplicaCandidate> =
            live.map(|b| ReplicaCandidate { broker_id: b.id, rack: b.rack.clone() }).collect();
        let away: Vec<BrokerId> =
            self.away.keys().copied().filter(|id| !self.is_cordoned(*id)).collect();
        let mut lacking = Vec::from_iter(self.image.lacked_services.keys().copied());
        lacking.retain(|id| self.image.creates_logs(*id) && !self.is_cordoned(*id));
        if live.is_empty() {
            live.extend(
                lacking.drain(..).map(|broker_id| ReplicaCandidate { broker_id, rack: None }),
            );
        }
        let count = live.len() + lacking.len() + away.len();
        let on_live = replication_factor.min(live.len());
        // Random for added partitions, too: otherwise many topics that grow in the same way would
        // all add them on the same brokers.
        let start = fastrand::usize(..1 << 16);
        let demand =
            PlacementRequest { first_partition, partitions, replication_factor: on_live, start };
        let placed = place(&live, demand).filter(|_| replication_factor <= count);
        let mut placed = placed.ok_or_else(|| {
            let reason = match live.is_empty() {
                true => "All brokers are currently fenced, or have all their log directories \
                         cordoned."
                    .to_owned(),
                false => format!(
                    "The target replication factor of {replication_factor} cannot be reached \
                     because only {count} broker(s) are registered or some brokers have all their \
                     log directories cordoned."
                ),
            };
            let text = format!(
                "Unable to replicate the partition {replication_factor} time(s): {reason}{}",
                self.missing_directory()
            );
            AdminError::new(ErrorCode::InvalidReplicationFactor, text)
        })?;
        // Fills up with the others, starting at another one for each partition.
        for (number, replicas) in placed.iter_mut().enumerate() {
            let others = [&lacking, &away]
                .into_iter()
                .flat_map(|ids| ids.iter().cycle().skip(number % ids.len().max(1)).take(ids.len()));
            replicas.extend(others.take(replication_factor - on_live));
        }
        Ok(placed)
    }

    /// Checks the replicas that a client assigns to a partition.
    pub(crate) fn check(&self, partition: usize, replicas: &[BrokerId]) -> Result<(), AdminError> {
        let refused =
            |text: String| Err(AdminError::new(ErrorCode::InvalidReplicaAssignment, text));
        if replicas.is_empty() {
            return refused(
                "The manual partition assignment includes an empty replica list.".to_owned(),
            );
        }
        let mut seen = BTreeSet::new();
        if let Some(twice) = replicas.iter().find(|id| !seen.insert(**id)) {
            return refused(format!(
                "The manual partition assignment includes the broker {twice} more than once."
            ));
        }
        let is_known =
            |id: &&BrokerId| self.image.brokers.contains_key(id) || self.away.contains_key(id);
        if let Some(unknown) = replicas.iter().find(|id| !is_known(id)) {
            return refused(format!(
                "The manual partition assignment includes broker {unknown}, but no such broker is \
                 registered."
            ));
        }
        if let Some(cordoned) = replicas.iter().find(|id| self.is_cordoned(**id)) {
            return refused(format!(
                "The manual partition assignment includes broker {cordoned}, but all its log \
                 directories are cordoned."
            ));
        }
        if !replicas.iter().any(|id| self.image.creates_logs(*id)) {
            return refused(format!(
                "All brokers specified in the manual partition assignment for partition \
                 {partition} are fenced or in controlled shutdown.{}",
                self.missing_directory()
            ));
        }
        Ok(())
    }

    fn is_cordoned(&self, id: BrokerId) -> bool {
        let registered = self.image.brokers.get(&id).map(|broker| &broker.log_dirs);
        self.image.is_cordoned_with(id, registered.or(self.away.get(&id)))
            || self.image.is_draining(id)
    }

    /// What Kafka's messages leave out, as a sentence to append.
    fn missing_directory(&self) -> String {
        let lacking = self.image.brokers.values().find(|broker| broker.log_dirs.is_incomplete);
        lacking.map_or_else(String::new, |broker| {
            format!(" Broker {} creates no logs while a log directory of it is missing.", broker.id)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use ottla_metadata::image::{BrokerImage, Guarded, Overrides};

    fn ids(numbers: &[i32]) -> Vec<BrokerId> {
        numbers.iter().copied().map(BrokerId).collect()
    }

    fn away(numbers: &[i32]) -> BTreeMap<BrokerId, RegisteredLogDirs> {
        ids(numbers).into_iter().map(|id| (id, RegisteredLogDirs::default())).collect()
    }

    fn live(brokers: &[i32]) -> MetadataImage {
        let mut image = MetadataImage::default();
        for id in ids(brokers) {
            image.brokers.insert(id, BrokerImage::registered(id));
        }
        image
    }

    #[test]
    fn brokers_that_are_down_are_used_if_there_are_too_few_live_ones() {
        let mut image = live(&[1, 2]);
        let known = KnownBrokers { image: &image, away: away(&[3, 4]) };
        let placed = known.place(0, 4, 3).unwrap();
        for (number, replicas) in placed.iter().enumerate() {
            let mut first = replicas[..2].to_vec();
            first.sort();
            assert_eq!(first, ids(&[1, 2]));
            assert_eq!(replicas[2..], ids(&[[3, 4][number % 2]]));
        }
        assert!(known.place(0, 4, 2).unwrap().concat().iter().all(|id| id.0 <= 2));
        let refusal = known.place(0, 4, 5).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::InvalidReplicationFactor);
        assert!(refusal.message.contains("only 4 broker(s)"), "{refusal}");

        let cordoned = Overrides::from([("cordoned.log.dirs".to_owned(), "*".to_owned())]);
        let cordoned = Guarded { value: Arc::new(cordoned), node_version: 0 };
        image.broker_configs.insert("3".to_owned(), cordoned);
        let known = KnownBrokers { image: &image, away: away(&[3, 4]) };
        assert!(known.place(0, 4, 3).unwrap().iter().all(|replicas| replicas[2].0 == 4));
    }

    #[test]
    fn topics_that_grow_equally_use_different_brokers() {
        fastrand::seed(4);
        let image = live(&[1, 2, 3]);
        let known = KnownBrokers { image: &image, away: away(&[]) };
        let leaders = (0..100).map(|_| known.place(1, 1, 1).unwrap()[0][0]);
        assert_eq!(leaders.collect::<BTreeSet<_>>().len(), 3);
    }

    #[test]
    fn a_live_broker_must_be_among_the_replicas() {
        let image = live(&[1]);
        let known = KnownBrokers { image: &image, away: away(&[2, 3]) };
        assert_eq!(known.check(0, &ids(&[3, 1])), Ok(()));
        let refusal = |replicas| known.check(0, &ids(replicas)).unwrap_err().message;
        assert!(refusal(&[2, 3]).contains("are fenced"));
        assert!(refusal(&[1, 4]).contains("broker 4, but no such broker"));
        let none = live(&[]);
        let known = KnownBrokers { image: &none, away: away(&[2, 3]) };
        assert!(known.place(0, 1, 1).unwrap_err().message.contains("All brokers are"));
    }
}
