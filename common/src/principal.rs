//! The principal: who a client is, in the form that Kafka's ACLs, quotas and tokens use.

use std::fmt;
use std::str::FromStr;

/// The kind of every principal that a login produces.
pub const USER: &str = "User";

/// In ACLs and roles: all clients whose OAuth token names this group.
pub const GROUP: &str = "Group";

/// In ACLs: the members of a role.
pub const ROLE: &str = "Role";

const ROLE_NAME_SIZE_MAX: usize = 249;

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

    pub fn group(name: impl Into<String>) -> Self {
        Self { kind: GROUP.to_owned(), name: name.into() }
    }

    pub fn role(name: impl Into<String>) -> Self {
        Self { kind: ROLE.to_owned(), name: name.into() }
    }

    /// Reads `Group:ops`, `Role:admins`, or a user as [`Self::parse_user`] does.
    ///
    /// # Errors
    /// If no ACL can name the principal, or its type is misspelled.
    pub fn parse_any(text: &str) -> Result<Self, String> {
        let (kind, name) = text.split_once(':').unwrap_or_default();
        match [GROUP, ROLE].into_iter().find(|known| known.eq_ignore_ascii_case(kind)) {
            None => Self::parse_user(text),
            Some(known) if known != kind || name.trim() != name => Err(format!(
                "write {:?}, or {:?} if all of it is a user's name",
                format!("{known}:{}", name.trim()),
                format!("{USER}:{text}")
            )),
            Some(_) => {
                let principal = Self { kind: kind.to_owned(), name: name.to_owned() };
                principal.acl_flaw().map_or(Ok(principal), Err)
            }
        }
    }

    /// Like [`Self::parse_any`], but what only resembles a group or a role is a user, such as
    /// `group:ops` or `Role:a/b`. Scripts for release 0.1.0 name users in that way.
    pub fn parse_in_acl(text: &str) -> Result<Self, String> {
        Self::parse_any(text).or_else(|cause| Self::parse_user(text).map_err(|_| cause))
    }

    /// Reads a user as people write it: `alice` or `User:alice`. Only `User:` is a type, so
    /// `team:bob` is the user of that name.
    ///
    /// # Errors
    /// If the name is empty, or begins with what is probably meant as a type.
    pub fn parse_user(text: &str) -> Result<Self, String> {
        let name = match text.split_once(':') {
            Some((USER, name)) => name,
            Some((kind, name)) if kind.eq_ignore_ascii_case(USER) || kind == GROUP => {
                return Err(format!(
                    "expected the type User, not {kind}: write {:?}, or {:?} if all of it is the \
                     user's name",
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

    /// Why an ACL for this principal can never apply, with the remedy.
    pub fn acl_flaw(&self) -> Option<String> {
        let name = self.name.as_str();
        match self.kind.as_str() {
            GROUP if ["", "*"].contains(&name) => {
                Some(format!("no group is named {name:?}; User:* is everyone"))
            }
            GROUP => None,
            ROLE => {
                let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
                let is_valid = name.chars().all(is_legal)
                    && name.len() <= ROLE_NAME_SIZE_MAX
                    && !["", ".", ".."].contains(&name);
                (!is_valid).then(|| {
                    format!(
                        "a role's name has 1 to {ROLE_NAME_SIZE_MAX} letters, digits and . _ -, \
                         unlike {name:?}"
                    )
                })
            }
            _ => self.flaw(),
        }
    }

    /// Why this principal cannot be a member of a role.
    pub fn member_flaw(&self) -> Option<String> {
        let text = self.to_string();
        if ![USER, GROUP].contains(&self.kind.as_str()) {
            return Some(format!("a role holds users and groups, not {text:?}"));
        }
        let has_star = self.name.ends_with('*');
        let star = has_star.then(|| format!("{text:?}: in a role, a star is no wildcard"));
        star.or_else(|| self.acl_flaw()).or_else(|| self.invisible_flaw())
    }

    /// Finds what a list of names in a file leaves in them: line ends, a byte order mark, blanks.
    pub fn invisible_flaw(&self) -> Option<String> {
        let name = self.name.as_str();
        let is_invisible = |c: char| c.is_control() || c == '\u{feff}';
        (name.trim() != name || name.contains(is_invisible)).then(|| {
            format!("the name {name:?} has an invisible character, or a blank at one of its ends")
        })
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
    fn acls_also_name_groups_and_roles() {
        for (text, principal) in [
            ("Group:/eng/ops", Principal::group("/eng/ops")),
            ("Role:on-call", Principal::role("on-call")),
            ("User:Role:x", Principal::user("Role:x")),
            ("team:bob", Principal::user("team:bob")),
            ("*", Principal::user("*")),
        ] {
            assert_eq!(Principal::parse_any(text), Ok(principal));
        }
        for text in
            ["group:ops", "ROLE:x", "Group: ops", "Group:", "Group:*", "Role:a/b", "Role:.."]
        {
            assert!(Principal::parse_any(text).is_err(), "{text}");
        }
        for member in [Principal::role("x"), Principal::user("*"), Principal::user("")] {
            assert!(member.member_flaw().is_some(), "{member}");
        }
        for name in ["bob\r", "\u{feff}alice", " Group:temps", "carol "] {
            assert!(Principal::user(name).member_flaw().unwrap().contains("invisible"), "{name}");
        }
        assert_eq!(Principal::group("Domain Users").member_flaw(), None);
    }

    #[test]
    fn in_an_acl_what_only_resembles_a_group_or_a_role_is_a_user() {
        for text in ["group:ops", "role:x", "ROLE:x", "Role:a/b", "Role: x"] {
            assert_eq!(Principal::parse_in_acl(text), Ok(Principal::user(text)));
        }
        assert_eq!(Principal::parse_in_acl("Role:x"), Ok(Principal::role("x")));
        assert!(Principal::parse_in_acl("Group:*").unwrap_err().contains("no group is named"));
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
