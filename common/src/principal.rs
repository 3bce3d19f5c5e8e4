//! The principal: who a client is, in the form that Kafka's ACLs, quotas and tokens use.

use std::fmt;
use std::str::FromStr;

/// The kind of every principal that a login produces.
pub const USER: &str = "User";

const ANONYMOUS: &str = "ANONYMOUS";

/// Written as `KIND:NAME`, for example `User:alice` or `User:CN=app,O=Example`. Both parts are
/// case-sensitive.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal {
    pub kind: String,
    pub name: String,
}

impl Principal {
    pub fn user(name: impl Into<String>) -> Self {
        Self { kind: USER.to_owned(), name: name.into() }
    }

    /// A client that has not logged in.
    pub fn anonymous() -> Self {
        Self::user(ANONYMOUS)
    }

    pub fn is_anonymous(&self) -> bool {
        self.kind == USER && self.name == ANONYMOUS
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a principal: write KIND:NAME, for example User:alice")]
pub struct InvalidPrincipal(String);

impl FromStr for Principal {
    type Err = InvalidPrincipal;

    /// Splits at the first colon: the name may contain more.
    fn from_str(text: &str) -> Result<Self, InvalidPrincipal> {
        let (kind, name) = text.split_once(':').ok_or_else(|| InvalidPrincipal(text.to_owned()))?;
        Ok(Self { kind: kind.to_owned(), name: name.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_contain_colons_but_the_kind_is_required() {
        assert_eq!("User:urn:app".parse(), Ok(Principal::user("urn:app")));
        assert_eq!(Principal::anonymous().to_string(), "User:ANONYMOUS");
        assert!("alice".parse::<Principal>().is_err());
    }
}
