//! The enumerations of an ACL, with their wire codes and their names. They hold only values that a
//! stored ACL can have: a filter represents Kafka's `ANY` as `None`.

use std::fmt;
use std::str::FromStr;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown {what} {given:?}: use one of {known}")]
pub struct UnknownName {
    what: &'static str,
    given: String,
    known: String,
}

/// Compares without regard to letter case, `-` and `_`.
fn is_same_name(name: &str, given: &str) -> bool {
    let letters = given.bytes().filter(|byte| !matches!(byte, b'-' | b'_'));
    let name = name.bytes().map(|byte| byte.to_ascii_lowercase());
    letters.map(|byte| byte.to_ascii_lowercase()).eq(name)
}

macro_rules! enumeration {
    ($type:ident, $what:literal { $($(#[$about:meta])* $name:ident = $code:literal,)* }) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $type {
            $($(#[$about])* $name = $code,)*
        }

        impl $type {
            pub const VALUES: &[Self] = &[$(Self::$name,)*];

            pub const fn code(self) -> i8 {
                self as i8
            }

            pub fn from_code(code: i8) -> Option<Self> {
                Self::VALUES.iter().copied().find(|value| value.code() == code)
            }

            /// The name in znodes and in command-line options, such as `DescribeConfigs`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }

            /// The name that Kafka's tools print, such as `DESCRIBE_CONFIGS`.
            pub fn constant_name(self) -> String {
                constant_name(self.name())
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.pad(self.name())
            }
        }

        impl FromStr for $type {
            type Err = UnknownName;

            fn from_str(given: &str) -> Result<Self, UnknownName> {
                let mut values = Self::VALUES.iter().copied();
                values.find(|value| is_same_name(value.name(), given)).ok_or_else(|| {
                    let known = [$(stringify!($name),)*].join(", ");
                    UnknownName { what: $what, given: given.to_owned(), known }
                })
            }
        }
    };
}

fn constant_name(name: &str) -> String {
    let mut constant = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !constant.is_empty() {
            constant.push('_');
        }
        constant.push(letter.to_ascii_uppercase());
    }
    constant
}

enumeration! {
    AclOperation, "operation" {
        All = 2,
        /// Fetch records, consume in a group, commit offsets.
        Read = 3,
        Write = 4,
        Create = 5,
        /// Delete topics, records or groups.
        Delete = 6,
        /// Change a topic's partitions, or the cluster's ACLs, users and replicas.
        Alter = 7,
        /// See that a resource exists.
        Describe = 8,
        /// Requests that only brokers send.
        ClusterAction = 9,
        DescribeConfigs = 10,
        AlterConfigs = 11,
        /// Get a producer ID.
        IdempotentWrite = 12,
        CreateTokens = 13,
        DescribeTokens = 14,
        TwoPhaseCommit = 15,
    }
}

enumeration! {
    ResourceType, "resource type" {
        Topic = 2,
        Group = 3,
        Cluster = 4,
        TransactionalId = 5,
        DelegationToken = 6,
        User = 7,
    }
}

enumeration! {
    PatternType, "pattern type" {
        Literal = 3,
        Prefixed = 4,
    }
}

enumeration! {
    Permission, "permission" {
        Deny = 2,
        Allow = 3,
    }
}

impl AclOperation {
    /// Whether an ACL that allows `self` also allows `asked`.
    pub fn allows(self, asked: Self) -> bool {
        let is_implied = match asked {
            Self::Describe => matches!(self, Self::Read | Self::Write | Self::Delete | Self::Alter),
            Self::DescribeConfigs => self == Self::AlterConfigs,
            _ => false,
        };
        is_implied || self.denies(asked)
    }

    /// Whether an ACL that denies `self` also denies `asked`. Only `All` covers other operations:
    /// denying `Read` does not deny `Describe`.
    pub(crate) fn denies(self, asked: Self) -> bool {
        self == asked || self == Self::All
    }
}

impl ResourceType {
    /// The operations that requests perform on resources of this type.
    pub const fn operations(self) -> &'static [AclOperation] {
        use AclOperation::*;
        match self {
            Self::Topic => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }
}
