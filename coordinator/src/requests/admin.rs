//! Admin requests: status for everyone, changes for the superuser.
//!
//! Everyone whom the port admits may read the status, as with ZooKeeper's four-letter words.
//! Changes, and backups, to which no ACL applies, need the superuser. If none is configured, they
//! are allowed from localhost, to clients that have all permissions on the root node. Brokers with
//! an identity protect the root, so a backup is no way around their ACLs.

use std::net::IpAddr;

use ottla_common::coordination::protocol::admin::{
    AdminRequest, AdminResponse, MemberFigures, MemberInfo, MemberStatus, Members,
};
use ottla_common::coordination::protocol::{CoordinationError, permission};
use ottla_common::types::MemberId;

use super::backup::Backup;
use super::members::not_changed;
use super::{CONFIG, Service};
use crate::consensus::load::zxid_of;
use crate::consensus::raft::{Member, MemberRole, MembershipChange, Role};
use crate::limits::IDENTITIES_MAX;
use crate::tree::{Identity, Tree, acl};
use crate::watches::View;

/// The state of an admin connection: one of the native protocol, without a session.
#[derive(Debug)]
pub struct Administrator {
    address: IpAddr,
    identities: Vec<Identity>,
    /// The number of authentication attempts, failed ones included.
    proofs: usize,
    /// The backup in progress. Each `Backup` request fetches its next piece.
    backup: Option<Backup>,
}

impl Administrator {
    /// A connection with the identities that its certificate and its hello have proved.
    pub fn new(address: IpAddr, identities: Vec<Identity>) -> Self {
        Self { address: address.to_canonical(), identities, proofs: 0, backup: None }
    }
}

impl Service {
    pub(crate) async fn administer(
        &self,
        administrator: &mut Administrator,
        request: AdminRequest,
    ) -> Result<AdminResponse, CoordinationError> {
        let changes = match request {
            AdminRequest::Status => {
                let status = self.status(&self.live.view());
                return Ok(AdminResponse::Status(Box::new(status)));
            }
            AdminRequest::Members => return Ok(AdminResponse::Members(self.members())),
            AdminRequest::Digests => return Ok(AdminResponse::Digests(self.live.digests())),
            AdminRequest::Auth { scheme, credential } => {
                return self.authenticate(administrator, &scheme, &credential);
            }
            changes => changes,
        };
        self.check_permission(administrator)?;
        // The root's ACL may have been that of an outdated tree, or of an empty one.
        if changes == AdminRequest::Backup {
            let piece = self.back_up(&mut administrator.backup).await?;
            self.check_permission(administrator)?;
            return Ok(AdminResponse::Backup(piece));
        }
        if changes != AdminRequest::TakeSnapshot && self.options.super_digest.is_none() {
            self.catch_up_once().await.map_err(|_| CoordinationError::Unavailable)?;
            self.check_permission(administrator)?;
        }
        tracing::info!(by = %administrator.address, request = ?changes, "administrative request");
        self.change(changes).await
    }

    fn authenticate(
        &self,
        administrator: &mut Administrator,
        scheme: &str,
        credential: &[u8],
    ) -> Result<AdminResponse, CoordinationError> {
        administrator.proofs += 1;
        if scheme != "digest" || administrator.proofs > IDENTITIES_MAX {
            return Err(CoordinationError::AuthFailed);
        }
        let identities = self.prove_digest(credential, administrator.address, false);
        if identities.is_empty() {
            return Err(CoordinationError::AuthFailed);
        }
        administrator.identities.extend(identities);
        Ok(AdminResponse::Done)
    }

    fn check_permission(&self, administrator: &Administrator) -> Result<(), CoordinationError> {
        if self.may_change(administrator) {
            return Ok(());
        }
        Err(CoordinationError::NoAuth { path: CONFIG.to_owned() })
    }

    fn may_change(&self, administrator: &Administrator) -> bool {
        let Administrator { address, identities, .. } = administrator;
        if identities.iter().any(|identity| self.is_super(identity)) {
            return true;
        }
        if self.options.super_digest.is_some() || !address.is_loopback() {
            return false;
        }
        let mut identities = identities.clone();
        identities.push(Identity { scheme: "ip".to_owned(), id: address.to_string() });
        let view = self.live.view();
        // One at a time, since `acl::allows` is satisfied by any of the bits it is given.
        let mut permissions = (0..permission::ALL.count_ones()).map(|bit| 1 << bit);
        self.options.skips_acl
            || view.tree().node("/").is_some_and(|root| {
                permissions.all(|permission| acl::allows(&root.acl, permission, &identities))
            })
    }

