//! Random moves, checked against a model that remembers what happened instead of what is stored.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use ottla_common::acl::{
    AclBinding, AclEntry, AclOperation, HostPattern, Permission, ResourcePattern, ResourceType,
};
use ottla_common::cluster_tree::OwnedTopics;
use ottla_common::mirror::MirrorState;
use ottla_common::types::{TopicId, Uuid};

use super::acls::{AclFacts, Acls, plan, returned};
use super::offsets::{Held, OffsetAction, OffsetFacts, Origin, decide};
use super::{Owner, Owners, SourceIds};

const TOPICS: [&str; 3] = ["audit", "orders", "orders-eu"];

fn acl(pattern: ResourcePattern, principal: &str) -> AclBinding {
    let entry = AclEntry {
        principal: principal.to_owned(),
        host: HostPattern::any(),
        operation: AclOperation::Read,
        permission: Permission::Allow,
    };
    AclBinding { pattern, entry }
}

fn all_acls() -> Vec<AclBinding> {
    let topics = TOPICS.into_iter().chain(["*", "other"]);
    let mut patterns =
        Vec::from_iter(topics.map(|it| ResourcePattern::literal(ResourceType::Topic, it)));
    patterns.push(ResourcePattern::prefixed(ResourceType::Topic, "ord"));
    patterns.push(ResourcePattern::literal(ResourceType::Group, "billing"));
    patterns.into_iter().map(|pattern| acl(pattern, "User:shop")).collect()
}

/// Both clusters, and what a link stores. Nothing else survives a round.
#[derive(Default)]
struct World {
    source_topics: BTreeMap<&'static str, TopicId>,
    topics: BTreeMap<&'static str, (TopicId, MirrorState)>,
    source_acls: Acls,
    acls: Acls,
    owned: OwnedTopics,
    copied: BTreeSet<u64>,
}

impl World {
    fn owners(&mut self) -> Owners {
        let mut owners = Owners::new(OwnedTopics::decode(&self.owned.encode()).unwrap());
        for (name, (id, state)) in &self.topics {
            owners.observe(name, *id, *state);
        }
        self.owned = owners.stored().clone();
        owners
    }

    /// Returns the reasons of the mismatches.
    fn round(&mut self) -> Vec<String> {
        let owners = self.owners();
        for (name, id) in &self.source_topics {
            if owners.of_topic(name, *id) == Owner::Source {
                self.topics.entry(*name).or_insert((*id, MirrorState::Mirroring));
            }
        }
        let owners = self.owners();
        let plan = plan(&AclFacts {
            at_source: &self.source_acls,
            here: &self.acls,
            copied: &self.copied,
            owners: &owners,
            is_reversed: false,
            obstacle: &|principal| principal.starts_with("Group:").then(|| "no groups".to_owned()),
        });
        self.acls.extend(plan.add);
        self.acls.retain(|acl| !plan.remove.contains(acl));
        self.copied = plan.copied;
        plan.mismatches.into_iter().map(|mismatch| mismatch.reason).collect()
    }
}

fn toggle(acls: &mut Acls, acl: &AclBinding) {
    if !acls.remove(acl) {
        acls.insert(acl.clone());
    }
}

fn affects(acl: &AclBinding, topic: &str) -> bool {
    acl.pattern.resource_type != ResourceType::Topic || acl.pattern.covers(topic)
}

#[test]
fn topics_and_acls_follow_the_source_until_they_have_moved() {
    for seed in ottla_testing::seeds(100, 5_000) {
        let (mut rng, mut world, all) = (Rng::with_seed(seed), World::default(), all_acls());
        // The model: the topics that have moved, and the ACLs that an operator has changed here.
        let (mut moved, mut touched) = (BTreeMap::new(), Acls::new());
        for step in 1..=60 {
            let (name, acl) = (TOPICS[rng.usize(..TOPICS.len())], &all[rng.usize(..all.len())]);
            match rng.u8(..12) {
                0 | 1 => drop(world.source_topics.insert(name, Uuid([step; 16]))),
                2 => {
                    if let Some((id, state)) = world.topics.get_mut(name) {
                        *state = MirrorState::Promoted;
                        moved.insert(name, *id);
                        world.owners();
                    }
                }
                3 => drop(world.topics.remove(name)),
                4 => {
                    toggle(&mut world.acls, acl);
                    touched.insert(acl.clone());
                }
                _ => toggle(&mut world.source_acls, acl),
            }
            let (had, before) = (world.topics.clone(), world.acls.clone());
            let reasons = world.round();
            for (name, id) in world.source_topics.iter().filter(|(it, _)| !had.contains_key(*it)) {
                let is_new = moved.get(name) != Some(id);
                assert_eq!(world.topics.contains_key(name), is_new, "step {step}: {name}");
                if is_new {
                    moved.remove(name);
                }
            }
            for acl in &all {
                let (is_there, is_here) =
                    (world.source_acls.contains(acl), world.acls.contains(acl));
                let is_frozen = moved.keys().any(|topic| affects(acl, topic));
                if is_frozen {
                    assert_eq!(is_here, before.contains(acl), "step {step}: {acl}");
                } else if !touched.contains(acl) {
                    assert_eq!(is_here, is_there, "step {step}: {acl}");
                }
                let mut copies = world.topics.iter().filter(|(_, (_, state))| state.is_copying());
                let is_needed = !is_frozen || copies.any(|(topic, _)| affects(acl, topic));
                let is_named = reasons.iter().any(|reason| reason.contains(&acl.to_string()));
                if is_there || !touched.contains(acl) {
                    assert_eq!(is_named, is_needed && is_there != is_here, "step {step}: {acl}");
                }
            }
        }
    }
}

