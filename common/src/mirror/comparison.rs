//! The comparison of a copy with its source. Brokers report each [`Mismatch`], and also one for
//! whatever they could not compare. So an [`Aspect`] without any is equal.

use serde::{Deserialize, Serialize};

/// The worst last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorVerdict {
    Equal,
    Unknown,
    Different,
}

impl MirrorVerdict {
    pub fn word(self) -> &'static str {
        match self {
            Self::Equal => "equal",
            Self::Unknown => "unknown",
            Self::Different => "different",
        }
    }
}

/// A kind of thing that a mirror carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Aspect {
    Topics,
    Records,
    Configs,
    Groups,
    Acls,
    Quotas,
    /// The mirror as a whole: a mismatch here leaves all other aspects in doubt.
    #[serde(other)]
    Link,
}

impl Aspect {
    pub const CARRIED: [Self; 6] =
        [Self::Topics, Self::Records, Self::Configs, Self::Groups, Self::Acls, Self::Quotas];

    pub fn word(self) -> &'static str {
        match self {
            Self::Topics => "topics",
            Self::Records => "records",
            Self::Configs => "configs",
            Self::Groups => "groups",
            Self::Acls => "acls",
            Self::Quotas => "quotas",
            Self::Link => "link",
        }
    }

    pub fn different(self, reason: impl Into<String>) -> Mismatch {
        Mismatch { verdict: MirrorVerdict::Different, ..self.unknown(reason) }
    }

    /// Unknown until an operator acts.
    pub fn unknown(self, reason: impl Into<String>) -> Mismatch {
        Mismatch {
            aspect: self,
            name: None,
            verdict: MirrorVerdict::Unknown,
            is_passing: false,
            reason: reason.into(),
        }
    }

    /// Unknown until a further attempt succeeds.
    pub fn pending(self, reason: impl Into<String>) -> Mismatch {
        self.unknown(reason).passing()
    }
}

/// Something that is not known to be equal in both clusters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Mismatch {
    pub aspect: Aspect,
    /// The group for [`Aspect::Groups`], and otherwise the topic. `None` if it may concern any.
    pub name: Option<String>,
    pub verdict: MirrorVerdict,
    /// Whether it may end by itself, as a lag does.
    pub is_passing: bool,
    /// A sentence that names its subject, and the remedy if there is one.
    pub reason: String,
}

impl Mismatch {
    #[must_use]
    pub fn of(self, name: &str) -> Self {
        Self { name: Some(name.to_owned()), ..self }
    }

    #[must_use]
    pub fn passing(self) -> Self {
        Self { is_passing: true, ..self }
    }

    pub fn topic(&self) -> Option<&str> {
        self.name.as_deref().filter(|_| self.aspect != Aspect::Groups)
    }
}
