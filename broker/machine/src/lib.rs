//! The interface between a state machine over a partition of an internal topic and the runtime that
//! drives it.
//!
//! A machine has no clock, no I/O and no randomness of its own. The runtime calls it with a
//! [`Turn`]: the machine reads its inputs there and collects its decision there. The runtime
//! carries the decision out when the call returns.
//!
//! A *shard* is a machine with its partition, while this broker leads it. A *parked* request is one
//! that the machine may answer in a later turn, such as a JoinGroup.

use std::sync::Arc;

use bytes::Bytes;
use ottla_common::types::{TopicId, Uuid};
use ottla_common::verification::{Verification, VerificationGuard};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::wire::{Encode, WireError};

/// Identifies a parked request, so that the machine can answer it in a later turn. A shard never
/// reuses a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The time of a turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds of a clock that never goes back: for timeouts.
    pub monotonic_ms: u64,
    /// Milliseconds since 1970: for what is stored. May jump.
    pub wall_time_ms: i64,
    /// Whether the wall clock is reliable enough to delete something because of its age.
    pub is_clock_trusted: bool,
}

/// A record of an internal topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Begins with the record's type (two bytes).
    pub key: Bytes,
    /// Begins with the value's version (two bytes); `None` is a tombstone.
    pub value: Option<Bytes>,
}

impl Record {
    /// Encodes a key of type `kind` and a value in `version`.
    ///
    /// # Errors
    /// A text of more than 32,767 bytes; requests cannot carry one.
    pub fn new(
        kind: i16,
        key: &impl Encode,
        version: i16,
        value: &impl Encode,
    ) -> Result<Self, WireError> {
        let value = value.to_prefixed_bytes(version, version)?;
        Ok(Self { key: key.to_prefixed_bytes(kind, 0)?, value: Some(value) })
    }

    /// Encodes the tombstone of a key of type `kind`.
    ///
    /// # Errors
    /// As for [`Record::new`].
    pub fn tombstone(kind: i16, key: &impl Encode) -> Result<Self, WireError> {
        Ok(Self { key: key.to_prefixed_bytes(kind, 0)?, value: None })
    }

    /// Bytes of key and value.
    pub fn size_bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// The producer of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    pub id: i64,
    pub epoch: i16,
}

/// The transaction to which all records of a turn belong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TurnTransaction {
    pub producer: Producer,
    /// How the append proves that the transaction is ongoing.
    pub verification: Verification,
}

/// What the log adds to a record: its offset, its timestamp and its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPosition {
    pub offset: i64,
    /// Milliseconds since 1970.
    pub timestamp_ms: i64,
    /// The producer, if the record belongs to a transaction: it takes effect when that commits.
    pub transaction: Option<Producer>,
}

/// How the topics of two successive images differ.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicChanges {
    /// Topics that were created, or whose partitions, replicas or leaders changed.
    pub changed: Vec<Arc<str>>,
    /// Deleted topics. A topic that was deleted and created again is in both lists.
    pub deleted: Vec<(Arc<str>, TopicId)>,
}

impl TopicChanges {
    pub fn is_empty(&self) -> bool {
        self.changed.is_empty() && self.deleted.is_empty()
    }
}

/// A state machine over one partition of an internal topic. The head of `internal_topics` explains
/// how to write one.
pub trait StateMachine: Send + Sized + 'static {
    /// Names a timer. Each name has one deadline; setting it again replaces the deadline.
    type Timer: Clone + Ord + Send + 'static;

    /// The response to a parked request.
    type Response: Send + 'static;

    /// Applies a record: while the shard loads, one from the log; later, one that the machine's own
    /// turn has just appended. Nothing else changes the state that the log stands for. Must accept
    /// any record: unknown types and versions, and everything that older brokers have written.
    fn replay(&mut self, record: &Record, position: LogPosition);

    /// Applies the commit or abort of a transaction. The producer's id identifies it: the marker
    /// may have a later epoch than the records.
    fn replay_end_of_transaction(&mut self, producer: Producer, is_committed: bool);

    /// Called when the whole log is replayed, before the first request: sets timers, for example.
    fn loaded(&mut self, turn: &mut TurnOf<Self>);

    /// Called when a timer's deadline has passed. The timer is no longer set.
    fn due(&mut self, timer: Self::Timer, turn: &mut TurnOf<Self>);

    /// Called when topics have changed. `turn.image()` has their new state.
    fn topics_changed(&mut self, changes: &TopicChanges, turn: &mut TurnOf<Self>);
}

/// The turns of a state machine.
pub type TurnOf<M> = Turn<<M as StateMachine>::Timer, <M as StateMachine>::Response>;

