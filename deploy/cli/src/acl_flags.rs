//! The flags that name resources and operations, and the ACLs that they stand for. `ottla acls` and
//! `kafka-acls` share them.

use clap::Args;
use ottla_common::acl::{AclOperation, CLUSTER_NAME, ResourceType};

use crate::output::misuse;

#[derive(Args, Debug, Default)]
pub(crate) struct ResourceArguments {
    /// A topic, or * for all; can be repeated.
    #[arg(long, value_name = "NAME")]
    pub topic: Vec<String>,
    /// A group, or * for all; can be repeated.
    #[arg(long, value_name = "ID")]
    pub group: Vec<String>,
    /// The cluster.
    #[arg(long)]
    pub cluster: bool,
    /// A transactional ID, or * for all; can be repeated.
    #[arg(long, value_name = "ID")]
    pub transactional_id: Vec<String>,
    /// A delegation token, or * for all; can be repeated.
    #[arg(long, value_name = "ID")]
    pub delegation_token: Vec<String>,
    /// A user as the owner of delegation tokens, such as User:alice; can be repeated.
    #[arg(long, value_name = "PRINCIPAL")]
    pub user_principal: Vec<String>,
}

pub(crate) type Resource<'a> = (ResourceType, &'a str);

impl ResourceArguments {
    pub(crate) fn named(&self) -> Vec<Resource<'_>> {
        let lists = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
            (ResourceType::DelegationToken, &self.delegation_token),
            (ResourceType::User, &self.user_principal),
        ];
        let named = lists.into_iter();
        let named = named.flat_map(|(kind, names)| names.iter().map(move |name| (kind, &**name)));
        named.chain(self.cluster.then_some((ResourceType::Cluster, CLUSTER_NAME))).collect()
    }
}

#[derive(Args, Debug, Default)]
pub(crate) struct OperationArguments {
    /// Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs, ClusterAction,
    /// IdempotentWrite, CreateTokens, DescribeTokens, TwoPhaseCommit or All; can be repeated.
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["producer", "consumer"])]
    pub operation: Vec<AclOperation>,
    /// What a producer needs: Write, Describe and Create on topics, Write and Describe on
    /// transactional IDs.
    #[arg(long, requires = "topic")]
    pub producer: bool,
    /// What a consumer needs: Read and Describe on topics, Read on groups.
    #[arg(long, requires = "topic", requires = "group")]
    pub consumer: bool,
}

impl OperationArguments {
    pub(crate) fn is_empty(&self) -> bool {
        self.operation.is_empty() && !self.producer && !self.consumer
    }

    /// What --producer and --consumer need on a resource of this type.
    pub(crate) fn of_roles(&self, resource_type: ResourceType) -> Vec<AclOperation> {
        use AclOperation::{Create, Describe, Read, Write};
        let (of_producer, of_consumer): (&[_], &[_]) = match resource_type {
            ResourceType::Topic => (&[Write, Describe, Create], &[Read, Describe]),
            ResourceType::TransactionalId => (&[Write, Describe], &[]),
            ResourceType::Group => (&[], &[Read]),
            _ => (&[], &[]),
        };
        let of_producer = of_producer.iter().filter(|_| self.producer);
        of_producer.chain(of_consumer.iter().filter(|_| self.consumer)).copied().collect()
    }

    /// The operations on a resource of this type; empty if no flag names any.
    ///
    /// # Errors
    /// If an ACL for the resource would have no effect.
    pub(crate) fn on(&self, resource_type: ResourceType) -> anyhow::Result<Vec<AclOperation>> {
        let mut operations = self.operation.clone();
        operations.extend(self.of_roles(resource_type));
        operations.sort();
        operations.dedup();
        if operations.is_empty() && !self.is_empty() {
            let role = if self.producer { "--producer" } else { "--consumer" };
            return Err(misuse(format!(
                "{role} grants nothing on a resource of type {resource_type}: leave it out, or use \
                 --operation"
            )));
        }
        operations.iter().try_for_each(|operation| check_operation(*operation, resource_type))?;
        Ok(operations)
    }
}

pub(crate) fn check_operation(
    operation: AclOperation,
    resource_type: ResourceType,
) -> anyhow::Result<()> {
    let known = resource_type.operations();
    if operation == AclOperation::All || known.contains(&operation) {
        return Ok(());
    }
    let known: Vec<&str> = known.iter().map(|operation| operation.name()).collect();
    Err(misuse(format!(
        "a resource of type {resource_type} has no operation {operation}, only {}",
        known.join(", ")
    )))
}

/// The values for filters: each item, or one `None` if there are no items.
pub(crate) fn or_all<T>(items: impl IntoIterator<Item = T>) -> Vec<Option<T>> {
    let items: Vec<Option<T>> = items.into_iter().map(Some).collect();
    if items.is_empty() { vec![None] } else { items }
}
