//! The features of the cluster (KIP-584): the levels that this software supports and those in
//! force.
//!
//! | feature | levels | meaning |
//! |---|---|---|
//! | `eligible.leader.replicas.version` | 0, 1 | 1: eligible leader replicas (KIP-966) |
//! | `group.version` | 0, 1 | 1: the consumer group protocol (KIP-848) is served |
//! | `kraft.version` | 0, 1 | none: coordinators can be added and removed at both levels |
//! | `metadata.version` | 7 to 33 | the release of Kafka whose kinds of metadata may be created |
//! | `share.version` | 0 to 2 | 1: share groups (KIP-932); 2: dead-letter topics (KIP-1191) |
//! | `streams.version` | 0, 1 | 1: streams groups (KIP-1071) |
//! | `transaction.version` | 0 to 2 | 2: a producer epoch for each transaction (KIP-890) |
//!
//! `kraft.version` exists because `kafka-features.sh --release-version` sets all features or none.
//!
//! Each broker registers with the levels that it supports. The last four features are 0 while a
//! registered broker does not know them. Brokers without `metadata.version` always keep eligible
//! leader replicas, so these stay on while one of them is registered.

mod metadata_version;

use std::collections::BTreeMap;

use ottla_common::cluster_tree::SupportedFeature;
use ottla_common::types::BrokerId;

pub use metadata_version::{METADATA_VERSION, MetadataKind, release_name};

/// The level that turns on eligible leader replicas.
pub const ELIGIBLE_VERSION: &str = "eligible.leader.replicas.version";

/// The level that turns on the consumer group protocol.
pub const GROUP_VERSION: &str = "group.version";

/// The level that turns on share groups, and at 2 their dead-letter topics.
pub const SHARE_VERSION: &str = "share.version";

/// The level that turns on streams groups.
pub const STREAMS_VERSION: &str = "streams.version";

/// The level that decides how transactions are stored and which producer epochs they have.
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// A feature that this software supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    pub name: &'static str,
    /// The lowest and the highest supported level.
    pub levels: (i16, i16),
    /// The level if none is set.
    pub default: i16,
}

/// All supported features, by name.
pub const FEATURES: [Feature; 7] = [
    Feature { name: ELIGIBLE_VERSION, levels: (0, 1), default: 1 },
    Feature { name: GROUP_VERSION, levels: (0, 1), default: 1 },
    Feature { name: "kraft.version", levels: (0, 1), default: 1 },
    metadata_version::FEATURE,
    Feature { name: SHARE_VERSION, levels: (0, 2), default: 2 },
    Feature { name: STREAMS_VERSION, levels: (0, 1), default: 1 },
    Feature { name: TRANSACTION_VERSION, levels: (0, 2), default: 2 },
];

/// The features that brokers of earlier versions do not have.
const LATER_FEATURES: [&str; 4] =
    [METADATA_VERSION, SHARE_VERSION, STREAMS_VERSION, TRANSACTION_VERSION];

