//! The share sessions of a broker. A session holds the partitions that one member of a group
//! fetches here, so that requests name only changes. Its epoch counts the requests.
//!
//! A session belongs to the connection that opened it, and ends with it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use ottla_protocol::ErrorCode;

use crate::limits::SESSION_PARTITIONS_MAX;
use crate::refusal::Refusal;
use crate::state::PartitionId;

/// The epoch of the request that opens a session.
pub const INITIAL_EPOCH: i32 = 0;
/// The epoch of the request that closes it.
pub const FINAL_EPOCH: i32 = -1;

const NOT_FOUND: Refusal =
    Refusal::new(ErrorCode::ShareSessionNotFound, "The share session was not found.");
const TOO_LARGE: Refusal =
    Refusal::new(ErrorCode::InvalidRequest, "The share session has too many partitions.");

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub group_id: Arc<str>,
    pub member_id: Arc<str>,
}

/// A session as one request sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionView {
    /// Tells the session from a later one of the same member.
    pub id: u64,
    /// In the order in which to fetch them. Another one comes first each time, so that none
    /// starves.
    pub partitions: Vec<PartitionId>,
}

#[derive(Debug)]
struct Session<C> {
    id: u64,
    connection: C,
    /// That of the next request.
    epoch: i32,
    partitions: BTreeSet<PartitionId>,
    rotation: usize,
}

/// `C` identifies a connection.
#[derive(Debug)]
pub struct Sessions<C> {
    /// By group, then by member. No group is empty.
    groups: HashMap<Arc<str>, HashMap<Arc<str>, Session<C>>>,
    count: usize,
    count_max: usize,
    next_id: u64,
}

impl<C> Sessions<C> {
    pub fn new(count_max: usize) -> Self {
        Self { groups: HashMap::new(), count: 0, count_max, next_id: 0 }
    }

    pub fn count(&self) -> usize {
        self.count
    }

    pub fn has_group(&self, group_id: &str) -> bool {
        self.groups.contains_key(group_id)
    }

    pub fn is_open(&self, member: &Member, id: u64) -> bool {
        let session = self.groups.get(&member.group_id).and_then(|it| it.get(&member.member_id));
        session.is_some_and(|session| session.id == id)
    }

    /// Opens a session, in place of the member's earlier one. The member keeps its locks.
    pub fn open(
        &mut self,
        member: &Member,
        connection: C,
        partitions: &[PartitionId],
    ) -> Result<SessionView, Refusal> {
        if partitions.len() > SESSION_PARTITIONS_MAX {
            return Err(TOO_LARGE);
        }
        if self.find(member).is_err() && self.count >= self.count_max {
            let message = "The broker has reached group.share.max.share.sessions.";
            return Err(Refusal::new(ErrorCode::ShareSessionLimitReached, message));
        }
        self.next_id += 1;
        let partitions = partitions.iter().copied().collect();
        let mut session =
            Session { id: self.next_id, connection, epoch: 1, partitions, rotation: 0 };
        let view = session.view();
        let members = self.groups.entry(member.group_id.clone()).or_default();
        self.count += usize::from(members.insert(member.member_id.clone(), session).is_none());
        Ok(view)
    }

    /// Continues a session with a ShareFetch.
    pub fn fetch(
        &mut self,
        member: &Member,
        epoch: i32,
        added: &[PartitionId],
        forgotten: &[PartitionId],
    ) -> Result<SessionView, Refusal> {
        let session = self.find(member)?;
        let new = added.iter().filter(|id| !session.partitions.contains(id)).count();
        if session.partitions.len() + new > SESSION_PARTITIONS_MAX {
            return Err(TOO_LARGE);
        }
        session.advance(epoch)?;
        session.partitions.extend(added);
        for id in forgotten {
            session.partitions.remove(id);
        }
        Ok(session.view())
    }

    /// Continues a session with a ShareAcknowledge, which cannot open one.
    pub fn acknowledge(&mut self, member: &Member, epoch: i32) -> Result<(), Refusal> {
        if epoch == INITIAL_EPOCH {
            let message = "Only a ShareFetch can open a share session.";
            return Err(Refusal::new(ErrorCode::InvalidShareSessionEpoch, message));
        }
        self.find(member)?.advance(epoch)
    }

