//! Whether a group's member has begun to fetch a partition, and so has found its position.
//!
//! A fetch names no group, and many clients share their library's default ID. So a connection
//! counts for a group only if it first fetched the partition after that ID had joined the group.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use ottla_common::types::TopicPartition;

/// The first and the latest time of an event, on the clock of [`Readers`].
#[derive(Clone, Copy, Debug, Default)]
struct Span {
    first: u64,
    last: u64,
}

#[derive(Default)]
pub(crate) struct Readers {
    clock: u64,
    /// By client ID and group.
    joins: BTreeMap<(String, String), Span>,
    /// By client ID and partition, and then by the client's end of the connection.
    fetches: BTreeMap<(String, TopicPartition), BTreeMap<SocketAddr, Span>>,
}

impl Readers {
    fn tick(&mut self) -> Span {
        self.clock += 1;
        Span { first: self.clock, last: self.clock }
    }

    pub(crate) fn note_join(&mut self, client_id: &str, group: &str) {
        let now = self.tick();
        self.joins.entry((client_id.to_owned(), group.to_owned())).or_insert(now).last = now.last;
    }

    pub(crate) fn note_fetch(&mut self, client_id: &str, peer: SocketAddr, name: &TopicPartition) {
        let now = self.tick();
        let connections = self.fetches.entry((client_id.to_owned(), name.clone())).or_default();
        connections.entry(peer).or_insert(now).last = now.last;
    }

    pub(super) fn has_fetched(&self, client_id: &str, group: &str, name: &TopicPartition) -> bool {
        let joins = self.joins.get(&(client_id.to_owned(), group.to_owned()));
        let joins = joins.copied().unwrap_or_default();
        let connections = self.fetches.get(&(client_id.to_owned(), name.clone()));
        let mut fetches = connections.into_iter().flat_map(BTreeMap::values);
        fetches.any(|fetches| fetches.first > joins.first && fetches.last > joins.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_another_group_nor_an_earlier_process_vouches_for_a_member() {
        let (mut readers, name) = (Readers::default(), TopicPartition::new("orders", 0));
        let peer = |port| SocketAddr::from(([127, 0, 0, 1], port));
        readers.note_join("rdkafka", "audit");
        readers.note_fetch("rdkafka", peer(1), &name);
        readers.note_join("rdkafka", "billing");
        readers.note_fetch("rdkafka", peer(1), &name);
        assert!(readers.has_fetched("rdkafka", "audit", &name));
        assert!(!readers.has_fetched("rdkafka", "billing", &name));

        readers.note_fetch("rdkafka", peer(2), &name);
        assert!(readers.has_fetched("rdkafka", "billing", &name));
        readers.note_join("rdkafka", "billing");
        assert!(!readers.has_fetched("rdkafka", "billing", &name));
        readers.note_fetch("rdkafka", peer(2), &name);
        assert!(readers.has_fetched("rdkafka", "billing", &name));
    }
}
