//! Runs replicated state machines over the partitions of internal topics. Kafka calls them
//! coordinators; the group coordinator is `groups`.
//!
//! A *shard* owns one partition of an internal topic while this broker leads it. It holds a pure
//! [`StateMachine`]. A request is a closure that gets the machine and a [`Turn`], in which it
//! collects records and answers. Under the shard's lock, the runtime appends the records as one
//! write and applies them with `replay`; the reply then waits until they are committed. So the
//! order of effects is fixed when the call returns, and no state exists without the records behind
//! it.
//!
//! ```text
//!   handler ── write(partition, |machine, turn| reply) ──► decide ─► append ─► replay ─┐
//!   timer ──── due(timer, turn) ─────────────────────────► decide ─► append ─► replay ─┤
//!                                     reply ◄── when the partition has committed ◄─────┘
//! ```
//!
//! A reply waits for the commit of every record appended before it, including those of earlier
//! turns: a client must not learn of state that a new leader may lack. If the commit times out, the
//! reply is an error, but the records stay and may be committed later: the outcome is unknown.
//!
//! A new leader replays its partition on a blocking thread and answers every request with
//! COORDINATOR_LOAD_IN_PROGRESS meanwhile. When the broker loses the leadership, it drops the
//! machine and answers parked requests with NOT_COORDINATOR; the leader epoch keeps late appends
//! out of the log. A broker that cannot prove its leadership, because it does not reach the
//! coordinator, answers NOT_COORDINATOR too.
//!
//! # How to write a state machine
//!
//! `groups::shard::GroupShard` is the example to follow.
//!
//! - Implement [`StateMachine`], and start a [`Runtime`] with a function that makes an empty
//!   machine for a partition. Give it a method for each request, which takes the request
//!   and a `&mut TurnOf<Self>` and returns the reply.
//! - A request reads `&self` and calls `turn.record(..)`. Only `replay` changes the state that
//!   records stand for; the runtime calls it as soon as the request's method returns.
//! - State without records (who is joining, who waits, heartbeats) may change while deciding. Since
//!   the append may fail, the client's next attempt must work from there.
//! - One machine holds everything that lives in its partition. A part of it, such as one group,
//!   need not know the [`Turn`]: it returns a decision of its own (records, answers, timers), which
//!   the machine passes on to the turn. See `groups::decision`.
//! - Time: `turn.now()`. A timer has a name ([`StateMachine::Timer`]) and one deadline:
//!   `turn.set_timer_in(timer, delay_ms)` sets or moves it. Timers live as long as the shard, so
//!   [`StateMachine::loaded`] sets those that follow from the log. If the turn of a timer cannot be
//!   appended, the timer fires again after half a second.
//! - Unique ids: `turn.ids()`. Cluster metadata: `turn.image()`.
//! - To answer a request later, take it with [`Runtime::park`]: the machine gets a [`Ticket`], and
//!   calls `turn.answer(ticket, response)` in this turn or a later one.
//! - Transactions: after [`Turn::in_transaction`], the turn's records belong to a transaction, and
//!   `replay` gets them with its producer. They take effect in
//!   [`StateMachine::replay_end_of_transaction`], which [`Runtime::append_marker`] calls.
//! - Records: [`Record::new`] with the generated messages of `ottla_protocol::messages::
//!   records`. `replay` may keep slices of its record, which has its own buffers.

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub(crate) mod batches;
pub(crate) mod loader;
pub(crate) mod runtime;
pub mod timers;

mod replies;
mod shard;

pub use ottla_common::types::{CONSUMER_OFFSETS, TRANSACTION_STATE, partition_for};
pub use replies::{DelayedReply, UncommittedReply};
pub(crate) use runtime::commit_delay;
pub use runtime::{Runtime, RuntimeSettings};

#[cfg(test)]
mod tests;
