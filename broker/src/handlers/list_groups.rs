//! ListGroups (key 16), versions 0 to 5.
//!
//! Behaviour:
//! - Lists the groups for which this broker is the coordinator; tools ask all brokers. While some
//!   groups are loading: COORDINATOR_LOAD_IN_PROGRESS, since the list would be incomplete.
//! - Filters ignore case; an unknown state or type matches nothing.
//! - A client with Describe on the cluster sees all groups; any other sees those that it may
//!   describe. Hidden groups cause no error and are not audited as denials.
//!
//! Version notes: 3 flexible; 4 states (KIP-518); 5 types (KIP-848).
//!
//! Missing: nothing.

use std::collections::BTreeSet;

use ottla_groups::shard::ListedGroup;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::list_groups::response::ListedGroup as GroupResponse;
use ottla_protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};
use ottla_protocol::wire::KafkaString;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::groups::{Pending, reply_when_all};
use crate::network::{Close, Reply};

pub(crate) fn handle(context: Context, request: ListGroupsRequest) -> Result<Reply, Close> {
    let filters = [&request.states_filter, &request.types_filter].map(|words| Filter::new(words));
    let groups = &context.parts.groups;
    // Each partition of `__consumer_offsets` has its own shard of groups.
    let partitions = groups.partitions().into_iter();
    let looking = partitions.map(|partition| {
        let pending = groups.read(partition, |shard| {
            let mut listed = shard.list();
            listed.retain(|group| is_shown(&context, &filters, group));
            listed
        });
        ((), pending)
    });
    let looking: Vec<((), Pending<Vec<ListedGroup>>)> = looking.collect();
    reply_when_all(&context, looking, |seen| {
        let mut response = ListGroupsResponse::default();
        for ((), result) in seen {
            match result {
                Ok(listed) => response.groups.extend(listed.into_iter().map(row)),
                // Another broker has become the coordinator; the tool asks it too.
                Err(ErrorCode::NotCoordinator) => {}
                Err(error) => {
                    let error_code = error.code();
                    return ListGroupsResponse { error_code, ..ListGroupsResponse::default() };
                }
            }
        }
        response
    })
}

/// Lower-case words, one of which must match; an empty filter matches everything.
struct Filter(BTreeSet<String>);

impl Filter {
    fn new(words: &[KafkaString]) -> Self {
        Self(words.iter().map(|word| word.to_ascii_lowercase()).collect())
    }

    fn passes(&self, text: &str) -> bool {
        self.0.is_empty() || self.0.contains(&text.to_ascii_lowercase())
    }
}

fn is_shown(context: &Context, [states, types]: &[Filter; 2], group: &ListedGroup) -> bool {
    states.passes(group.state)
        && types.passes(group.kind)
        && (context.is_authorized_unaudited(Operation::Describe, Resource::Cluster)
            || context.is_authorized_unaudited(Operation::Describe, Resource::Group(&group.id)))
}

fn row(group: ListedGroup) -> GroupResponse {
    GroupResponse {
        group_id: (&*group.id).into(),
        protocol_type: group.protocol_type.as_str().into(),
        group_state: group.state.into(),
        group_type: group.kind.into(),
        ..GroupResponse::default()
    }
}
