//! The operations and resources of authorization. Handlers call
//! [`Context::is_authorized`](super::context::Context::is_authorized) before each side effect and
//! for each resource in a request. An authorizer will be added behind that function.

pub use ottla_common::acl::AclOperation as Operation;

/// The error message of the ACL APIs.
pub const NO_AUTHORIZER: &str = "No Authorizer is configured.";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    Cluster,
    Topic(&'a str),
    Group(&'a str),
    TransactionalId(&'a str),
    /// By the token's ID.
    DelegationToken(&'a str),
    /// The owner of delegation tokens, as a whole principal: `User:alice`.
    User(&'a str),
}

/// Encodes operations as the bit set that responses contain.
const fn bits(operations: &[Operation]) -> i32 {
    let mut set = 0;
    let mut rest = operations;
    while let [operation, others @ ..] = rest {
        set |= 1 << *operation as i32;
        rest = others;
    }
    set
}

/// All operations on topics.
pub const TOPIC_OPERATIONS: i32 = bits(&[
    Operation::Read,
    Operation::Write,
    Operation::Create,
    Operation::Delete,
    Operation::Alter,
    Operation::Describe,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
]);

/// All operations on groups.
pub const GROUP_OPERATIONS: i32 = bits(&[
    Operation::Read,
    Operation::Delete,
    Operation::Describe,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
]);

/// All operations on the cluster.
pub const CLUSTER_OPERATIONS: i32 = bits(&[
    Operation::Create,
    Operation::Alter,
    Operation::Describe,
    Operation::ClusterAction,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
    Operation::IdempotentWrite,
]);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sets_are_those_that_kafka_gives_without_an_authorizer() {
        assert_eq!((TOPIC_OPERATIONS, CLUSTER_OPERATIONS), (3576, 8096));
        assert_eq!(GROUP_OPERATIONS, 3400);
    }
}
