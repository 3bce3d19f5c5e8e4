//! Decides which replicas move to which brokers, and when. Pure: no I/O and no clock.
//!
//! The controller describes the cluster in a [`survey`]. [`drain`] and [`balance`] turn an
//! operator's [`requests`] into plans, or refuse them, and [`healing`] makes plans without a
//! request. Each [`round`] returns the reassignments to start or revert next.

#![deny(clippy::indexing_slicing)]

pub mod balance;
pub mod drain;
pub mod healing;
pub mod limits;
mod load;
mod obstacles;
mod queue;
pub mod requests;
pub mod round;
pub mod stalls;
pub mod survey;
#[cfg(test)]
mod tests;
