//! The status of the coordinator ensemble, for DescribeQuorum, `/health` and `ottla why`.

use std::fmt;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::coordination::admin_client::{AdminClient, AdminError};
use ottla_common::coordination::login::CoordinatorLogin;
use ottla_common::coordination::protocol::MemberStatus;
use ottla_common::coordination::protocol::admin::{MemberInfo, Members};
use ottla_common::net;
use ottla_common::types::MemberId;

/// The ensemble as seen by its leader, or by another member if the leader is unreachable.
#[derive(Clone, Debug)]
pub struct Ensemble {
    pub members: Members,
    /// The status of the member that answered.
    pub status: MemberStatus,
}

/// Asks the ensemble at these addresses, and at the leader's address as its members report it,
/// until the leader answers: only the leader knows the progress of the others. Falls back to the
/// answer of another member. `timeout` applies to each step.
///
/// # Errors
/// If no member answers.
pub async fn ask(
    addresses: &[String],
    login: &CoordinatorLogin,
    timeout: Duration,
) -> Result<Ensemble, AdminError> {
    let mut best = Err(AdminError::TimedOut);
    for address in addresses {
        let answer = match ask_member(address, login, timeout).await {
            Ok(answer) => answer,
            Err(error) => {
                best = best.map_err(|_| error);
                continue;
            }
        };
        if answer.is_from_leader() {
            return Ok(answer);
        }
        // A member may not know the leader's client address, and a wildcard address such as
        // `0.0.0.0` leads to this machine's own member.
        if let Some(leaders_answer) = from_leader(&answer, login, timeout).await
            && leaders_answer.is_from_leader()
        {
            return Ok(leaders_answer);
        }
        best = best.or(Ok(answer));
    }
    best
}

impl Ensemble {
    fn is_from_leader(&self) -> bool {
        self.members.leader_id == Some(self.status.member_id)
    }
}

async fn from_leader(
    answer: &Ensemble,
    login: &CoordinatorLogin,
    timeout: Duration,
) -> Option<Ensemble> {
    let address = &answer.members.members.get(&answer.members.leader_id?)?.client_address;
    let found = ask_member(address, login, timeout).await.ok();
    found.filter(|found| found.members.cluster_id == answer.members.cluster_id)
}

async fn ask_member(
    address: &str,
    login: &CoordinatorLogin,
    timeout: Duration,
) -> Result<Ensemble, AdminError> {
    let mut client = AdminClient::connect_as(address, login, timeout).await?;
    Ok(Ensemble { members: client.members().await?, status: client.status().await? })
}

/// How long a member may take to answer a survey.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a survey waits for slow lookups. With its other steps, this fits into the ten seconds
/// that commands allow. The next survey finds the results of even slower ones.
const LOOKUPS_TIMEOUT: Duration = Duration::from_millis(5_500);

/// A member that the leader has not heard for this long is missing from its ensemble. Members dial
/// each other again every second.
const SILENCE_MAX_MS: u64 = 3_000;

/// A member that does not do its part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TroubledMember {
    pub id: MemberId,
    pub address: String,
    pub trouble: MemberTrouble,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberTrouble {
    /// With the reason.
    NoAnswer(String),
    Stalled,
    /// It answers clients, but it and a leader do not hear each other.
    Missing,
}

impl fmt::Display for TroubledMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "coordinator {} at {} ", self.id, self.address)?;
        match &self.trouble {
            MemberTrouble::NoAnswer(reason) => write!(f, "does not answer: {reason}"),
            MemberTrouble::Stalled => f.write_str("is stalled: it does not keep up"),
            MemberTrouble::Missing => f.write_str("runs, but is missing from its ensemble"),
        }
    }
}

/// Asks all members at once, and returns those that are in trouble; `None` if none answers.
pub async fn survey(addresses: &[String], login: &CoordinatorLogin) -> Option<Vec<TroubledMember>> {
    let _ = tokio::time::timeout(LOOKUPS_TIMEOUT, net::await_lookups(addresses)).await;
    let answers = join_all(addresses.iter().map(|address| ask_in_time(address, login))).await;
    let answered = || answers.iter().flatten();
    let known = answered().max_by_key(|answer| (answer.is_from_leader(), answer.status.zxid))?;
    let any_failure = answers.iter().find_map(|answer| answer.as_ref().err());
    let mut checks = Vec::new();
    for (id, member) in &known.members.members {
        let (id, address) = (*id, &member.client_address);
        let own = answered().find(|answer| answer.status.member_id == id);
        let at_address = addresses.iter().zip(&answers).find(|(asked, _)| *asked == address);
        let earlier = own.cloned().map(Ok).or(at_address.map(|(_, answer)| answer.clone()));
        checks.push(async move {
            let answer = match earlier {
                Some(answer) => answer,
                // Not every member's address for clients is known. It may be one that has failed.
                None if address.is_empty() => return any_failure.cloned().map(Err),
                None => ask_in_time(address, login).await,
            };
            // A wildcard address, such as `0.0.0.0`, leads to the member on this machine.
            Some(answer.and_then(|answer| match answer.status.member_id {
                other if other != id => Err(format!("coordinator {other} answers instead")),
                _ => Ok(answer),
            }))
        });
    }
    let checked = join_all(checks).await;
    let leaders = checked.iter().flatten().flatten().filter(|answer| {
        answer.is_from_leader() && answer.members.cluster_id == known.members.cluster_id
    });
    let leader = leaders.max_by_key(|answer| answer.status.figures.term);
    let members = known.members.members.iter().zip(&checked);
    let voters = members.clone().filter(|((_, member), _)| !member.is_learner);
    let answering = voters.clone().filter(|(_, answer)| matches!(answer, Some(Ok(_))));
    let may_elect = leader.is_some() || answering.count() > voters.count() / 2;
    let troubled = members.filter_map(|((id, member), answer)| {
        let listed = leader.and_then(|leader| leader.members.members.get(id));
        let silent_ms = listed.and_then(|listed| listed.silent_ms);
        let trouble = trouble(answer.as_ref(), silent_ms, may_elect)?;
        let MemberInfo { client_address, peer_address, .. } = member;
        let address = if client_address.is_empty() { peer_address } else { client_address };
        Some(TroubledMember { id: *id, address: address.clone(), trouble })
    });
    Some(troubled.collect())
}

/// Judges a member by its own answer, if it could be asked, and by the leader's. Unless enough
/// voters run to elect a leader, it is not this one's fault that it has none.
fn trouble(
    answer: Option<&Result<Ensemble, String>>,
    silent_ms: Option<u64>,
    may_elect: bool,
) -> Option<MemberTrouble> {
    let is_unheard = silent_ms.is_some_and(|ms| ms > SILENCE_MAX_MS);
    match answer {
        Some(Err(reason)) => Some(MemberTrouble::NoAnswer(reason.clone())),
        Some(Ok(own)) if own.status.figures.is_stalled => Some(MemberTrouble::Stalled),
        Some(Ok(own)) => (is_unheard || may_elect && own.status.figures.is_leaderless)
            .then_some(MemberTrouble::Missing),
        None => is_unheard.then(|| MemberTrouble::NoAnswer("the leader does not hear it".into())),
    }
}

async fn ask_in_time(address: &str, login: &CoordinatorLogin) -> Result<Ensemble, String> {
    let asked = tokio::time::timeout(SURVEY_TIMEOUT, ask_member(address, login, SURVEY_TIMEOUT));
    asked.await.unwrap_or(Err(AdminError::TimedOut)).map_err(|error| error.to_string())
}
