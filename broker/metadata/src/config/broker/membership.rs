//! What the configs of share and streams groups have in common, and a group's own configs.

use super::Read;
use crate::config::Overrides;
use crate::config::keys::{self, Value};
use crate::config::typed_values::TypedValues as _;
use crate::limits::MEMBERS_PER_GROUP_MAX;

/// The configs that one group has set. Invalid values, which can only exist if they were written
/// without the broker's checks, count as not set.
#[derive(Clone, Copy)]
pub(super) struct GroupOverrides<'a>(pub &'a Overrides);

impl GroupOverrides<'_> {
    pub(super) fn value(self, name: &str) -> Option<Value> {
        let text = self.0.get(name)?;
        keys::group_key(name)?.parse(text).ok()
    }

    pub(super) fn number<T: TryFrom<i64>>(self, name: &str, default: T) -> T {
        match self.value(name) {
            Some(Value::Integer(number)) => T::try_from(number).unwrap_or(default),
            _ => default,
        }
    }

    /// An empty text counts as not set.
    pub(super) fn text(self, name: &str) -> Option<String> {
        self.value(name).map(|value| value.to_text()).filter(|text| !text.is_empty())
    }
}

/// The configs that share and streams groups have in common. Fields are named like their keys,
/// without `group.share.` or `group.streams.`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MembershipConfig {
    pub assignment_interval_ms: i32,
    pub heartbeat_interval_ms: i32,
    pub session_timeout_ms: i32,
    /// Never more than [`MEMBERS_PER_GROUP_MAX`].
    pub max_size: usize,
}

impl MembershipConfig {
    pub(super) fn read(read: &Read<'_>, kind: &str) -> Self {
        let number = |name: &str| read.i32(&format!("group.{kind}.{name}"));
        Self {
            assignment_interval_ms: number("assignment.interval.ms"),
            heartbeat_interval_ms: number("heartbeat.interval.ms"),
            session_timeout_ms: number("session.timeout.ms"),
            max_size: usize::try_from(number("max.size")).unwrap_or(0).min(MEMBERS_PER_GROUP_MAX),
        }
    }

    pub(super) fn with(self, own: GroupOverrides<'_>, kind: &str) -> Self {
        if own.0.is_empty() {
            return self;
        }
        let number = |name: &str, default| own.number(&format!("{kind}.{name}"), default);
        Self {
            assignment_interval_ms: number("assignment.interval.ms", self.assignment_interval_ms),
            heartbeat_interval_ms: number("heartbeat.interval.ms", self.heartbeat_interval_ms),
            session_timeout_ms: number("session.timeout.ms", self.session_timeout_ms),
            max_size: self.max_size,
        }
    }
}
