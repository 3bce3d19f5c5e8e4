//! All ACLs of a cluster, indexed by pattern, and its roles. Clones share what they have in common,
//! so a change costs what it touches, and a lookup visits only the patterns that cover a name.

use std::collections::BTreeMap;
use std::iter;
use std::sync::Arc;

use imbl::OrdMap;

use super::{
    AclBinding, AclEntry, AclFilter, PatternFilter, PatternType, ResourcePattern, ResourceType,
    Role, WILDCARD,
};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclSet {
    /// By the patterns' names. Holds no pattern without entries.
    patterns: BTreeMap<(ResourceType, PatternType), OrdMap<String, Arc<PatternAcls>>>,
    roles: OrdMap<String, Arc<Role>>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct PatternAcls {
    pub(super) pattern: ResourcePattern,
    /// Sorted, without duplicates.
    pub(super) entries: Vec<AclEntry>,
}

impl AclSet {
    /// Replaces the entries of a pattern. No entries remove it.
    pub fn set(&mut self, pattern: ResourcePattern, mut entries: Vec<AclEntry>) {
        let key = (pattern.resource_type, pattern.pattern_type);
        let by_name = self.patterns.entry(key).or_default();
        if entries.is_empty() {
            by_name.remove(&pattern.name);
        } else {
            entries.sort();
            entries.dedup();
            by_name.insert(pattern.name.clone(), Arc::new(PatternAcls { pattern, entries }));
        }
        if by_name.is_empty() {
            self.patterns.remove(&key);
        }
    }

    /// Replaces a role, or with `None` removes it.
    pub fn set_role(&mut self, name: String, role: Option<Arc<Role>>) {
        match role {
            Some(role) => self.roles.insert(name, role),
            None => self.roles.remove(&name),
        };
    }

    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name).map(|role| &**role)
    }

    /// Sorted by name.
    pub fn roles(&self) -> impl Iterator<Item = (&String, &Arc<Role>)> {
        self.roles.iter()
    }

    pub fn is_empty(&self) -> bool {
        self.patterns.is_empty()
    }

    /// The sorted entries of exactly this pattern.
    pub fn entries(&self, pattern: &ResourcePattern) -> &[AclEntry] {
        let found = self.get(pattern.resource_type, pattern.pattern_type, &pattern.name);
        found.map_or(&[], |acls| &acls.entries)
    }

    /// The ACLs that a filter selects; those of one pattern follow each other.
    pub fn matching<'a>(
        &'a self,
        filter: &'a AclFilter,
    ) -> impl Iterator<Item = (&'a ResourcePattern, &'a AclEntry)> {
        let types = ResourceType::VALUES.iter().copied();
        let types = types.filter(|found| filter.resource_type.is_none_or(|only| only == *found));
        let candidates = types.flat_map(|resource_type| -> Vec<&PatternAcls> {
            match (filter.name.as_deref(), filter.pattern_type) {
                (None, _) => self.of_type(resource_type).collect(),
                (Some(name), PatternFilter::Match) => self.covering(resource_type, name).collect(),
                (Some(name), _) => {
                    let kinds = PatternType::VALUES.iter();
                    kinds.filter_map(|kind| self.get(resource_type, *kind, name)).collect()
                }
            }
        });
        candidates.filter(|acls| filter.matches_pattern(&acls.pattern)).flat_map(|acls| {
            let entries = acls.entries.iter().filter(|entry| filter.matches_entry(entry));
            entries.map(|entry| (&acls.pattern, entry))
        })
    }

    pub(super) fn get(
        &self,
        resource_type: ResourceType,
        pattern_type: PatternType,
        name: &str,
    ) -> Option<&PatternAcls> {
        self.patterns.get(&(resource_type, pattern_type))?.get(name).map(|acls| &**acls)
    }

    pub(super) fn of_type(
        &self,
        resource_type: ResourceType,
    ) -> impl Iterator<Item = &PatternAcls> {
        let kinds = PatternType::VALUES.iter();
        let maps = kinds.filter_map(move |kind| self.patterns.get(&(resource_type, *kind)));
        maps.flat_map(|by_name| by_name.values().map(|acls| &**acls))
    }

    /// The patterns that cover a resource, the most specific first.
    pub(super) fn covering<'a>(
        &'a self,
        resource_type: ResourceType,
        name: &str,
    ) -> impl Iterator<Item = &'a PatternAcls> {
        let literal = |name| self.get(resource_type, PatternType::Literal, name);
        // For a resource named `*`, the wildcard pattern must not be returned twice.
        let exact = literal(name).filter(|_| name != WILDCARD);
        exact.into_iter().chain(self.prefixes_of(resource_type, name)).chain(literal(WILDCARD))
    }

    /// The prefixed patterns that cover `name`, the longest first.
    pub(super) fn prefixes_of<'a>(
        &'a self,
        resource_type: ResourceType,
        name: &str,
    ) -> impl Iterator<Item = &'a PatternAcls> {
        let by_name = self.patterns.get(&(resource_type, PatternType::Prefixed));
        // All prefixes that were not returned yet are prefixes of `rest`, and sort at or before it.
        let mut rest = Some(name);
        iter::from_fn(move || {
            loop {
                let name = rest?;
                let (before, acls) = by_name?.get_prev(name)?;
                if name.starts_with(before.as_str()) {
                    rest = before.char_indices().next_back().map(|(last, _)| &name[..last]);
                    return Some(&**acls);
                }
                // `before` is no prefix, so all that remain are prefixes of what both share.
                let shared = name.chars().zip(before.chars()).take_while(|(a, b)| a == b);
                rest = Some(&name[..shared.map(|(letter, _)| letter.len_utf8()).sum()]);
            }
        })
    }
}

impl FromIterator<AclBinding> for AclSet {
    fn from_iter<I: IntoIterator<Item = AclBinding>>(acls: I) -> Self {
        let mut by_pattern: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for AclBinding { pattern, entry } in acls {
            by_pattern.entry(pattern).or_default().push(entry);
        }
        let mut set = Self::default();
        by_pattern.into_iter().for_each(|(pattern, entries)| set.set(pattern, entries));
        set
    }
}
