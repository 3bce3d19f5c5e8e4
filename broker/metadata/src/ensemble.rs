//! The status of the coordinator ensemble, for DescribeQuorum, `/health` and `ottla why`.

use std::fmt;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::coordination::admin_client::{AdminClient, AdminError};
use ottla_common::coordination::login::CoordinatorLogin;
use ottla_common::coordination::protocol::MemberStatus;
use ottla_common::coordination::protocol::admin::Members;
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
    ask_member(address, login, timeout).await.ok()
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

/// A member that does not do its part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TroubledMember {
    pub id: MemberId,
    pub address: String,
    /// Why it does not answer; `None` if it answers that it is stalled.
    pub failure: Option<String>,
}

impl fmt::Display for TroubledMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, address, failure } = self;
        match failure {
            Some(reason) => write!(f, "coordinator {id} at {address} does not answer: {reason}"),
            None => write!(f, "coordinator {id} at {address} is stalled: it does not keep up"),
        }
    }
}

/// Asks all members at once, and returns those that are silent or stalled; `None` if none answers.
pub async fn survey(addresses: &[String], login: &CoordinatorLogin) -> Option<Vec<TroubledMember>> {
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
                None if address.is_empty() => Err(any_failure?.clone()),
                None => ask_in_time(address, login).await,
            };
            // A wildcard address, such as `0.0.0.0`, leads to the member on this machine.
            let answer = answer.and_then(|answer| match answer.status.member_id {
                other if other != id => Err(format!("coordinator {other} answers instead")),
                _ => Ok(answer),
            });
            let is_fine = answer.as_ref().is_ok_and(|answer| !answer.status.figures.is_stalled);
            let address = if address.is_empty() { &member.peer_address } else { address };
            let (address, failure) = (address.clone(), answer.err());
            (!is_fine).then_some(TroubledMember { id, address, failure })
        });
    }
    Some(join_all(checks).await.into_iter().flatten().collect())
}

async fn ask_in_time(address: &str, login: &CoordinatorLogin) -> Result<Ensemble, String> {
    let asked = tokio::time::timeout(SURVEY_TIMEOUT, ask_member(address, login, SURVEY_TIMEOUT));
    asked.await.unwrap_or(Err(AdminError::TimedOut)).map_err(|error| error.to_string())
}