/// The levels that this software supports, for the broker's registration.
pub fn supported() -> BTreeMap<String, SupportedFeature> {
    let levels = FEATURES.iter().map(|feature| {
        let (min_version, max_version) = feature.levels;
        (feature.name.to_owned(), SupportedFeature { min_version, max_version })
    });
    levels.collect()
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FinalizedLevels {
    /// The levels that were set explicitly.
    pub set: BTreeMap<String, i16>,
    /// Grows with each change; 0 before the first.
    pub epoch: i64,
    /// Registered brokers, each with a feature that it does not know.
    pub lacking: Vec<(BrokerId, &'static str)>,
}

impl FinalizedLevels {
    /// The level of a feature; 0 if it is off or unknown.
    pub fn level(&self, name: &str) -> i16 {
        if self.is_lacking(name) {
            return 0;
        }
        if name == ELIGIBLE_VERSION && self.is_lacking(METADATA_VERSION) {
            return 1;
        }
        let known = FEATURES.iter().find(|feature| feature.name == name);
        known.map_or(0, |known| self.set.get(name).copied().unwrap_or(known.default))
    }

    pub fn has_eligible_replicas(&self) -> bool {
        self.level(ELIGIBLE_VERSION) > 0
    }

    /// Checks that `metadata.version` allows new metadata of this kind.
    ///
    /// # Errors
    /// The message for the client.
    pub fn allows(&self, kind: MetadataKind) -> Result<(), String> {
        match self.level(METADATA_VERSION) {
            // Brokers that do not know the feature allow everything.
            0 => Ok(()),
            level => kind.check(level),
        }
    }

    /// The epoch for clients, which keep the levels with the highest one; -1 means unknown. A level
    /// that is low only until all brokers are upgraded must not replace the final one. Clients keep
    /// only `transaction.version`.
    pub fn shown_epoch(&self) -> i64 {
        if self.is_lacking(TRANSACTION_VERSION) { -1 } else { self.epoch }
    }

    fn is_lacking(&self, name: &str) -> bool {
        self.lacking.iter().any(|(_, lacking)| *lacking == name)
    }

    /// Applies a broker's registration.
    pub(crate) fn broker_registered(
        &mut self,
        broker_id: BrokerId,
        supported: &BTreeMap<String, SupportedFeature>,
    ) {
        self.broker_removed(broker_id);
        let unknown = LATER_FEATURES.into_iter().filter(|name| !supported.contains_key(*name));
        self.lacking.extend(unknown.map(|name| (broker_id, name)));
        self.lacking.sort_unstable();
    }

    pub(crate) fn broker_removed(&mut self, broker_id: BrokerId) {
        self.lacking.retain(|(id, _)| *id != broker_id);
    }

    /// The features whose level is not 0.
    pub fn finalized(&self) -> impl Iterator<Item = (&'static str, i16)> {
        let levels = FEATURES.iter().map(|feature| (feature.name, self.level(feature.name)));
        levels.filter(|(_, level)| *level > 0)
    }
}

/// How a level may change, by the protocol's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeType {
    Upgrade = 1,
    /// Allows a lower level if no metadata is lost.
    SafeDowngrade = 2,
    /// Allows a lower level even if metadata is lost.
    UnsafeDowngrade = 3,
}

impl UpgradeType {
    pub fn from_code(code: i8) -> Option<Self> {
        [Self::Upgrade, Self::SafeDowngrade, Self::UnsafeDowngrade]
            .into_iter()
            .find(|kind| *kind as i8 == code)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeatureUpdate {
    pub name: String,
    pub level: i16,
    /// `None` if the request has an unknown type.
    pub upgrade_type: Option<UpgradeType>,
}

/// Checks an update. The errors are Kafka's texts; `controller` is the ID that they name.
pub fn check_update(
    levels: &FinalizedLevels,
    update: &FeatureUpdate,
    controller: i32,
) -> Result<(), String> {
    let refused = |why: String| {
        let FeatureUpdate { name, level, .. } = update;
        Err(format!("Invalid update version {level} for feature {name}. {why}"))
    };
    let Some(upgrade_type) = update.upgrade_type else {
        return refused("The controller does not support the given upgrade type.".to_owned());
    };
    if update.level < 0 {
        return refused("A feature version cannot be less than 0.".to_owned());
    }
    let Some(known) = FEATURES.iter().find(|feature| feature.name == update.name) else {
        return refused(format!("Local controller {controller} does not support this feature."));
    };
    let (lowest, highest) = known.levels;
    if !(lowest..=highest).contains(&update.level) {
        return refused(format!(
            "Local controller {controller} only supports versions {lowest}-{highest}"
        ));
    }
    let current = levels.level(&update.name);
    if update.level < current && upgrade_type == UpgradeType::Upgrade {
        return refused(
            "Can't downgrade the version of this feature without setting the upgrade type to \
             either safe or unsafe downgrade."
                .to_owned(),
        );
    }
    if update.level > current && upgrade_type != UpgradeType::Upgrade {
        return refused("Can't downgrade to a newer version.".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(name: &str, level: i16, kind: i8) -> Result<(), String> {
        let upgrade_type = UpgradeType::from_code(kind);
        let update = FeatureUpdate { name: name.to_owned(), level, upgrade_type };
        check_update(&FinalizedLevels::default(), &update, 7)
    }

    #[test]
    fn a_lower_level_needs_a_downgrade_type() {
        assert_eq!(check(GROUP_VERSION, 1, 1), Ok(()));
        assert!(check(GROUP_VERSION, 0, 1).unwrap_err().contains("Can't downgrade the version"));
        assert_eq!(check(GROUP_VERSION, 0, 2), Ok(()));
        assert_eq!(check(GROUP_VERSION, 0, 3), Ok(()));
        assert!(check(GROUP_VERSION, 0, 9).unwrap_err().ends_with("the given upgrade type."));
        assert!(check(GROUP_VERSION, -1, 1).unwrap_err().contains("less than 0"));
        let set = BTreeMap::from([(GROUP_VERSION.into(), 0), (TRANSACTION_VERSION.into(), 0)]);
        let off = FinalizedLevels { set, epoch: 5, ..FinalizedLevels::default() };
        let up = |kind| FeatureUpdate {
            name: GROUP_VERSION.to_owned(),
            level: 1,
            upgrade_type: UpgradeType::from_code(kind),
        };
        assert_eq!(check_update(&off, &up(1), 7), Ok(()));
        assert!(check_update(&off, &up(2), 7).unwrap_err().contains("to a newer version"));
        let on = [
            (ELIGIBLE_VERSION, 1),
            ("kraft.version", 1),
            (METADATA_VERSION, 33),
            (SHARE_VERSION, 2),
            (STREAMS_VERSION, 1),
        ];
        assert_eq!(off.finalized().collect::<Vec<_>>(), on);
    }

    #[test]
    fn unknown_features_and_levels_are_rejected() {
        let unknown = check("other.version", 1, 1).unwrap_err();
        assert_eq!(
            unknown,
            "Invalid update version 1 for feature other.version. Local controller 7 does not \
             support this feature."
        );
        let high = check(GROUP_VERSION, 2, 1).unwrap_err();
        assert!(high.ends_with("Local controller 7 only supports versions 0-1"), "{high}");
    }

    #[test]
    fn share_and_streams_groups_wait_for_the_last_broker_to_be_upgraded() {
        let mut levels = FinalizedLevels { epoch: 5, ..FinalizedLevels::default() };
        let all = |levels: &FinalizedLevels| LATER_FEATURES.map(|name| levels.level(name));
        let mut older = supported();
        older.retain(|name, _| name != SHARE_VERSION && name != STREAMS_VERSION);
        levels.broker_registered(BrokerId(1), &supported());
        levels.broker_registered(BrokerId(2), &older);
        assert_eq!((all(&levels), levels.shown_epoch()), ([33, 0, 0, 2], 5));
        levels.broker_registered(BrokerId(2), &supported());
        assert_eq!(all(&levels), [33, 2, 1, 2]);
    }

    #[test]
    fn transactions_have_their_level_once_every_broker_knows_it() {
        let mut levels = FinalizedLevels { epoch: 5, ..FinalizedLevels::default() };
        let known = supported();
        assert_eq!(known[TRANSACTION_VERSION].max_version, 2);
        levels.broker_registered(BrokerId(1), &known);
        assert_eq!((levels.level(TRANSACTION_VERSION), levels.shown_epoch()), (2, 5));
        levels.broker_registered(BrokerId(2), &BTreeMap::new());
        assert_eq!((levels.level(TRANSACTION_VERSION), levels.shown_epoch()), (0, -1));
        assert!(levels.finalized().all(|(name, _)| name != TRANSACTION_VERSION));
        assert_eq!(levels.level(GROUP_VERSION), 1, "other features are not affected");
        levels.broker_registered(BrokerId(2), &known);
        assert_eq!((levels.level(TRANSACTION_VERSION), levels.shown_epoch()), (2, 5));
        levels.broker_registered(BrokerId(3), &BTreeMap::new());
        levels.broker_removed(BrokerId(3));
        assert_eq!(levels.level(TRANSACTION_VERSION), 2);
    }

    #[test]
    fn lowered_levels_wait_for_the_last_broker_to_be_upgraded() {
        let set = BTreeMap::from([(ELIGIBLE_VERSION.into(), 0), (METADATA_VERSION.into(), 7)]);
        let mut levels = FinalizedLevels { set, ..FinalizedLevels::default() };
        let offered = |levels: &FinalizedLevels| {
            (levels.has_eligible_replicas(), levels.allows(MetadataKind::ScramUsers).is_ok())
        };
        assert_eq!(offered(&levels), (false, false));
        levels.broker_registered(BrokerId(1), &BTreeMap::new());
        assert_eq!(offered(&levels), (true, true));
    }
}
