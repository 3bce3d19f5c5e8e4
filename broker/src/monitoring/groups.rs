//! The metrics of the groups that this broker coordinates, by their type and state.

use std::collections::BTreeMap;
use std::fmt;

use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use crate::handlers::shared::context::Parts;

/// The numbers of groups and of their members, by type and state.
#[derive(Debug)]
pub(super) struct GroupFigures(BTreeMap<(&'static str, &'static str), (usize, usize)>);

impl GroupFigures {
    pub(super) fn of(parts: &Parts) -> Self {
        let mut counts = BTreeMap::new();
        for shard in parts.groups.partitions() {
            let Ok(listed) = parts.groups.read(shard, |machine| machine.list()) else { continue };
            for group in listed.skip_commit() {
                let (groups, members) = counts.entry((group.kind, group.state)).or_insert((0, 0));
                *groups += 1;
                *members += group.size;
            }
        }
        Self(counts)
    }

    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        for (name, help, is_of_members) in [
            ("groups", "Groups that this broker coordinates", false),
            ("group_members", "Members of these groups", true),
        ] {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for ((kind, state), (groups, members)) in &self.0 {
                let count = if is_of_members { *members } else { *groups };
                let labels = [("type", *kind), ("state", *state)];
                family.encode_family(&labels)?.encode_gauge(&(count as f64))?;
            }
        }
        Ok(())
    }
}
