//! The configs of the authorizer and of the audit log. In Kafka the former belong to the authorizer
//! plug-in, not the broker, so DescribeConfigs includes them only if they are set.
//!
//! The tables are the only definition of a key: parsing, DescribeConfigs and the manual use them,
//! and a key that is in none is unknown. A row is `Type "name" = default, valid values, how it can
//! be updated, effect: "description"`. The effect is `Works`, or a constant of [`super::effect`]
//! that says why the key is ignored or refused.

use super::Valid::*;
use super::config_keys;

config_keys! {
    pub const AUTHORIZER: OttlaOptional;

    Boolean "allow.everyone.if.no.acl.found" = "false", Any, ReadOnly, Works:
        "Whether the authorizer allows everything on a resource that no ACL covers.";
    String "audit.log.file" = null, Any, ReadOnly, Works:
        "File to which changes and denials are appended as JSON lines. Off if not set.";
    String "super.users" = "", Any, ReadOnly, Works:
        "Principals whom the authorizer allows everything, such as User:admin;User:CN=ops.";
}
