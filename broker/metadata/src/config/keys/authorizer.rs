//! The configs of the authorizer and of the audit log, and our own for OAuth. Kafka's broker knows
//! none of them (its authorizer is a plug-in), so DescribeConfigs includes them only if set.

use super::Valid::*;
use super::config_keys;

config_keys! {
    pub(crate) const AUTHORIZER: OttlaOptional;

    Boolean "allow.everyone.if.no.acl.found" = "false", Any, ReadOnly, Works:
        "Whether the authorizer allows everything on a resource that no ACL covers.";
    List "audit.log.events" = "change,denial,login_failure",
        ListOf(&["change", "denial", "login_failure", "login", "access"]), ReadOnly, Works:
        "Events to audit. login means successful authentications; access means allowed requests.";
    String "audit.log.file" = null, Any, ReadOnly, Works:
        "File that records changes, denials and authentications as JSON lines. Off if not set.";
    List "sasl.oauthbearer.groups.claim.names" = "", Any, ReadOnly, Works:
        "Claims of an OAuth token that hold its groups, such as groups or realm_access.roles.";
    Boolean "sasl.oauthbearer.groups.claim.required" = "false", Any, ReadOnly, Works:
        "Whether an OAuth token is refused unless it has each claim that holds groups.";
    String "sasl.oauthbearer.jwks.endpoint.ca.location" = null, Any, ReadOnly, Works:
        "PEM file with the CA of the OAuth provider's certificate; by default the system's roots.";
    String "sasl.oauthbearer.jwks.endpoint.token.location" = null, Any, ReadOnly, Works:
        "File with a bearer token for fetching the OAuth provider's keys, as Kubernetes needs.";
    String "sasl.oauthbearer.sub.fallback.claim.name" = null, Any, ReadOnly, Works:
        "Claim that names the user of an OAuth token without sasl.oauthbearer.sub.claim.name.";
    String "sasl.oauthbearer.sub.fallback.prefix" = null, Any, ReadOnly, Works:
        "Text before each name from the fallback claim, which needs one.";
    String "super.users" = "", Any, ReadOnly, Works:
        "Principals whom the authorizer allows everything, such as User:admin;User:CN=ops.";
}
