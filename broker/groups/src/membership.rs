//! What consumer, share and streams groups have in common: the broker makes a target assignment,
//! and each member moves towards its part of it with its own heartbeats.
//!
//! ```text
//!  members or topics change       ──► group epoch + 1
//!  group epoch > assignment epoch ──► assignor ──► targets, assignment epoch = group epoch
//!  each heartbeat of a member     ──► one step from what it owns towards its target
//!
//!             ┌───────────── revoked ───────────────┐
//!             │                                     ▼
//!   UNREVOKED_PARTITIONS ◄── has to revoke ────── STABLE, in the target's epoch
//!             │                                     ▲
//!             └─ revoked ──► UNRELEASED_PARTITIONS ─┘ other members have released the rest
//! ```
//!
//! What is assigned is a partition number under a *key*: the id of a topic, or in streams groups a
//! subtopology and a role. A member *holds* a partition while it owns it, or has not confirmed yet
//! that it has revoked it.
//!
//! - `epochs`: the epochs of a group and of its target assignment.
//! - `progress`: a member's epoch and what it holds; `reconcile`: its next step.
//! - `roster`: the members and their targets; `sender`: which of them has sent a request.
//! - `commits`: who may commit and fetch offsets. `timers`: when a member is removed.

pub mod commits;
pub mod epochs;
pub mod progress;
pub(crate) mod reconcile;
pub mod roster;
pub(crate) mod sender;
pub mod timers;
