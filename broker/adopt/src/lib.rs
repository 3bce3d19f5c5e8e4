//! Takes over a stopped Kafka cluster in place, and gives it back. `ottla adopt` calls this.
//!
//! A run sees only the folders of its own machine and the coordinators. So each run leaves a report
//! of its nodes in the tree, and the run that finds all reports there writes the cluster's
//! metadata. Runs may come in any order, overlap, be interrupted and be repeated.
//!
//! | znode | content |
//! |---|---|
//! | `/cluster/adoption` | the phase, and what the way back needs; see [`state`] |
//! | `/cluster/adoption_lock` | ephemeral: a run imports or exports the metadata |
//! | `/adoption/report-<node>` | a node's logs and its copy of KRaft's metadata, until the import |
//! | `/adoption/logs` | where each partition started and ended; see [`comparison`] |
//! | `/adoption/deleted/<partition>` | how far clients have deleted records during the hold |
//! | `/adoption/returned-<node>` | empty: the node's folders are Kafka's again |
//!
//! An adopted folder has `version=adopted` in its `meta.properties`, which keeps Kafka from
//! starting with outdated metadata, and the file `adopted-from-kafka`, which lets a broker in.

mod cluster;
pub mod comparison;
mod controller_settings;
pub mod findings;
mod folders;
pub mod give_back;
pub mod inspection;
mod kraft;
pub mod node;
mod outdated;
mod plan;
pub mod state;
pub mod take_over;
pub mod tree;

#[cfg(test)]
mod tests;
