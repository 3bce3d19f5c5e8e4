//! The five calls of the share coordinator, each for one share partition.

use crate::state::Progress;

/// Creates or replaces the state. The group coordinator calls it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Initialize {
    pub state_epoch: i32,
    /// -1 lets the partition's leader choose by `share.auto.offset.reset`.
    pub start_offset: i64,
}

/// Reads the state, and fences earlier leaders of the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateRead {
    pub leader_epoch: i32,
    /// See [`StateWrite::sequence`].
    pub sequence: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateWrite {
    pub state_epoch: i32,
    pub leader_epoch: i32,
    /// Increases with each read and each new write of a broker. An attempt that timed out may still
    /// arrive after later calls, and would bring finished records back.
    pub sequence: i64,
    pub change: Progress,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summarize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delete;
