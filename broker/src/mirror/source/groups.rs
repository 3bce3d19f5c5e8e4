//! Reads the groups that one broker of a source coordinates, with their committed offsets.

use std::collections::BTreeMap;

use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::TopicPartition;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_groups::DescribeGroupsRequest;
use ottla_protocol::messages::list_groups::ListGroupsRequest;
use ottla_protocol::messages::offset_fetch::OffsetFetchRequest;
use ottla_protocol::messages::offset_fetch::request::OffsetFetchRequestGroup;

/// ListGroups has the groups' states from this version on.
const STATES_FROM: i16 = 4;

/// The versions of OffsetFetch with `require_stable`, and with several groups by topic name.
const STABLE_FROM: i16 = 7;
const BATCHED: i16 = 8;

/// Groups in one request, or requests in flight where each has one.
const GROUPS_AT_ONCE: usize = 50;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::mirror) struct SourceOffset {
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::mirror) struct SourceGroup {
    pub has_members: bool,
    /// A share group has no committed offsets.
    pub is_share_group: bool,
    /// Without those that an open transaction may change.
    pub offsets: BTreeMap<TopicPartition, SourceOffset>,
}

pub(in crate::mirror) type SourceGroups = BTreeMap<String, SourceGroup>;

/// The states are read before the offsets: a group that shows no members has its final offsets.
pub(in crate::mirror) async fn read(
    connection: &Connection,
    is_wanted: &(dyn Fn(&str) -> bool + Sync),
) -> Result<SourceGroups, ClientError> {
    let has_members =
        |state: &str| !["Empty", "Dead"].iter().any(|it| it.eq_ignore_ascii_case(state));
    let listed = connection.send(&ListGroupsRequest::default()).await?;
    check("listing groups", listed.error_code)?;
    let mut groups = SourceGroups::new();
    for group in listed.groups.iter().filter(|group| is_wanted(&group.group_id)) {
        let has_members = has_members(&group.group_state);
        let is_share_group = group.group_type.eq_ignore_ascii_case("share");
        let found = SourceGroup { has_members, is_share_group, ..Default::default() };
        groups.insert(group.group_id.to_string(), found);
    }
    let names: Vec<String> = groups.keys().cloned().collect();
    for names in names.chunks(GROUPS_AT_ONCE) {
        if connection.version_of::<ListGroupsRequest>(i16::MAX)? < STATES_FROM {
            let asked = names.iter().map(|name| name.as_str().into()).collect();
            let request = DescribeGroupsRequest { groups: asked, ..Default::default() };
            for described in connection.send(&request).await?.groups {
                check("describing a group", described.error_code)?;
                if let Some(group) = groups.get_mut(described.group_id.as_str()) {
                    group.has_members = has_members(&described.group_state);
                }
            }
        }
        match connection.version_of::<OffsetFetchRequest>(BATCHED)? {
            BATCHED => read_batch(connection, names, &mut groups).await?,
            version => read_each(connection, version, names, &mut groups).await?,
        }
    }
    Ok(groups)
}

async fn read_batch(
    connection: &Connection,
    names: &[String],
    groups: &mut SourceGroups,
) -> Result<(), ClientError> {
    let asked = names.iter().map(|name| OffsetFetchRequestGroup {
        group_id: name.as_str().into(),
        topics: None,
        ..OffsetFetchRequestGroup::default()
    });
    let request =
        OffsetFetchRequest { groups: asked.collect(), require_stable: true, ..Default::default() };
    for answer in connection.dispatch(BATCHED, &request).await?.await?.groups {
        check("fetching a group's offsets", answer.error_code)?;
        let Some(group) = groups.get_mut(answer.group_id.as_str()) else { continue };
        for topic in &answer.topics {
            for found in topic.partitions.iter().filter(|found| found.error_code == 0) {
                let name = TopicPartition::new(topic.name.as_str(), found.partition_index);
                let (offset, epoch) = (found.committed_offset, found.committed_leader_epoch);
                group.add(name, offset, epoch, found.metadata.as_deref());
            }
        }
    }
    Ok(())
}

async fn read_each(
    connection: &Connection,
    version: i16,
    names: &[String],
    groups: &mut SourceGroups,
) -> Result<(), ClientError> {
    let mut pending = Vec::new();
    for name in names {
        let request = OffsetFetchRequest {
            group_id: name.as_str().into(),
            topics: None,
            require_stable: version >= STABLE_FROM,
            ..OffsetFetchRequest::default()
        };
        pending.push((name, connection.dispatch(version, &request).await?));
    }
    for (name, answer) in pending {
        let answer = answer.await?;
        check("fetching a group's offsets", answer.error_code)?;
        let Some(group) = groups.get_mut(name) else { continue };
        for topic in &answer.topics {
            for found in topic.partitions.iter().filter(|found| found.error_code == 0) {
                let name = TopicPartition::new(topic.name.as_str(), found.partition_index);
                let (offset, epoch) = (found.committed_offset, found.committed_leader_epoch);
                group.add(name, offset, epoch, found.metadata.as_deref());
            }
        }
    }
    Ok(())
}

impl SourceGroup {
    fn add(&mut self, name: TopicPartition, offset: i64, leader_epoch: i32, text: Option<&str>) {
        if offset >= 0 {
            let metadata = text.unwrap_or_default().to_owned();
            self.offsets.insert(name, SourceOffset { offset, leader_epoch, metadata });
        }
    }
}

/// A group that is gone, of another kind, or hidden from the link's login has no offsets to copy.
fn check(subject: &str, code: i16) -> Result<(), ClientError> {
    match ErrorCode::from_code(code) {
        ErrorCode::GroupIdNotFound | ErrorCode::GroupAuthorizationFailed => Ok(()),
        code => ClientError::check(|| subject.to_owned(), code, None::<&str>),
    }
}
