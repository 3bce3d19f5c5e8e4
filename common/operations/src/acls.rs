//! Looks up ACLs by several filters, and the roles that they name.

use ottla_common::acl::{AclBinding, AclFilter};
use ottla_common::kafka_client::ClientError;
use ottla_common::principal::{GROUP, Principal, ROLE};
use ottla_common::role_requests::RoleListing;
use ottla_protocol::ErrorCode;

use ottla_client::admin::Admin;

/// The ACLs that any of the filters selects, sorted by resource.
pub async fn matching(
    admin: &Admin,
    filters: &[AclFilter],
) -> Result<Vec<AclBinding>, ClientError> {
    let mut acls = Vec::new();
    for filter in filters {
        acls.extend(admin.describe_acls(filter).await?);
    }
    acls.sort();
    acls.dedup();
    Ok(acls)
}

/// A broker that knows no roles decides as if there were none, and no groups.
pub async fn roles(admin: &Admin) -> Result<RoleListing, ClientError> {
    match admin.list_roles().await {
        Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => {
            Ok(RoleListing::default())
        }
        listing => listing,
    }
}

/// Whether a principal is a group or a role.
pub fn has_members(principal: &str) -> bool {
    matches!(principal.split_once(':'), Some((GROUP | ROLE, _)))
}

/// Why the ACLs of a principal would not apply on every broker now, with the remedy.
pub async fn obstacle(admin: &Admin, principal: &str) -> Result<Option<String>, ClientError> {
    if !has_members(principal) {
        return Ok(None);
    }
    match admin.list_roles().await {
        Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => {
            Ok(Some("a broker knows no groups and roles; it is too old, or not Ottla".to_owned()))
        }
        listing => Ok(listing?.obstacle(principal)),
    }
}

/// For a cluster without roles. There `Role:x` is the user of that name, as in release 0.1.0.
pub fn without_roles(mut acl: AclBinding) -> AclBinding {
    if acl.entry.principal.starts_with("Role:") {
        acl.entry.principal.insert_str(0, "User:");
    }
    acl
}

/// A warning if the principal is a user that was probably meant otherwise: as a group or a role,
/// as several users, or without its invisible characters.
pub fn lookalike(principal: &str) -> Option<String> {
    let name = principal.strip_prefix("User:")?;
    if let Some(flaw) = Principal::user(name).invisible_flaw() {
        return Some(flaw);
    }
    // The names of certificates have commas too.
    if name.contains(',') && !name.contains('=') {
        return Some(format!("{name:?} is taken as the name of one user; name several one by one"));
    }
    let (kind, _) = name.split_once(':')?;
    [GROUP, ROLE].iter().any(|known| known.eq_ignore_ascii_case(kind)).then(|| {
        format!(
            "{name:?} is taken as the name of a user. A group is written Group:NAME, and a role \
             Role:NAME, after \"ottla roles create\""
        )
    })
}

/// Warns of a user that has the name of a role, since the role was probably meant.
pub fn named_like_role(principal: &str, is_role: impl Fn(&str) -> bool) -> Option<String> {
    let name = principal.strip_prefix("User:").filter(|name| is_role(name))?;
    Some(format!(
        "{name:?} is taken as the name of a user, so the ACL does not apply to the members of the \
         role {name}. For the role, write Role:{name}"
    ))
}

/// Reads the name of a role: `admins`, or `Role:admins`.
pub fn parse_role(text: &str) -> Result<String, String> {
    let role = Principal::role(text.strip_prefix("Role:").unwrap_or(text));
    role.acl_flaw().map_or(Ok(role.name), Err)
}

/// Reads a member of a role: `alice`, `User:alice` or `Group:ops`.
pub fn parse_member(text: &str) -> Result<Principal, String> {
    let member = Principal::parse_any(text)?;
    member.member_flaw().map_or(Ok(member), Err)
}
