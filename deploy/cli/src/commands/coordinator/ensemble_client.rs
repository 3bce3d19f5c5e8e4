//! Connections to all members of the ensemble, for the `ottla coordinator` commands. They need no
//! session, so members answer queries even without a leader. Membership changes need the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{anyhow, bail};
use futures_util::future::join_all;
use ottla_common::coordination::admin_client::{AdminClient, AdminError};
use ottla_common::coordination::login::CoordinatorLogin;
use ottla_common::coordination::protocol::admin::{
    AdminRequest, MemberStatus, Members, StateDigest,
};
use ottla_common::coordination::protocol::{CoordinationError, DigestCredential};
use ottla_common::net::await_lookups;
use ottla_common::types::MemberId;
use tokio::time::Instant;

use crate::context::Context;

/// How long a member may take to answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// How long to wait for a leader that is ready.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);

/// The time between two attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// The members that answer, and those that do not.
#[derive(Debug)]
pub(crate) struct EnsembleClient {
    members: BTreeMap<MemberId, AdminClient>,
    /// The members that do not answer, with the reasons. Each is named by its address, or as
    /// `member ID` if it failed after connecting. A request for the leader tries them again.
    pub missing: Vec<(String, String)>,
    /// The members of the ensemble, according to one of them.
    pub known: Members,
    /// The address at which each member has answered. The ensemble may list none.
    answered_at: BTreeMap<MemberId, String>,
    login: CoordinatorLogin,
}

impl EnsembleClient {
    /// Connects to the members of --coordinators, and to the other members that they know.
    pub(crate) async fn open(context: &Context) -> anyhow::Result<Self> {
        Self::open_as(context, None).await
    }

    /// Likewise, as `user:password` in place of the user in the client properties.
    pub(crate) async fn open_as(
        context: &Context,
        credentials: Option<&str>,
    ) -> anyhow::Result<Self> {
        let mut login = super::login(context)?;
        login.digest = credentials.map(|text| DigestCredential(text.to_owned())).or(login.digest);
        let (members, missing, known) = (BTreeMap::new(), Vec::new(), Members::default());
        let mut ensemble =
            Self { members, missing, known, answered_at: BTreeMap::new(), login: login.clone() };
        await_lookups(&context.coordinators).await;
        ensemble.connect(&context.coordinators, &login).await;
        let Some(first) = ensemble.members.values_mut().next() else {
            let reasons: Vec<String> =
                ensemble.missing.iter().map(|(at, why)| format!("{at}: {why}")).collect();
            bail!("no coordinator member answers: {} ({})", reasons.join("; "), super::ADVICE)
        };
        ensemble.known = first.members().await?;
        let others = ensemble.known.members.iter();
        let others = others.filter(|(id, member)| {
            !ensemble.members.contains_key(id) && !member.client_address.is_empty()
        });
        let others = others.map(|(_, member)| member.client_address.clone());
        let tried: Vec<&String> = ensemble.missing.iter().map(|(address, _)| address).collect();
        let others: Vec<String> = others.filter(|address| !tried.contains(&address)).collect();
        await_lookups(&others).await;
        ensemble.connect(&others, &login).await;
        Ok(ensemble)
    }

    async fn connect(&mut self, addresses: &[String], login: &CoordinatorLogin) {
        let connecting = addresses.iter().map(|address| {
            AdminClient::connect_listed(address, &self.known, login, REQUEST_TIMEOUT)
        });
        let connected = join_all(connecting).await;
        for (address, connected) in addresses.iter().zip(connected) {
            match connected {
                Ok(client) => {
                    self.answered_at.insert(client.member_id, address.clone());
                    self.members.insert(client.member_id, client);
                }
                Err(error) => self.missing.push((address.clone(), error.to_string())),
            }
        }
    }

    /// Connects again to the known members that did not answer: one may have restarted, and lead.
    async fn reconnect(&mut self) {
        let lost = self.known.members.iter().filter(|(id, _)| !self.members.contains_key(id));
        let mut addresses = Vec::new();
        for (id, member) in lost {
            let address = self.answered_at.get(id).unwrap_or(&member.client_address);
            if address.is_empty() {
                continue;
            }
            let names = [address, &format!("member {id}")];
            self.missing.retain(|(name, _)| !names.contains(&name));
            addresses.push(address.clone());
        }
        self.connect(&addresses, &self.login.clone()).await;
    }

    pub(crate) fn reaches(&self, id: MemberId) -> bool {
        self.members.contains_key(&id)
    }

    /// The state of all members that answer. The others become `missing`.
    pub(crate) async fn statuses(&mut self) -> Vec<MemberStatus> {
        let asking = self.members.iter_mut().map(|(id, client)| async {
            let status = client.status().await;
            (*id, status)
        });
        let answers = join_all(asking).await;
        self.sort(answers).into_values().collect()
    }

    /// The members of the ensemble according to one of them.
    pub(crate) async fn members_at(&mut self, id: Option<MemberId>) -> Option<Members> {
        self.members.get_mut(&id?)?.members().await.ok()
    }

    /// Each member's hashes of its state at recent zxids. They differ only if states have diverged.
    pub(crate) async fn digests(&mut self) -> BTreeMap<MemberId, Vec<StateDigest>> {
        let asking = self.members.iter_mut().map(|(id, client)| async {
            let digests = client.digests().await;
            (*id, digests)
        });
        let answers = join_all(asking).await;
        self.sort(answers)
    }

