//! Outcomes that an interceptor forces on one request. The handlers produce them where they would
//! find a real error, so that everything that follows from an error happens too.

use ottla_protocol::ErrorCode;

use super::context::Context;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForcedOutcome {
    /// Returns the error and changes nothing. For Produce, Fetch, OffsetCommit, TxnOffsetCommit,
    /// InitProducerId and EndTxn.
    Refuse(ErrorCode),
    /// Applies the request, and returns the error all the same. For Produce and the offset commits.
    FailAfterApplying(ErrorCode),
    /// Acknowledges a Produce request without storing it, like a leader that fails before its
    /// followers have fetched.
    Discard,
}

#[derive(Clone, Debug)]
pub struct Forced {
    pub outcome: ForcedOutcome,
    /// The only topic of the request that it applies to. A commit is applied as a whole.
    pub topic: Option<String>,
}

impl Context {
    /// The forced outcome for one topic of the request.
    pub(crate) fn forced_for(&self, topic: &str) -> Option<ForcedOutcome> {
        let forced = self.forced.as_deref()?;
        forced.topic.as_deref().is_none_or(|only| only == topic).then_some(forced.outcome)
    }

    /// Fails if the whole request has to be refused.
    pub(crate) fn check_forced(&self) -> Result<(), ErrorCode> {
        match self.forced.as_deref().map(|forced| forced.outcome) {
            Some(ForcedOutcome::Refuse(error)) => Err(error),
            _ => Ok(()),
        }
    }

    /// Fails if one topic of the request has to be refused.
    pub(crate) fn check_forced_for(&self, topic: &str) -> Result<(), ErrorCode> {
        self.forced_for(topic).map_or(Ok(()), |_| self.check_forced())
    }

    /// The error to return in place of the success of the whole request.
    pub(crate) fn forced_after_applying(&self) -> Option<ErrorCode> {
        match self.forced.as_deref()?.outcome {
            ForcedOutcome::FailAfterApplying(error) => Some(error),
            _ => None,
        }
    }
}
