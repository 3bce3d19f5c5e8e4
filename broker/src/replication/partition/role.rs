//! The state that a partition has in each role.

use std::sync::atomic::AtomicI64;

use ottla_common::types::{BrokerEpoch, BrokerId};
use ottla_protocol::error_code::ErrorCode;
use ottla_storage::log::AppendOrigin;
use parking_lot::Mutex;

use super::mirroring::Intake;
use crate::replication::rules::leadership::Leadership;
use crate::replication::rules::role::CurrentRole;

pub(super) enum Role {
    Leader(LeaderState),
    Follower(FollowerState),
}

pub(super) struct LeaderState {
    /// The first leader epoch of this broker's uninterrupted leadership. Everything appended since
    /// then is still in the log.
    pub since_epoch: i32,
    pub leader_epoch: i32,
    /// The broker epoch in which this broker took the leadership.
    pub broker_epoch: BrokerEpoch,
    pub leadership: Box<Mutex<Leadership>>,
    /// The end of the records that may have been acknowledged with `acks=1`.
    pub acknowledged_end: AtomicI64,
    pub intake: Intake,
    /// Whether the leadership began with [`Intake::Copies`]. It then copies until it ends.
    pub copies: bool,
}

pub(super) struct FollowerState {
    pub leader_epoch: i32,
    pub leader: Option<BrokerId>,
    pub intake: Intake,
}

impl Role {
    pub(super) fn without_leader(leader_epoch: i32, intake: Intake) -> Self {
        Self::Follower(FollowerState { leader_epoch, leader: None, intake })
    }

    pub(super) fn as_leader(&self) -> Option<&LeaderState> {
        match self {
            Self::Leader(state) => Some(state),
            Self::Follower(_) => None,
        }
    }

    pub(super) fn as_follower(&self) -> Option<&FollowerState> {
        match self {
            Self::Leader(_) => None,
            Self::Follower(state) => Some(state),
        }
    }

    pub(super) fn current(&self) -> CurrentRole {
        match self {
            &Self::Leader(LeaderState { leader_epoch, since_epoch, broker_epoch, .. }) => {
                CurrentRole::Leader { leader_epoch, since_epoch, broker_epoch }
            }
            Self::Follower(state) => CurrentRole::Follower { leader_epoch: state.leader_epoch },
        }
    }

    pub(super) fn leader_epoch(&self) -> i32 {
        match self {
            Self::Leader(state) => state.leader_epoch,
            Self::Follower(state) => state.leader_epoch,
        }
    }

    pub(super) fn intake(&self) -> Intake {
        match self {
            Self::Leader(state) => state.intake,
            Self::Follower(state) => state.intake,
        }
    }

    pub(super) fn set_intake(&mut self, intake: Intake) {
        match self {
            Self::Leader(state) => state.intake = intake,
            Self::Follower(state) => state.intake = intake,
        }
    }

    pub(super) fn is_copy(&self) -> bool {
        match self {
            Self::Leader(state) => state.is_copy(),
            Self::Follower(state) => state.intake == Intake::Copies,
        }
    }
}

impl LeaderState {
    pub(super) fn is_copy(&self) -> bool {
        self.intake == Intake::Copies || self.copies
    }

    pub(super) fn check_writable(&self, origin: AppendOrigin) -> Result<(), ErrorCode> {
        match origin {
            // The coordinator takes this for done. The source's markers end what is open here.
            AppendOrigin::Marker { .. } if self.is_copy() => {
                Err(ErrorCode::UnsupportedForMessageFormat)
            }
            AppendOrigin::Marker { .. } => Ok(()),
            _ if self.intake == Intake::Own && !self.copies => Ok(()),
            _ => Err(ErrorCode::NotEnoughReplicas),
        }
    }
}

/// Compares a client's leader epoch with the known one.
pub(super) fn check_epoch(known: i32, current_leader_epoch: i32) -> Result<(), ErrorCode> {
    match current_leader_epoch {
        ..0 => Ok(()),
        epoch if epoch < known => Err(ErrorCode::FencedLeaderEpoch),
        epoch if epoch > known => Err(ErrorCode::UnknownLeaderEpoch),
        _ => Ok(()),
    }
}