/// Sets or cancels a timer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimerChange<T> {
    /// With the deadline, in milliseconds of the monotonic clock.
    Set(T, u64),
    Cancel(T),
}

/// Where a turn takes unique ids from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ids {
    /// The system's randomness.
    Random,
    /// Consecutive numbers from this one on, so that tests are repeatable.
    Counted(u64),
}

impl Ids {
    /// An id that differs from all others.
    pub fn next_id(&mut self) -> Uuid {
        let mut bytes = [0; 16];
        match self {
            Self::Random => match Uuid::random() {
                Ok(id) => return id,
                // An id need not be secret, so weaker randomness will do.
                Err(_) => fastrand::fill(&mut bytes),
            },
            Self::Counted(next) => {
                bytes[8..].copy_from_slice(&next.to_be_bytes());
                *next += 1;
            }
        }
        Uuid(bytes)
    }
}

/// What a turn has decided. `T` names timers, `R` is the response to a parked request.
#[derive(Debug)]
pub struct Effects<T, R> {
    /// Appended as one write, in this order.
    pub records: Vec<Record>,
    pub answers: Vec<(Ticket, R)>,
    pub timers: Vec<TimerChange<T>>,
}

/// One call of a state machine: its inputs, and its decision.
///
/// When the call returns, the runtime appends all records as one write, then replays them in order.
/// If the append fails, it replays none, and answers every request of the turn with an error.
/// Timers are set in either case, but cancelled only if the append succeeds.
#[derive(Debug)]
pub struct Turn<T, R> {
    now: Now,
    image: Arc<MetadataImage>,
    ids: Ids,
    leader_epoch: i32,
    producer: Option<Producer>,
    verification: Verification,
    effects: Effects<T, R>,
}

impl<T, R> Turn<T, R> {
    pub fn new(now: Now, image: Arc<MetadataImage>, ids: Ids) -> Self {
        let effects = Effects { records: Vec::new(), answers: Vec::new(), timers: Vec::new() };
        let verification = Verification::NotNeeded;
        Self { now, image, ids, leader_epoch: -1, producer: None, verification, effects }
    }

    #[must_use]
    pub fn with_leader_epoch(self, leader_epoch: i32) -> Self {
        Self { leader_epoch, ..self }
    }

    pub fn now(&self) -> Now {
        self.now
    }

    /// The cluster's metadata.
    pub fn image(&self) -> &Arc<MetadataImage> {
        &self.image
    }

    pub fn ids(&mut self) -> &mut Ids {
        &mut self.ids
    }

    /// The leader epoch in which the shard leads its partition; -1 without a partition.
    pub fn leader_epoch(&self) -> i32 {
        self.leader_epoch
    }

    /// Makes all records of the turn, earlier ones too, part of the producer's open transaction.
    /// `replay` gets them with [`LogPosition::transaction`].
    pub fn in_transaction(&mut self, producer: Producer) {
        self.producer = Some(producer);
    }

    /// Lets the append of a transaction's records fail unless the transaction is open in this
    /// partition, or `guard` proves that its coordinator has confirmed it.
    pub fn verified_by(&mut self, guard: Option<VerificationGuard>) {
        self.verification = Verification::Needed(guard);
    }

    /// The transaction to which the records belong, if any.
    pub fn transaction(&self) -> Option<TurnTransaction> {
        let verification = self.verification;
        self.producer.map(|producer| TurnTransaction { producer, verification })
    }

    /// Appends a record.
    pub fn record(&mut self, record: Record) {
        self.effects.records.push(record);
    }

    /// The records so far, so that a machine can limit how much one turn writes.
    pub fn records(&self) -> &[Record] {
        &self.effects.records
    }

    /// Answers a parked request once the turn's records are committed. Ignored if the request has
    /// already been answered.
    pub fn answer(&mut self, ticket: Ticket, response: R) {
        self.effects.answers.push((ticket, response));
    }

    /// Sets a timer to `deadline_ms` of the monotonic clock, or moves it there.
    pub fn set_timer(&mut self, timer: T, deadline_ms: u64) {
        self.effects.timers.push(TimerChange::Set(timer, deadline_ms));
    }

    pub fn set_timer_in(&mut self, timer: T, delay_ms: u64) {
        self.set_timer(timer, self.now.monotonic_ms.saturating_add(delay_ms));
    }

    pub fn change_timer(&mut self, change: TimerChange<T>) {
        self.effects.timers.push(change);
    }

    pub fn into_effects(self) -> Effects<T, R> {
        self.effects
    }
}
