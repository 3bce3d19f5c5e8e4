//! The proof that a transaction is ongoing (KIP-890), which a log issues and later checks. State
//! machines pass it on without knowing logs.

/// Proof that a producer began to verify a transaction; unique within the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerificationGuard(u64);

impl VerificationGuard {
    /// Random, because a move to another directory replaces the log, and requests from before it
    /// may still come with a guard of the old one.
    pub fn random() -> Self {
        Self(fastrand::u64(..))
    }
}

/// How an append of a client's transactional batch proves that its transaction is ongoing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Verification {
    /// Not transactional, or `transaction.partition.verification.enable` is off.
    #[default]
    NotNeeded,
    /// An open transaction of the same producer epoch is needed, or this guard.
    Needed(Option<VerificationGuard>),
}