#[test]
fn an_offset_follows_the_source_until_it_has_moved() {
    for seed in ottla_testing::seeds(300, 20_000) {
        let (mut rng, mut facts) = (Rng::with_seed(seed), OffsetFacts::default());
        // The model: the offset that the group must have, and whether it has used this cluster.
        let (mut expected, mut is_used_here) = (None, false);
        for step in 0..40 {
            let (offset, mut has_read_on) = (rng.i64(0..8), false);
            match rng.u8(..16) {
                0 => facts.is_topic_open = true,
                1 => facts.at_source = None,
                2 => {
                    facts.held = Some(Held { offset, origin: Origin::Own });
                    (expected, is_used_here) = (Some(offset), true);
                }
                3 => (facts.held, expected, is_used_here) = (None, None, facts.is_topic_open),
                event => {
                    // A commit at the source, now and then while this broker restarts.
                    facts.last = facts.last.filter(|_| event > 5);
                    has_read_on = facts.last.is_some_and(|last| last != offset);
                    facts.at_source = Some(offset);
                }
            }
            let is_untouched = !is_used_here && expected.is_some();
            if !is_used_here && !facts.is_topic_open {
                expected = facts.at_source;
            } else if facts.at_source > expected && (has_read_on || is_untouched) {
                (expected, is_used_here) = (facts.at_source, false);
            }

            let action = decide(facts);
            if matches!(action, OffsetAction::Take | OffsetAction::Remove) {
                facts.held = facts.at_source.map(|offset| Held { offset, origin: Origin::Copied });
            }
            facts.last = facts.at_source;
            assert_eq!(facts.held.map(|held| held.offset), expected, "step {step}: {facts:?}");
            assert_eq!(action == OffsetAction::Report, facts.at_source > expected, "step {step}");
        }
    }
}

#[test]
fn an_offset_without_a_mark_follows_what_the_source_changes() {
    let of = |origin, at_source, last| {
        let held = Some(Held { offset: 5, origin });
        decide(OffsetFacts { at_source, last, held, ..OffsetFacts::default() })
    };
    assert_eq!(of(Origin::Unmarked, Some(9), None), OffsetAction::Take);
    assert_eq!(of(Origin::Unmarked, Some(2), Some(5)), OffsetAction::Take);
    assert_eq!(of(Origin::Unmarked, Some(2), None), OffsetAction::Keep);
    assert_eq!(of(Origin::Unmarked, None, Some(5)), OffsetAction::Keep);
    assert_eq!(of(Origin::Earlier, Some(2), None), OffsetAction::Take);
    assert_eq!(of(Origin::Earlier, None, None), OffsetAction::Keep);
}

#[test]
fn a_reversal_removes_what_was_revoked_and_names_what_it_cannot_decide() {
    let ids = |names: &[&str]| -> SourceIds {
        names.iter().map(|name| ((*name).to_owned(), TopicId::ZERO)).collect()
    };
    let here = Acls::from_iter(all_acls());
    let copied = returned(&here, &ids(&["orders"]), &ids(&["audit"]));
    let mut owners = Owners::default();
    owners.observe("orders", TopicId::ZERO, MirrorState::Mirroring);
    let at_source = &Acls::new();
    let facts = AclFacts {
        at_source,
        here: &here,
        copied: &copied,
        owners: &owners,
        is_reversed: true,
        obstacle: &|_| None,
    };
    let plan = plan(&facts);
    let removed = BTreeSet::from_iter(plan.remove.iter().map(|acl| acl.pattern.name.as_str()));
    assert_eq!(removed, BTreeSet::from(["ord", "orders"]));
    assert_eq!(plan.mismatches.len(), 2, "the wildcard and the group: {:?}", plan.mismatches);
}

#[test]
fn an_acl_without_effect_differs_until_it_is_removed_here() {
    let dead = acl(ResourcePattern::literal(ResourceType::Topic, "pay"), "Group:temps");
    let mut world = World { source_acls: Acls::from([dead]), ..World::default() };
    for _ in 0..2 {
        assert!(world.round().concat().contains("Group:temps"));
    }
    world.acls.clear();
    assert!(world.round().is_empty() && world.acls.is_empty());
}
