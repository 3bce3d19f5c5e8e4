//! `metadata.version`. In Kafka it says which records the metadata log may hold. The tree has no
//! such versions, so here it does what clients see of that: a level refuses the kinds of metadata
//! that Kafka refuses at that level. That keeps a cluster within what an older Kafka can take back.
//! Lowering the level deletes nothing.

use super::Feature;

pub const METADATA_VERSION: &str = "metadata.version";

const LOWEST: i16 = 7;

/// The levels of Kafka 4.4.
pub(super) const FEATURE: Feature =
    Feature { name: METADATA_VERSION, levels: (LOWEST, 33), default: 33 };

/// Kafka's names of the levels, from [`LOWEST`] on.
const RELEASES: [&str; 27] = [
    "3.3-IV3", "3.4-IV0", "3.5-IV0", "3.5-IV1", "3.5-IV2", "3.6-IV0", "3.6-IV1", "3.6-IV2",
    "3.7-IV0", "3.7-IV1", "3.7-IV2", "3.7-IV3", "3.7-IV4", "3.8-IV0", "3.9-IV0", "4.0-IV0",
    "4.0-IV1", "4.0-IV2", "4.0-IV3", "4.1-IV0", "4.1-IV1", "4.2-IV0", "4.2-IV1", "4.3-IV0",
    "4.4-IV0", "4.4-IV1", "4.4-IV2",
];

/// Kafka's name of a level, such as `4.4-IV2`.
pub fn release_name(level: i16) -> Option<&'static str> {
    RELEASES.get(usize::try_from(level.checked_sub(LOWEST)?).ok()?).copied()
}

/// The kinds of metadata that low levels do not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetadataKind {
    ScramUsers,
    DelegationTokens,
    Cordons,
    AclsForAddressRanges,
}

impl MetadataKind {
    pub(super) fn check(self, level: i16) -> Result<(), String> {
        let (needed, what) = match self {
            Self::ScramUsers => (11, "SCRAM"),
            Self::DelegationTokens => (14, "delegation tokens"),
            Self::Cordons => (30, "cordoned log directories"),
            Self::AclsForAddressRanges => (32, "ACLs for address ranges"),
        };
        if level >= needed {
            return Ok(());
        }
        Err(format!(
            "The current metadata.version does not support {what}. Raise it from {level} to \
             {needed} or more."
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_level_has_the_name_of_its_release() {
        let (lowest, highest) = FEATURE.levels;
        let names = [lowest - 1, lowest, 21, highest, highest + 1].map(release_name);
        assert_eq!(names, [None, Some("3.3-IV3"), Some("3.9-IV0"), Some("4.4-IV2"), None]);
    }
}