    async fn change(&self, request: AdminRequest) -> Result<AdminResponse, CoordinationError> {
        match request {
            AdminRequest::AddMember { id, member } => {
                let member = Member {
                    role: if member.is_learner { MemberRole::Learner } else { MemberRole::Voter },
                    rejoining: false,
                    peer_address: member.peer_address,
                    client_address: member.client_address,
                    election_address: String::new(),
                };
                let is_known = self.ensemble.membership().members.contains_key(&id);
                let change = if is_known {
                    MembershipChange::Readdress { id, member }
                } else {
                    MembershipChange::Add { id, member }
                };
                self.change_member(change).await.map(|()| AdminResponse::Done)
            }
            AdminRequest::RemoveMember { id } => {
                let change = MembershipChange::Remove { id };
                self.change_member(change).await.map(|()| AdminResponse::Done)
            }
            AdminRequest::TransferLeadership { to } => {
                let begun = self.ensemble.transfer_leadership(to).await;
                begun.map(|()| AdminResponse::Done).map_err(|error| not_changed(&error))
            }
            AdminRequest::TakeSnapshot => {
                self.ensemble.take_snapshot();
                Ok(AdminResponse::Done)
            }
            AdminRequest::Status
            | AdminRequest::Members
            | AdminRequest::Digests
            | AdminRequest::Backup
            | AdminRequest::Auth { .. } => unreachable!("not a change"),
        }
    }

    /// Whether the log accepts entries; if not, why.
    pub fn health(&self) -> Result<(), String> {
        match self.ensemble.status().failure {
            None => Ok(()),
            Some(failure) => Err(format!("the log has failed: {failure}")),
        }
    }

    /// Returns when this member has applied everything that was committed before the call. Fails if
    /// it cannot find out.
    pub(crate) async fn readiness(&self) -> Result<(), String> {
        self.health()?;
        if self.ensemble.is_stalled() {
            return Err("this member is stalled: it does not keep up with the ensemble".to_owned());
        }
        self.ensemble.read_barrier().await.map_err(|error| error.to_string())
    }

    /// The members of the ensemble, as known to this member.
    pub fn members(&self) -> Members {
        let log = self.ensemble.status();
        let progress = |id: MemberId| log.progress.iter().find(|progress| progress.member_id == id);
        let acknowledged = |id: MemberId| {
            let own =
                (log.role == Role::Leader && id == self.member_id()).then_some(log.last_index);
            own.or(progress(id).map(|progress| progress.match_index)).map(zxid_of)
        };
        let members = log.membership.members.iter().map(|(id, member)| {
            let info = MemberInfo {
                is_learner: member.role == MemberRole::Learner,
                rejoining: member.rejoining,
                peer_address: member.peer_address.clone(),
                client_address: member.client_address.clone(),
                acknowledged: acknowledged(*id),
                silent_ms: progress(*id)
                    .filter(|found| !found.is_alive)
                    .map(|found| found.silent_ms),
            };
            (*id, info)
        });
        Members {
            leader_id: log.leader_id,
            cluster_id: log.cluster_id.map(|id| id.to_string()),
            members: members.collect(),
        }
    }

    pub fn status(&self, view: &View<'_>) -> MemberStatus {
        let machine = view.machine();
        MemberStatus {
            member_id: self.options.member_id,
            leader_id: self.ensemble.leader_id(),
            zxid: view.zxid(),
            node_count: machine.tree().node_count(),
            session_count: machine.sessions().len() as u64,
            watch_count: self.live.watch_count() as u64,
            tree_digest: machine.digest(),
            build_version: env!("CARGO_PKG_VERSION").to_owned(),
            figures: self.figures(machine.tree()),
            applies_imports: true,
            open_listeners: self.options.protected_mode.open_listeners(),
        }
    }

    fn figures(&self, tree: &Tree) -> MemberFigures {
        let log = self.ensemble.status();
        let flushes = self.options.metrics.flushes.get();
        let zxid = zxid_of;
        let member = log.membership.members.get(&self.member_id());
        let is_learner = member.is_some_and(|member| member.role == MemberRole::Learner);
        let role = match log.role {
            Role::Leader => "leader",
            Role::Candidate | Role::PreCandidate => "candidate",
            Role::Follower if is_learner => "learner",
            Role::Follower => "follower",
        };
        MemberFigures {
            role: role.to_owned(),
            is_stalled: self.ensemble.is_stalled(),
            is_leaderless: self.is_leaderless(),
            term: log.term,
            first: zxid(log.first_index),
            committed: zxid(log.committed_index),
            snapshot: zxid(log.snapshot_index),
            log_size: log.log_size,
            flushes: flushes.count(),
            flush_micros_last: log.flush_micros_last,
            flush_micros_p50: flushes.quantile_micros(0.5),
            flush_micros_p99: flushes.quantile_micros(0.99),
            connections: self.live.connection_count() as u64,
            requests: self.options.metrics.requests_answered(),
            outstanding: self.ensemble.outstanding() as u64,
            ephemerals: tree.ephemeral_count() as u64,
            data_size: tree.size() as u64,
            uptime_ms: self.ensemble.clock().monotonic_ms().saturating_sub(self.started_ms),
            failure: log.failure.map(|failure| failure.to_string()),
        }
    }
}
