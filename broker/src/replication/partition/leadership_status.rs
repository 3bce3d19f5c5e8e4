//! Whether this broker still leads a partition: proven by its session with the coordinators or,
//! without one, by its followers (see [`succession`](crate::replication::leadership::succession)).

use ottla_common::clock::monotonic_ms;
use ottla_common::types::BrokerId;
use ottla_protocol::error_code::ErrorCode;

use super::{ACKS_ALL, Partition, Role, check_epoch};
use crate::replication::leadership::succession::{LeadershipStatus, Successor};

impl Partition {
    /// Whether this broker leads the partition and can prove that no other broker does.
    pub(crate) fn leads_for_sure(&self) -> bool {
        self.leadership_status(&self.role.read()) == LeadershipStatus::Certain
    }

    /// The certainty of this broker's leadership; [`LeadershipStatus::Replaced`] if it does not
    /// lead.
    pub(super) fn leadership_status(&self, role: &Role) -> LeadershipStatus {
        let Role::Leader { leader_epoch, broker_epoch, leadership, .. } = role else {
            return LeadershipStatus::Replaced;
        };
        let mut leadership = leadership.lock();
        // The lease holds while the session is certainly alive.
        if leadership.successor().is_none() && (self.replica.shared.lease)(*broker_epoch) {
            leadership.end_doubt();
            return LeadershipStatus::Certain;
        }
        let followed_at_ms = |replica| self.watchers().followed_at_ms(replica, *leader_epoch);
        leadership.status(monotonic_ms(), self.replica.settings(), followed_at_ms)
    }

    /// Checks that this broker may append records with these `acks`. Returns
    /// [`ErrorCode::NotLeaderOrFollower`] if not, so that the client looks up the leader again.
    pub(super) fn check_takes(&self, role: &Role, acks: i16) -> Result<(), ErrorCode> {
        match self.leadership_status(role) {
            LeadershipStatus::Certain => Ok(()),
            // Safe: these records are committed only if no other broker leads.
            LeadershipStatus::Doubtful if acks == ACKS_ALL => Ok(()),
            LeadershipStatus::Doubtful | LeadershipStatus::Replaced => {
                Err(ErrorCode::NotLeaderOrFollower)
            }
        }
    }

