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

    /// Reads a user as people write it: `alice` or `User:alice`. Only `User:` is a type, so
    /// `team:bob` is the user of that name.
    ///
    /// # Errors
    /// If the name is empty, or begins with what is probably meant as a type.
    pub fn parse_user(text: &str) -> Result<Self, String> {
        let name = match text.split_once(':') {
            Some((USER, name)) => name,
            Some((kind, name)) if kind.eq_ignore_ascii_case(USER) || kind == "Group" => {
                return Err(format!(
                    "the only type of principal is User, not {kind}: write {:?}, or {:?} if all \
                     of it is the user's name",
                    format!("{USER}:{name}"),
                    format!("{USER}:{text}")
                ));
            }
            _ => text,
        };
        if name.is_empty() { Err("the name is empty".to_owned()) } else { Ok(Self::user(name)) }
    }

    /// Why no client can have this principal, with the remedy.
    pub fn flaw(&self) -> Option<String> {
        let text = self.to_string();
        if self.kind != USER {
            return Some(format!(
                "every client has the type User, so none is {text:?}; \
                 the user of that name is {:?}",
                format!("{USER}:{text}")
            ));
        }
        self.name.is_empty().then(|| format!("{text:?} has no name; User:* is everyone"))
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

    #[test]
    fn only_user_is_read_as_a_type() {
        for (text, name) in [
            ("alice", "alice"),
            ("User:alice", "alice"),
            ("team:bob", "team:bob"),
            ("system:serviceaccount:shop:app", "system:serviceaccount:shop:app"),
            ("User:user:7", "user:7"),
        ] {
            assert_eq!(Principal::parse_user(text), Ok(Principal::user(name)));
        }
        for text in ["", "User:", "user:alice", "USER:alice", "Group:ops"] {
            assert!(Principal::parse_user(text).is_err(), "{text}");
        }
    }
}
