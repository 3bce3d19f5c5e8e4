//! What makes a broker a poor place for replicas, and which partitions are poorly placed.
//!
//! A *service* is something on which clients depend, and which a broker's own configuration
//! decides: a listener, or the bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_common::placement::lacked_services;
use ottla_common::quantities::{count_of, some_of};
use ottla_common::types::BrokerId;

use super::{BrokerImage, MetadataImage, PartitionImage};

const NAMED_MAX: usize = 3;

impl MetadataImage {
    /// Each in words that can follow "lacks".
    pub fn services_of(&self, broker: &BrokerImage) -> BTreeSet<String> {
        let listeners = broker.listeners.iter();
        let listeners =
            listeners.map(|end| format!("the {} listener {}", end.security_protocol, end.listener));
        let has_bucket = !self.remote.brokers_without.contains(&broker.id);
        listeners.chain(has_bucket.then(|| "the bucket".to_owned())).collect()
    }

    /// Stopped brokers with replicas count too, so that their restart changes nothing. One that
    /// this process has never seen counts as lacking everything.
    pub(super) fn compare_services(&mut self) {
        let services = self.brokers.iter().map(|(id, broker)| (*id, self.services_of(broker)));
        let mut services: BTreeMap<_, _> = services.collect();
        Arc::make_mut(&mut self.last_services).extend(services.clone());
        if BTreeSet::from_iter(services.values()).len() <= 1 {
            return self.lacked_services.clear();
        }
        let partitions = self.topics.values().flat_map(|topic| &topic.partitions);
        let replicas = BTreeSet::from_iter(partitions.flat_map(|partition| &partition.replicas));
        let known = self.last_services.iter().filter(|(id, _)| replicas.contains(id));
        services.extend(known.map(|(id, last)| (*id, last.clone())));
        let unknown = replicas.iter().filter(|id| !services.contains_key(id)).count();
        self.lacked_services = lacked_services(&services, unknown);
        self.lacked_services.retain(|id, _| self.brokers.contains_key(id));
    }

    pub fn lacks_service(&self, id: BrokerId) -> bool {
        self.lacked_services.contains_key(&id)
    }

    /// A sentence without a capital or a full stop.
    pub fn lack_of(&self, id: BrokerId) -> Option<String> {
        let service = self.lacked_services.get(&id)?;
        Some(format!(
            "broker {id} lacks {service}, which most other brokers have, so moves give it no \
             replicas, and it leads only if no other broker can; configure it like the others"
        ))
    }

    /// The same for the partitions that span fewer racks than they could, among the topics that
    /// are shown.
    pub fn lack_of_racks(&self, is_shown: impl Fn(&str) -> bool) -> Option<String> {
        let rack = |id: &BrokerId| self.brokers.get(id)?.rack.as_deref();
        let open = self.brokers.keys().filter(|id| self.takes_replicas(**id));
        let open: BTreeSet<&str> = open.filter_map(rack).collect();
        let is_crowded = |partition: &PartitionImage| {
            let staying = partition.replicas.iter().filter(|id| !partition.removing.contains(id));
            // The rack of a broker that is down is not known here.
            let Some(racks) = staying.map(rack).collect::<Option<Vec<&str>>>() else {
                return false;
            };
            let distinct = BTreeSet::from_iter(racks.iter().copied());
            distinct.len() < racks.len() && !open.is_subset(&distinct)
        };
        let mut names = Vec::new();
        for topic in self.topics.values().filter(|_| !open.is_empty()) {
            let mut crowded =
                (0..).zip(&topic.partitions).filter(|(_, it)| is_crowded(it)).peekable();
            if crowded.peek().is_some() && is_shown(&topic.name) {
                names.extend(crowded.map(|(number, _)| format!("{}-{number}", topic.name)));
            }
        }
        (!names.is_empty()).then(|| {
            format!(
                "{} could span more racks ({}); cluster.healing=on or \"ottla cluster balance\" \
                 spreads the replicas",
                count_of(names.len(), "partition"),
                some_of(&names, NAMED_MAX)
            )
        })
    }
}
