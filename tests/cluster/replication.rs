//! Replication between several brokers while some of them fail.

mod acknowledged;
mod bad_disks;
mod catching_up;
mod good_copies;
mod handovers;
mod leftovers;
pub(crate) mod lost_coordinators;
mod panics;
mod pipeline;
mod resignation;
mod tombstones;
pub(crate) mod transfers;
