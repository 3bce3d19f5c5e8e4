//! The typed configs of the authorizer and of the audit log.

use std::path::PathBuf;

use ottla_common::acl::AclPolicy;
use ottla_common::audit::AuditKind;

use super::{Problem, Read};
use crate::config::typed_values::TypedValues as _;

/// Kafka's authorizers for KRaft and for ZooKeeper mode, and the latter's older name. They decide
/// alike.
const CLASSES: [&str; 3] = [
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

const EVENTS: &str = "audit.log.events";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthorizationConfig {
    /// Whether `authorizer.class.name` is set.
    pub is_enabled: bool,
    pub policy: AclPolicy,
    /// `audit.log.file`.
    pub audit_log_file: Option<PathBuf>,
    pub audit_log_events: Vec<AuditKind>,
}

impl AuthorizationConfig {
    pub(super) fn read(read: &Read<'_>) -> Self {
        let super_users = AclPolicy::parse_super_users(&read.text("super.users"));
        let super_users = super_users.map_err(|reason| Problem::new("super.users", reason));
        let events = read.list(EVENTS);
        let events: Vec<_> = events.iter().filter_map(|name| AuditKind::from_name(name)).collect();
        read.checked(check_events(read, &events));
        Self {
            is_enabled: read.checked(is_enabled(read)),
            policy: AclPolicy {
                super_users: read.checked(super_users),
                allow_if_no_acl: read.boolean("allow.everyone.if.no.acl.found"),
            },
            audit_log_file: read.optional("audit.log.file").map(PathBuf::from),
            audit_log_events: events,
        }
    }

    /// A warning for each super user that is probably not who was meant.
    pub(super) fn warnings(&self) -> Vec<String> {
        let flaws = self.policy.super_users.iter().filter_map(|user| {
            let is_list = user.name.split(',').skip(1).any(|part| part.trim().starts_with("User:"));
            let of_list = || format!("{:?} is one user; semicolons separate several", user.name);
            user.flaw().or_else(|| is_list.then(of_list))
        });
        flaws.map(|flaw| format!("super.users: {flaw}")).collect()
    }
}

/// Refuses the optional events where they would never be written.
fn check_events(read: &Read<'_>, events: &[AuditKind]) -> Result<(), Problem> {
    let has_access = events.contains(&AuditKind::Access);
    let is_set = |key| read.optional(key).is_some();
    if (has_access || events.contains(&AuditKind::Login)) && !is_set("audit.log.file") {
        return Err(Problem::new(EVENTS, "needs audit.log.file"));
    }
    if has_access && !is_set("authorizer.class.name") {
        return Err(Problem::new(EVENTS, "access needs authorizer.class.name"));
    }
    Ok(())
}

fn is_enabled(read: &Read<'_>) -> Result<bool, Problem> {
    let key = "authorizer.class.name";
    match read.optional(key) {
        Some(class) if !CLASSES.contains(&class.as_str()) => {
            let reason = format!(
                "Ottla loads no Java classes, so clients could do what {class} forbids; use {} for \
                 Kafka's ACLs",
                CLASSES[0]
            );
            Err(Problem::new(key, reason))
        }
        class => Ok(class.is_some()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::BrokerConfig;

    #[test]
    fn the_older_name_of_kafkas_authorizer_enforces_acls() {
        let class = ("authorizer.class.name", "kafka.security.auth.SimpleAclAuthorizer");
        let config = BrokerConfig::from_properties([("node.id", "1"), ("log.dirs", "/d"), class]);
        assert!(config.unwrap().authorization.is_enabled);
    }

    #[test]
    fn a_path_of_group_claims_that_could_match_nothing_is_refused() {
        let read = |paths| {
            BrokerConfig::from_properties([
                ("node.id", "1"),
                ("log.dirs", "/data"),
                ("listeners", "PLAINTEXT://:1,SASL_PLAINTEXT://:2"),
                ("sasl.enabled.mechanisms", "OAUTHBEARER"),
                ("sasl.oauthbearer.jwks.endpoint.url", "file:/keys"),
                ("sasl.oauthbearer.expected.audience", "ottla"),
                ("sasl.oauthbearer.expected.issuer", "issuer"),
                ("listener.name.sasl_plaintext.sasl.oauthbearer.groups.claim.names", paths),
            ])
        };
        let config = read("$.groups, a.b").unwrap();
        assert_eq!(config.sasl.listeners["SASL_PLAINTEXT"].group_claims(), ["groups", "a.b"]);
        assert!(!read("").unwrap().sasl.reads_groups());
        assert!(read("$.groups[*]").is_err() && read("\"groups\"").is_err());
        assert!(read("groups;roles").is_err() && read("groups roles").is_err());
    }

    #[test]
    fn a_super_user_that_no_client_can_be_draws_a_warning() {
        for (users, advice) in [
            ("team:bob", Some("User:team:bob")),
            ("User:a, User:b", Some("semicolons")),
            ("User:CN=a,O=b;User:team:bob", None),
        ] {
            let config = BrokerConfig::from_properties([
                ("node.id", "1"),
                ("log.dirs", "/data"),
                ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer"),
                ("super.users", users),
            ]);
            let warnings = config.unwrap().warnings.concat();
            assert_eq!(warnings.contains("super.users: "), advice.is_some(), "{warnings}");
            assert!(warnings.contains(advice.unwrap_or_default()), "{warnings}");
        }
    }
}