    /// Checks that followers with this leader epoch may fetch here. They may even while the
    /// leadership is in doubt, since their fetches are what resolves the doubt.
    pub(super) fn check_leads(&self, current_leader_epoch: i32) -> Result<(), ErrorCode> {
        let role = self.role.read();
        check_epoch(role.leader_epoch(), current_leader_epoch)?;
        match &*role {
            Role::Leader { leadership, .. } if leadership.lock().successor().is_none() => Ok(()),
            _ => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// Ends this leadership because a replica reported a later leader epoch. Waiting clients get an
    /// error, so that they look up the new leader.
    pub fn step_aside(&self, replica: BrokerId, successor: Successor) {
        let is_news = match &*self.role.read() {
            Role::Leader { leadership, .. } => leadership.lock().step_aside(replica, successor),
            Role::Follower { .. } => false,
        };
        if is_news {
            let (partition, leader_epoch) = (self.topic_partition(), successor.leader_epoch);
            tracing::debug!(%partition, leader_epoch, "another leader was elected");
            self.watchers().leadership_ended();
        }
    }

    /// The leader epoch and leader of the current role. Ignores a later election that only a
    /// replica has reported: see [`Self::successor`].
    pub fn elected(&self) -> Successor {
        match &*self.role.read() {
            Role::Leader { leader_epoch, .. } => {
                let leader = Some(self.replica.shared.broker_id);
                Successor { leader_epoch: *leader_epoch, leader }
            }
            Role::Follower { leader_epoch, leader, .. } => {
                Successor { leader_epoch: *leader_epoch, leader: *leader }
            }
        }
    }

    /// The election that ended this broker's leadership, if the metadata image does not show it
    /// yet.
    pub fn successor(&self) -> Option<Successor> {
        match &*self.role.read() {
            Role::Leader { leadership, .. } => leadership.lock().successor(),
            Role::Follower { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use ottla_common::types::BrokerEpoch;
    use ottla_protocol::records::{BatchBuilder, BatchOptions};
    use tokio::time::Instant;

    use super::*;
    use crate::replication::follower_session::{FollowerSession, Position};
    use crate::replication::leadership::IsrRound;
    use crate::replication::partition::{AppendRequest, Isolation, Verification};
    use crate::replication::tests::{leased, led_for_two};

    const FOLLOWER: BrokerId = BrokerId(2);

    /// A leader without a coordinator session, and the session of its follower, which follows in
    /// the given leader epoch.
    fn cut_off(
        folder: &tempfile::TempDir,
        current_leader_epoch: i32,
    ) -> (Arc<Partition>, Arc<FollowerSession>) {
        let partition = leased(folder, Arc::new(|_| false));
        partition.apply(&led_for_two(), Some(BrokerEpoch(0))).unwrap();
        let session = FollowerSession::new(FOLLOWER, 7);
        let position = Position {
            current_leader_epoch,
            fetch_offset: 0,
            last_fetched_epoch: -1,
            max_bytes: 9,
        };
        let listed = ((partition.topic_id(), 0), position, Ok(Arc::clone(&partition)));
        session.begin(0, vec![listed], &[]).unwrap();
        (partition, session)
    }

    fn append(partition: &Partition, acks: i16) -> Result<i64, ErrorCode> {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(1, None, Some(b"v"), &[]).unwrap();
        let (records, verification) = (builder.build().unwrap(), Verification::NotNeeded);
        let request = AppendRequest { records, acks, verification, may_reuse_sequence: false };
        partition.append(request).map(|done| done.base_offset).map_err(|refused| refused.code)
    }

    #[test]
    fn a_leader_without_a_session_serves_while_its_follower_answers() {
        let folder = ottla_testing::folder();
        let (partition, session) = cut_off(&folder, 0);
        let refused = Err(ErrorCode::NotLeaderOrFollower);
        assert!(!partition.leads_for_sure(), "the first fetch follows no answer");
        assert_eq!((append(&partition, 1), append(&partition, ACKS_ALL)), (refused, Ok(0)));
        assert_eq!(partition.check_serves(0, true), Err(ErrorCode::NotLeaderOrFollower));
        assert_eq!(partition.check_leads(0), Ok(()), "or the doubt would never end");
        session.had_answer_of(monotonic_ms(), monotonic_ms());
        assert!(partition.leads_for_sure());
        assert_eq!((append(&partition, 1), partition.check_serves(0, true)), (Ok(1), Ok(())));
        drop(session);
        assert!(!partition.leads_for_sure(), "its connection is gone");
    }

    #[test]
    fn a_renewed_session_ends_a_doubt() {
        let folder = ottla_testing::folder();
        let partition = leased(&folder, Arc::new(|_| true));
        partition.apply(&led_for_two(), Some(BrokerEpoch(0))).unwrap();
        let status_without_session = |now_ms| {
            let Role::Leader { leadership, .. } = &*partition.role.read() else { panic!() };
            leadership.lock().status(now_ms, partition.replica().settings(), |_| None)
        };
        assert_eq!(status_without_session(0), LeadershipStatus::Doubtful);
        assert!(partition.leads_for_sure());
        assert_eq!(status_without_session(60_000), LeadershipStatus::Doubtful);
        // No client asks between these two outages.
        partition.propose_isr(&IsrRound {
            now_ms: 0,
            lag_time_max_ms: 1,
            is_welcome: &|_, _| true,
            keeps_eligible: true,
        });
        assert_eq!(status_without_session(120_000), LeadershipStatus::Doubtful);
    }

    #[test]
    fn a_fetch_of_another_leader_epoch_proves_nothing() {
        let folder = ottla_testing::folder();
        let (partition, session) = cut_off(&folder, 1);
        session.had_answer_of(monotonic_ms(), monotonic_ms());
        assert!(!partition.leads_for_sure());
    }

    #[tokio::test]
    async fn a_leader_that_hears_of_its_successor_sends_everybody_on() {
        let folder = ottla_testing::folder();
        let (partition, session) = cut_off(&folder, 0);
        session.had_answer_of(monotonic_ms(), monotonic_ms());
        append(&partition, ACKS_ALL).unwrap();
        let deadline = Instant::now() + Duration::from_secs(60);
        let successor = Successor { leader_epoch: 1, leader: Some(FOLLOWER) };
        let waiting = partition.committed(1, 0, deadline);
        let (committed, ()) =
            tokio::join!(waiting, async { partition.step_aside(FOLLOWER, successor) });
        assert_eq!(committed, Err(ErrorCode::NotLeaderOrFollower));
        assert_eq!(partition.committed(1, 0, deadline).await, committed);
        assert_eq!(append(&partition, ACKS_ALL), Err(ErrorCode::NotLeaderOrFollower));
        let listed = partition.list_offset(-1, Isolation::ReadUncommitted);
        assert_eq!(listed.err(), Some(ErrorCode::NotLeaderOrFollower));
        assert_eq!(partition.successor(), Some(successor));
    }
}
