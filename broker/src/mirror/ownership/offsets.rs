//! Decides about the offset of one group in one partition. Pure.
//!
//! The source owns an offset that was copied, which then follows it back and forth, and is deleted
//! with the source's. It passes to this cluster when the group gets a member or a commit here, or
//! when its topic is opened. From then on it only follows a group that is seen to read on at the
//! source, and only forwards.

/// Where the offset in this cluster comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::mirror) enum Origin {
    Copied,
    Own,
    /// From before a reversal made the topic a mirror.
    Earlier,
    /// Its record cannot tell: an earlier version has written it, or one without tagged fields.
    Unmarked,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::mirror) struct Held {
    pub offset: i64,
    pub origin: Origin,
}

#[derive(Clone, Copy, Debug, Default)]
pub(in crate::mirror) struct OffsetFacts {
    /// `None` only if the source has confirmed that it has no offset.
    pub at_source: Option<i64>,
    /// The source's offset in the last round, if this broker remembers one.
    pub last: Option<i64>,
    /// Now, or when the source's offset was not known yet.
    pub has_members_at_source: bool,
    pub held: Option<Held>,
    /// Whether the two offsets have different texts.
    pub has_other_metadata: bool,
    pub is_topic_open: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::mirror) enum OffsetAction {
    Keep,
    /// Stores the source's offset as copied.
    Take,
    Remove,
    /// Keeps an offset of this cluster that is behind the source's: a reset, or missed progress.
    Report,
}

pub(in crate::mirror) fn decide(facts: OffsetFacts) -> OffsetAction {
    let OffsetFacts { at_source, last, held, is_topic_open, .. } = facts;
    let origin = held.map(|held| held.origin);
    let Some(at_source) = at_source else {
        let is_copy = origin == Some(Origin::Copied) && !is_topic_open;
        return if is_copy { OffsetAction::Remove } else { OffsetAction::Keep };
    };
    let has_moved = last.map_or(facts.has_members_at_source, |last| last != at_source);
    let is_ahead = held.is_none_or(|held| at_source > held.offset);
    let differs = facts.has_other_metadata || held.is_none_or(|held| held.offset != at_source);
    let takes = match (origin, is_topic_open) {
        (None | Some(Origin::Earlier), false) => true,
        (Some(Origin::Copied), false) => differs,
        (Some(Origin::Unmarked), false) => differs && (has_moved || is_ahead && last.is_none()),
        (Some(Origin::Copied), true) => is_ahead,
        (Some(Origin::Own), false) | (_, true) => is_ahead && has_moved,
    };
    match (takes, is_ahead) {
        (true, _) => OffsetAction::Take,
        (false, true) => OffsetAction::Report,
        (false, false) => OffsetAction::Keep,
    }
}
