//! A group of any kind, with what all kinds have in common.

use ottla_protocol::error_code::ErrorCode;

use super::GroupTurn;
use super::decisions::carry_out;
use crate::classic::ClassicGroup;
use crate::consumer::ConsumerGroup;
use crate::decision::GroupError;
use crate::membership::epochs::GroupEpochs;
use crate::share::ShareGroup;
use crate::streams::StreamsGroup;

#[derive(Clone, Debug)]
pub enum Group {
    /// Of the classic protocol, or a group that only has offsets.
    Classic(ClassicGroup),
    /// Of the consumer protocol (KIP-848).
    Consumer(ConsumerGroup),
    /// A queue (KIP-932).
    Share(ShareGroup),
    /// A Kafka Streams application (KIP-1071).
    Streams(StreamsGroup),
}

impl Group {
    /// Kafka's group type.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Classic(_) => "classic",
            Self::Consumer(_) => "consumer",
            Self::Share(_) => "share",
            Self::Streams(_) => "streams",
        }
    }

    /// The members of a classic group choose it; it is empty if the group only has offsets.
    pub(super) fn protocol_type(&self) -> &str {
        match self {
            Self::Classic(group) => group.protocol_type().unwrap_or_default(),
            _ => self.kind(),
        }
    }

    /// The name that Kafka's responses use.
    pub fn state_name(&self) -> &'static str {
        match self {
            Self::Classic(group) => group.state().name(),
            Self::Consumer(group) => group.state().name(),
            Self::Share(group) => group.state().name(),
            Self::Streams(group) => group.state().name(),
        }
    }

    /// The number of members.
    pub fn size(&self) -> usize {
        match self {
            Self::Classic(group) => group.size(),
            Self::Consumer(group) => group.roster().len(),
            Self::Share(group) => group.roster().len(),
            Self::Streams(group) => group.roster().len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.size() == 0
    }

    /// `None` for a classic group, which has generations instead.
    pub fn epochs(&self) -> Option<&GroupEpochs> {
        match self {
            Self::Classic(_) => None,
            Self::Consumer(group) => Some(group.epochs()),
            Self::Share(group) => Some(group.epochs()),
            Self::Streams(group) => Some(group.epochs()),
        }
    }

    /// The wall time of the last change of state or epoch. A group without members has been empty
    /// since then.
    pub(super) fn since_ms(&self) -> Option<i64> {
        match self {
            Self::Classic(group) => group.state_since_ms(),
            _ => self.epochs().map(|epochs| epochs.since_ms),
        }
    }

    /// Whether members consume a topic, as far as the broker can tell.
    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        match self {
            Self::Classic(group) => group.is_subscribed(topic),
            Self::Consumer(group) => group.is_subscribed(topic),
            Self::Share(group) => group.is_subscribed(topic),
            Self::Streams(group) => group.is_subscribed(topic),
        }
    }

    /// Whether the group is removed once it has neither members nor offsets.
    pub(super) fn expires(&self) -> bool {
        match self {
            // A client may still join with the id that it was given.
            Self::Classic(group) => !group.has_pending_joins(),
            Self::Consumer(_) | Self::Streams(_) => true,
            // Its position is its state, which only an operator deletes.
            Self::Share(_) => false,
        }
    }

    /// Writes the tombstones of a group without members.
    pub(super) fn remove(&self, id: &str, turn: &mut GroupTurn) {
        match self {
            Self::Classic(group) => carry_out(id, group.remove_group(), turn),
            Self::Consumer(group) => carry_out(id, group.remove_group(), turn),
            Self::Share(group) => carry_out(id, group.remove_group(), turn),
            Self::Streams(group) => carry_out(id, group.remove_group(), turn),
        }
    }
}

/// The error for a request to a group of this `kind`, if `found` is none or of another kind.
pub(super) fn not_found(group_id: &str, kind: &str, found: Option<&Group>) -> GroupError {
    let message = match found {
        Some(_) => format!("Group {group_id} is not a {kind} group."),
        None => format!("Group {group_id} not found."),
    };
    GroupError::new(ErrorCode::GroupIdNotFound, message)
}
