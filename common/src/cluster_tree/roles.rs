//! The znodes of roles: one for each, with all of its members.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{InvalidValue, decode, encode, invalid_content};
use crate::acl::Role;

const VERSION: i32 = 1;

/// The value of a role's node.
#[derive(Serialize, Deserialize)]
pub struct StoredRole {
    version: i32,
    users: BTreeSet<String>,
    groups: BTreeSet<String>,
    deleted_users: BTreeSet<String>,
}

impl StoredRole {
    /// It is created with the first role. Below `/cluster`, it cannot collide with the nodes of
    /// applications that share the ensemble.
    pub const PARENT: &str = "/cluster/roles";

    /// A role's name is a valid segment.
    pub fn path(name: &str) -> String {
        format!("{}/{name}", Self::PARENT)
    }

    /// An unreadable role stays unreadable: as an empty one, it would lift its denials.
    pub fn encode(role: &Role) -> Vec<u8> {
        let Role { users, groups, deleted_users, is_unreadable } = role.clone();
        match is_unreadable {
            true => Vec::new(),
            false => encode(&Self { version: VERSION, users, groups, deleted_users }),
        }
    }

    /// Refuses later versions, which may have members of other kinds.
    pub fn decode(data: &[u8]) -> Result<Role, InvalidValue> {
        let Self { version, users, groups, deleted_users } = decode(data)?;
        if version != VERSION {
            return invalid_content(format!("unknown version {version}"));
        }
        Ok(Role { users, groups, deleted_users, is_unreadable: false })
    }
}

#[cfg(test)]
mod tests {
    use super::super::{DelegationToken, TreePath, access};
    use super::*;

    const RELEASED: &str = include_str!("../../../tests/released/role.json");

    #[test]
    fn a_released_role_is_read_and_written_back() {
        let role = StoredRole::decode(RELEASED.as_bytes()).unwrap();
        let members: Vec<String> = role.members().map(|member| member.to_string()).collect();
        assert_eq!(members, ["Group:/eng/ops", "User:CN=app,O=Example", "User:alice"]);
        assert!(role.deleted_users.contains("bob"));
        assert_eq!(StoredRole::encode(&role), RELEASED.trim_end().as_bytes());
        let path = StoredRole::path("ops");
        assert_eq!(TreePath::parse(&path), Some(TreePath::Role("ops".to_owned())));
        assert_eq!(TreePath::parse(StoredRole::PARENT), None);
        assert_eq!(access::node_acl(&path), access::node_acl("/kafka-acl/Topic/t"));
    }

    #[test]
    fn a_doubtful_value_is_not_read_as_an_empty_role() {
        let later = RELEASED.replace("\"version\":1", "\"version\":2");
        for text in ["", "{}", r#"{"version":1}"#, &later] {
            assert!(StoredRole::decode(text.as_bytes()).is_err(), "{text}");
        }
        assert!(StoredRole::decode(&StoredRole::encode(&Role::unreadable())).is_err());
    }

    #[test]
    fn a_released_token_says_that_its_owner_has_no_groups() {
        let stored = include_str!("../../../tests/released/token-without-groups.json");
        let token = DelegationToken::decode(stored.as_bytes()).unwrap();
        assert!(token.has_no_groups);
        assert_eq!(token.encode(), stored.trim_end().as_bytes());
    }
}
