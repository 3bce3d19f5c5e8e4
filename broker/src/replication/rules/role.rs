//! Decides which role a replica takes for a partition's state. Pure; the partition and the
//! simulator both call it.

use ottla_common::types::{BrokerEpoch, BrokerId};
use ottla_metadata::image::PartitionImage;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CurrentRole {
    /// The leader epoch is -1 until the replica has taken a state.
    Follower {
        leader_epoch: i32,
    },
    Leader {
        leader_epoch: i32,
        since_epoch: i32,
        broker_epoch: BrokerEpoch,
    },
}

impl CurrentRole {
    pub fn leader_epoch(self) -> i32 {
        let (Self::Follower { leader_epoch } | Self::Leader { leader_epoch, .. }) = self;
        leader_epoch
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextRole {
    /// The state is older than the current role.
    Unchanged,
    Follow {
        leader: Option<BrokerId>,
    },
    /// The leader epoch is the same, but the replicas or the ISR may have changed.
    KeepLeading {
        broker_epoch: BrokerEpoch,
    },
    /// A new leader epoch begins. This replica has led without interruption from `since_epoch` on.
    Lead {
        since_epoch: i32,
        broker_epoch: BrokerEpoch,
    },
}

/// `registered` is the broker epoch of this process, if it is registered.
///
/// A restarted broker does not resume a leadership of its earlier broker epoch. It may have lost
/// the end of its log, which followers have already fetched, and would write different records at
/// the same offsets in the same leader epoch. The controller repeats the election if the leader has
/// registered again since. Until then, a process that is still running keeps its leadership as long
/// as its followers follow it.
pub fn next_role(
    current: CurrentRole,
    state: &PartitionImage,
    own_id: BrokerId,
    registered: Option<BrokerEpoch>,
) -> NextRole {
    if state.leader_epoch < current.leader_epoch() {
        return NextRole::Unchanged;
    }
    if state.leader != Some(own_id) {
        return NextRole::Follow { leader: state.leader };
    }
    let elected = registered.filter(|epoch| epoch.began_by(state.state_mzxid));
    let since_epoch = match current {
        CurrentRole::Leader { leader_epoch, broker_epoch, .. }
            if leader_epoch == state.leader_epoch =>
        {
            return NextRole::KeepLeading { broker_epoch: elected.unwrap_or(broker_epoch) };
        }
        CurrentRole::Leader { since_epoch, .. } => since_epoch,
        CurrentRole::Follower { .. } => state.leader_epoch,
    };
    match elected {
        Some(broker_epoch) => NextRole::Lead { since_epoch, broker_epoch },
        None => NextRole::Follow { leader: None },
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::types::Zxid;

    use super::*;

    #[test]
    fn the_next_role_follows_from_the_state_and_the_registration() {
        let follower = |leader_epoch| CurrentRole::Follower { leader_epoch };
        let broker_epoch = BrokerEpoch(10);
        let leader =
            |leader_epoch| CurrentRole::Leader { leader_epoch, since_epoch: 2, broker_epoch };
        let follow = |leader: Option<i32>| NextRole::Follow { leader: leader.map(BrokerId) };
        let keep = |epoch| NextRole::KeepLeading { broker_epoch: BrokerEpoch(epoch) };
        let lead =
            |since_epoch, epoch| NextRole::Lead { since_epoch, broker_epoch: BrokerEpoch(epoch) };
        // Broker 1 gets a state of leader epoch 5 that was written at zxid 20. The columns are its
        // role, the state's leader, its registration and its next role.
        let cases = [
            ("an old state", follower(6), Some(1), Some(10), NextRole::Unchanged),
            ("an old state of a leader", leader(6), Some(2), Some(10), NextRole::Unchanged),
            ("another leader", follower(4), Some(2), Some(10), follow(Some(2))),
            ("another leader, unregistered", follower(-1), Some(2), None, follow(Some(2))),
            ("deposed", leader(4), Some(2), Some(10), follow(Some(2))),
            ("no leader", leader(5), None, Some(10), follow(None)),
            ("elected", follower(4), Some(1), Some(10), lead(5, 10)),
            ("elected as it registers", follower(5), Some(1), Some(20), lead(5, 20)),
            ("elected again", leader(4), Some(1), Some(15), lead(2, 15)),
            ("restarted", follower(-1), Some(1), Some(21), follow(None)),
            ("restarted, unregistered", follower(-1), Some(1), None, follow(None)),
            ("elected in an earlier session", leader(4), Some(1), Some(21), follow(None)),
            ("a new ISR", leader(5), Some(1), Some(10), keep(10)),
            ("its session has ended", leader(5), Some(1), None, keep(10)),
            ("registered again", leader(5), Some(1), Some(21), keep(10)),
            ("confirmed in its new session", leader(5), Some(1), Some(15), keep(15)),
        ];
        for (case, current, named, registered, expected) in cases {
            let state = PartitionImage {
                leader: named.map(BrokerId),
                leader_epoch: 5,
                state_mzxid: Zxid(20),
                ..PartitionImage::default()
            };
            let next = next_role(current, &state, BrokerId(1), registered.map(BrokerEpoch));
            assert_eq!(next, expected, "{case}");
        }
    }
}
