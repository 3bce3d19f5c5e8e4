//! The delivery of records to share groups (KIP-932), without I/O, clock or randomness. The members
//! of a group and their assignments are in `ottla_groups`.
//!
//! A *share partition* is one partition as one group consumes it. The partition's leader hands out
//! its records and takes acknowledgements. The *share coordinator*, which leads a partition of
//! `__share_group_state`, stores what must outlive that leader.
//!
//! ```text
//!  ShareFetch ──────► partition ── StateWrite ──► coordinator ──► __share_group_state
//!  ShareAcknowledge ─►    ▲                            │
//!                         └───── StoredState, when a new leader starts
//! ```
//!
//! - `partition`: the records in flight, their locks and their order; the records that wait for
//!   their time.
//! - `coordinator`: the state machine over a partition of `__share_group_state`, and its calls.
//! - `state`: what those two exchange.
//! - `sessions`: which partitions a member fetches from a broker.
//! - `dead_letters`: the records of a dead-letter topic (KIP-1191).

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub mod coordinator;
pub mod dead_letters;
pub mod limits;
pub mod partition;
pub mod refusal;
pub mod sessions;
pub mod state;