    /// Returns the successful answers, and moves the members that failed to `missing`.
    fn sort<T>(
        &mut self,
        answers: Vec<(MemberId, Result<T, AdminError>)>,
    ) -> BTreeMap<MemberId, T> {
        let mut good = BTreeMap::new();
        for (id, answer) in answers {
            match answer {
                Ok(answer) => {
                    good.insert(id, answer);
                }
                Err(error) => {
                    self.members.remove(&id);
                    self.missing.push((format!("member {id}"), error.to_string()));
                }
            }
        }
        good
    }

    /// Sends a request to the leader, and waits for one if there is none or it is not ready yet.
    /// Returns the leader that answered.
    pub(crate) async fn send_to_leader(
        &mut self,
        request: AdminRequest,
    ) -> anyhow::Result<MemberId> {
        let began = Instant::now();
        let mut may_be_done = false;
        loop {
            let refused = match self.leader().await {
                None => anyhow!(
                    "the ensemble has no leader (\"ottla coordinator status\" shows its members)"
                ),
                // The others name a dead leader until they have elected its successor.
                Some(leader_id) if !self.reaches(leader_id) => unreachable_member(leader_id),
                Some(leader_id) => {
                    let Err(error) = self.send(leader_id, request.clone()).await else {
                        return Ok(leader_id);
                    };
                    if is_unknown(&error) {
                        may_be_done = true;
                    } else if !is_temporary(&error) {
                        // It may be refused because an earlier attempt was carried out.
                        if may_be_done && self.shows(leader_id, &request).await {
                            return Ok(leader_id);
                        }
                        return Err(error);
                    }
                    error
                }
            };
            if began.elapsed() > LEADER_TIMEOUT {
                return Err(refused);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Whether a request has been carried out, according to this member.
    async fn shows(&mut self, id: MemberId, request: &AdminRequest) -> bool {
        let Some(known) = self.members_at(Some(id)).await else { return false };
        match request {
            AdminRequest::RemoveMember { id } => !known.members.contains_key(id),
            AdminRequest::AddMember { id, member } => known.members.get(id).is_some_and(|known| {
                (&known.peer_address, &known.client_address)
                    == (&member.peer_address, &member.client_address)
            }),
            _ => false,
        }
    }

    /// The leader according to the member with the highest term that knows one.
    async fn leader(&mut self) -> Option<MemberId> {
        let statuses = self.statuses().await;
        let newest = statuses.iter().filter(|status| status.leader_id.is_some());
        let leader = newest.max_by_key(|it| it.figures.term).and_then(|status| status.leader_id);
        if leader.is_none_or(|leader| !self.reaches(leader)) {
            self.reconnect().await;
        }
        leader
    }

    /// Sends a request to a member.
    pub(crate) async fn send(&mut self, id: MemberId, request: AdminRequest) -> anyhow::Result<()> {
        let Some(client) = self.members.get_mut(&id) else {
            return Err(unreachable_member(id));
        };
        match client.execute(request).await {
            Err(AdminError::Refused(CoordinationError::NoAuth { .. })) => bail!(
                "member {id} refused: authenticate with --auth (super.digest); without credentials \
                 changes are allowed from the member's own machine only"
            ),
            Err(error) if is_broken(&error) => {
                self.members.remove(&id);
                self.missing.push((format!("member {id}"), error.to_string()));
                Err(error.into())
            }
            result => Ok(result?),
        }
    }

    pub(crate) fn client(&mut self, id: MemberId) -> anyhow::Result<&mut AdminClient> {
        let client = self.members.get_mut(&id);
        client.ok_or_else(|| anyhow!("lost the connection to member {id}"))
    }

    pub(crate) fn ids(&self) -> Vec<MemberId> {
        self.members.keys().copied().collect()
    }
}

fn unreachable_member(id: MemberId) -> anyhow::Error {
    anyhow!("member {id} does not answer; name its address with --coordinators")
}

/// Whether the connection is unusable after this error.
fn is_broken(error: &AdminError) -> bool {
    !matches!(error, AdminError::Refused(_))
}

/// Whether the request was refused only for now.
fn is_temporary(error: &anyhow::Error) -> bool {
    use CoordinationError::{NewConfigNoQuorum, ReconfigInProgress};
    let refusal = error.downcast_ref::<AdminError>();
    matches!(refusal, Some(AdminError::Refused(ReconfigInProgress | NewConfigNoQuorum)))
}

/// Whether the outcome is unknown, because the leader changed or died meanwhile.
fn is_unknown(error: &anyhow::Error) -> bool {
    let refusal = error.downcast_ref::<AdminError>();
    refusal.is_some_and(is_broken)
        || matches!(refusal, Some(AdminError::Refused(CoordinationError::Unavailable)))
}

#[cfg(test)]
mod tests {
    use ottla_common::coordination::protocol::admin::MemberInfo;
    use ottla_common::shutdown::Shutdown;
    use ottla_coordinator::server::{Config, Server};

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_member_that_failed_once_is_asked_again_for_the_leader() {
        let (dir, shutdown) = (tempfile::tempdir().unwrap(), Shutdown::new());
        let config = Config { listen: "127.0.0.1:0".to_owned(), ..Config::new(dir.path()) };
        let server = Server::start(config, shutdown.clone()).await.unwrap();
        let client_address = server.client_address.to_string();
        let mut known = Members::default();
        known.members.insert(MemberId(1), MemberInfo { client_address, ..MemberInfo::default() });
        let missing = vec![("member 1".to_owned(), "connection reset".to_owned())];
        let (members, login) = (BTreeMap::new(), CoordinatorLogin::default());
        let mut ensemble =
            EnsembleClient { members, missing, known, answered_at: BTreeMap::new(), login };
        ensemble.leader().await;
        assert!(ensemble.reaches(MemberId(1)), "{:?}", ensemble.missing);
        assert_eq!(ensemble.missing, []);
        shutdown.finish(LEADER_TIMEOUT).await;
    }
}
