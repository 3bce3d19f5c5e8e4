//! The status of the coordinator ensemble, for DescribeQuorum.

use std::time::Duration;

use ottla_common::coordination::admin_client::{AdminClient, AdminError};
use ottla_common::coordination::login::CoordinatorLogin;
use ottla_common::coordination::protocol::MemberStatus;
use ottla_common::coordination::protocol::admin::Members;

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