    /// Ends a session. The caller releases the member's locks.
    pub fn close(&mut self, member: &Member) -> Result<(), Refusal> {
        let members = self.groups.get_mut(&member.group_id).ok_or(NOT_FOUND)?;
        members.remove(&member.member_id).ok_or(NOT_FOUND)?;
        if members.is_empty() {
            self.groups.remove(&member.group_id);
        }
        self.count -= 1;
        Ok(())
    }

    /// Ends the sessions of a connection. The caller releases the locks of the returned members.
    pub fn disconnect(&mut self, is_closed: impl Fn(&C) -> bool) -> Vec<Member> {
        let mut ended = Vec::new();
        self.groups.retain(|group_id, members| {
            let closed = members.extract_if(|_, session| is_closed(&session.connection));
            ended.extend(
                closed.map(|(member_id, _)| Member { group_id: group_id.clone(), member_id }),
            );
            !members.is_empty()
        });
        self.count -= ended.len();
        ended
    }

    fn find(&mut self, member: &Member) -> Result<&mut Session<C>, Refusal> {
        let members = self.groups.get_mut(&member.group_id);
        members.and_then(|members| members.get_mut(&member.member_id)).ok_or(NOT_FOUND)
    }
}

impl<C> Session<C> {
    fn advance(&mut self, epoch: i32) -> Result<(), Refusal> {
        if epoch != self.epoch {
            let message = "The share session expects another epoch.";
            return Err(Refusal::new(ErrorCode::InvalidShareSessionEpoch, message));
        }
        self.epoch = epoch.checked_add(1).unwrap_or(1);
        Ok(())
    }

    fn view(&mut self) -> SessionView {
        let mut partitions: Vec<PartitionId> = self.partitions.iter().copied().collect();
        let first = self.rotation % partitions.len().max(1);
        partitions.rotate_left(first);
        self.rotation = first + 1;
        SessionView { id: self.id, partitions }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::uuid::Uuid;

    use super::*;

    fn member(member_id: &str) -> Member {
        Member { group_id: "jobs".into(), member_id: member_id.into() }
    }

    fn ids(numbers: &[i32]) -> Vec<PartitionId> {
        let id = |partition: &i32| PartitionId { topic_id: Uuid([1; 16]), partition: *partition };
        numbers.iter().map(id).collect()
    }

    #[test]
    fn requests_count_up_and_partitions_take_turns() {
        let (mut sessions, one) = (Sessions::new(10), member("one"));
        assert_eq!(sessions.acknowledge(&one, 1), Err(NOT_FOUND));
        assert_eq!(sessions.open(&one, 7, &ids(&[0, 1, 2])).unwrap().partitions, ids(&[0, 1, 2]));
        assert_eq!(sessions.fetch(&one, 1, &[], &[]).unwrap().partitions, ids(&[1, 2, 0]));
        assert_eq!(sessions.acknowledge(&one, 2), Ok(()));
        for wrong in [0, 2, 4] {
            let refused = sessions.acknowledge(&one, wrong).unwrap_err();
            assert_eq!(refused.code, ErrorCode::InvalidShareSessionEpoch);
        }
        let changed = sessions.fetch(&one, 3, &ids(&[3]), &ids(&[0])).unwrap();
        assert_eq!(changed.partitions, ids(&[3, 1, 2]));
        sessions.find(&one).unwrap().epoch = i32::MAX;
        assert_eq!(sessions.acknowledge(&one, i32::MAX), Ok(()));
        assert_eq!(sessions.acknowledge(&one, 1), Ok(()));
        assert_eq!((sessions.close(&one), sessions.close(&one)), (Ok(()), Err(NOT_FOUND)));
        assert!(!sessions.has_group("jobs"));
    }

    #[test]
    fn a_session_ends_with_its_own_connection_and_makes_room() {
        let (mut sessions, one, two) = (Sessions::new(1), member("one"), member("two"));
        let old = sessions.open(&one, 7, &[]).unwrap();
        let refused = sessions.open(&two, 9, &[]).unwrap_err();
        assert_eq!(refused.code, ErrorCode::ShareSessionLimitReached);
        let new = sessions.open(&one, 8, &[]).unwrap();
        assert!(sessions.is_open(&one, new.id) && !sessions.is_open(&one, old.id));
        assert_eq!(sessions.disconnect(|connection| *connection == 7), []);
        assert_eq!(sessions.disconnect(|connection| *connection == 8), [one]);
        assert!(sessions.open(&two, 9, &[]).is_ok());
    }
}
