//! The znodes of Kafka's ACLs: one for each resource pattern, with all of its entries.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use super::{InvalidValue, decode, encode, invalid_content};
use crate::acl::{
    AclEntry, AclOperation, HostPattern, PatternType, Permission, ResourcePattern, ResourceType,
    UnknownName, WILDCARD_PRINCIPAL,
};

/// The entries of one resource pattern.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourceAcls(pub Vec<AclEntry>);

/// [`ResourceAcls`] in Kafka's JSON.
#[derive(Serialize, Deserialize)]
struct AclsJson {
    version: i32,
    acls: Vec<EntryJson>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct EntryJson {
    principal: String,
    permission_type: String,
    operation: String,
    host: String,
}

impl ResourceAcls {
    /// Stands in for a value that cannot be decoded. That may have held a denial, so this denies
    /// everything, until an administrator deletes its one entry.
    pub fn closed() -> Self {
        Self(vec![AclEntry {
            principal: WILDCARD_PRINCIPAL.to_owned(),
            host: HostPattern::any(),
            operation: AclOperation::All,
            permission: Permission::Deny,
        }])
    }

    /// The nodes above a pattern's node, parents first. They are created with the first ACL.
    pub fn parents(pattern: &ResourcePattern) -> Vec<String> {
        let path = Self::path(pattern);
        path.match_indices('/').skip(1).map(|(end, _)| path[..end].to_owned()).collect()
    }

    pub fn path(pattern: &ResourcePattern) -> String {
        let root = match pattern.pattern_type {
            PatternType::Literal => "/kafka-acl",
            PatternType::Prefixed => "/kafka-acl-extended/prefixed",
        };
        format!("{root}/{}/{}", pattern.resource_type, to_segment(&pattern.name))
    }

    /// The pattern whose node has these last two segments. Each pattern has exactly one path.
    pub(super) fn pattern(
        pattern_type: PatternType,
        resource_type: &str,
        segment: &str,
    ) -> Option<ResourcePattern> {
        let mut types = ResourceType::VALUES.iter().copied();
        let resource_type = types.find(|known| known.name() == resource_type)?;
        let name = from_segment(segment).filter(|name| !name.is_empty())?;
        (to_segment(&name) == segment).then_some(ResourcePattern {
            resource_type,
            pattern_type,
            name,
        })
    }

    pub fn encode(&self) -> Vec<u8> {
        let acls = self.0.iter().map(|entry| EntryJson {
            principal: entry.principal.clone(),
            permission_type: entry.permission.name().to_owned(),
            operation: entry.operation.name().to_owned(),
            host: entry.host.as_str().to_owned(),
        });
        encode(&AclsJson { version: 1, acls: acls.collect() })
    }

    /// A node without data has no entries, as in Kafka.
    pub fn decode(data: &[u8]) -> Result<Self, InvalidValue> {
        if data.is_empty() {
            return Ok(Self::default());
        }
        let entries = decode::<AclsJson>(data)?.acls.into_iter().map(|json| {
            Ok::<_, UnknownName>(AclEntry {
                principal: json.principal,
                host: HostPattern::new(json.host),
                operation: json.operation.parse()?,
                permission: json.permission_type.parse()?,
            })
        });
        let entries: Result<_, _> = entries.collect();
        entries.map(Self).or_else(|error| invalid_content(error.to_string()))
    }
}

/// The byte that `text` begins with in percent-encoding.
fn escaped_byte(text: &[u8]) -> Option<u8> {
    let [b'%', high, low, ..] = text else { return None };
    let digit = |byte: &u8| b"0123456789ABCDEF".iter().position(|digit| digit == byte);
    u8::try_from(digit(high)? * 16 + digit(low)?).ok()
}

/// Kafka uses the name as it is, and so cannot store some. This percent-encodes only what a path
/// cannot hold and what would read as an escape.
fn to_segment(name: &str) -> String {
    let mut segment = String::with_capacity(name.len());
    for (at, letter) in name.char_indices() {
        let needs_escape = match letter {
            '.' => matches!(name, "." | ".."),
            '%' => escaped_byte(&name.as_bytes()[at..]).is_some(),
            // ZooKeeper forbids these ranges and control characters in a path.
            '/' | '\u{e000}'..='\u{f8ff}' | '\u{fff0}'.. => true,
            _ => letter.is_control(),
        };
        if needs_escape {
            for byte in letter.encode_utf8(&mut [0; 4]).bytes() {
                let _ = write!(segment, "%{byte:02X}");
            }
        } else {
            segment.push(letter);
        }
    }
    segment
}

fn from_segment(segment: &str) -> Option<String> {
    let (mut name, mut rest) = (Vec::with_capacity(segment.len()), segment.as_bytes());
    while let Some(first) = rest.first() {
        let (byte, size) = escaped_byte(rest).map_or((*first, 1), |byte| (byte, 3));
        name.push(byte);
        rest = &rest[size..];
    }
    String::from_utf8(name).ok()
}

#[cfg(test)]
mod tests {
    use super::super::TreePath;
    use super::*;

    #[test]
    fn acl_paths_are_those_of_kafka_and_hold_any_name() {
        let all = ResourcePattern::literal(ResourceType::TransactionalId, "*");
        assert_eq!(ResourceAcls::path(&all), "/kafka-acl/TransactionalId/*");
        let prefixed = ResourcePattern::prefixed(ResourceType::Group, "100% a");
        assert_eq!(ResourceAcls::path(&prefixed), "/kafka-acl-extended/prefixed/Group/100% a");
        assert_eq!(ResourceAcls::parents(&all), ["/kafka-acl", "/kafka-acl/TransactionalId"]);
        for name in ["*", "a/b", "a%2Fb", "%/", "%2%", "..", "a\nb", "é🦀"] {
            let pattern = ResourcePattern::prefixed(ResourceType::Group, name);
            let parsed = TreePath::parse(&ResourceAcls::path(&pattern));
            assert_eq!(parsed, Some(TreePath::Acls(pattern)));
        }
    }

    #[test]
    fn acl_values_are_those_of_kafka() {
        let text = concat!(
            r#"{"version":1,"acls":[{"principal":"User:alice","permissionType":"Allow","#,
            r#""operation":"DescribeConfigs","host":"*"}]}"#
        );
        assert_eq!(ResourceAcls::decode(text.as_bytes()).unwrap().encode(), text.as_bytes());
        assert!(ResourceAcls::decode(text.replace("Allow", "Maybe").as_bytes()).is_err());
    }
}
