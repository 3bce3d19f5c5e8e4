//! Watches and subscriptions, which notify clients of changes. They are local to a member.
//!
//! [`LiveState`] combines the applied state with the connections that wait for its changes, and
//! guarantees the order: a command's watch events are in the connections' [`Outbox`]es before
//! anyone can read its effects. [`WatchTable`] and [`History`] are its parts without I/O; a
//! [`Subscription`] reads from the history.

mod digest_history;
mod history;
mod live;
mod outbox;
mod outbox_memory;
mod subscription;
mod table;

pub use history::{Committed, History};
pub use live::{ConnectionKind, LiveConnection, LiveState, View};
pub use outbox::{Answer, Closed, Outbox, Outgoing};
pub use outbox_memory::OutboxMemory;
pub use subscription::Subscription;
pub use table::{ConnectionId, FiredWatch, WatchKind, WatchTable};
