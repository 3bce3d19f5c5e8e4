//! Delegation tokens (KIP-48).

use bytes::Bytes;
use ottla_common::kafka_client::ClientError;
use ottla_common::principal::Principal;
use ottla_protocol::messages::create_delegation_token::CreateDelegationTokenRequest;
use ottla_protocol::messages::create_delegation_token::request::CreatableRenewers;
use ottla_protocol::messages::describe_delegation_token::DescribeDelegationTokenRequest;
use ottla_protocol::messages::describe_delegation_token::request::DescribeDelegationTokenOwner;
use ottla_protocol::messages::expire_delegation_token::ExpireDelegationTokenRequest;
use ottla_protocol::messages::renew_delegation_token::RenewDelegationTokenRequest;

use super::{Admin, check};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewToken {
    /// `None`: the caller.
    pub owner: Option<Principal>,
    pub renewers: Vec<Principal>,
    /// `None`: the brokers' maximum.
    pub max_lifetime_ms: Option<i64>,
}

#[derive(Clone, PartialEq, Eq)]
pub struct DelegationToken {
    pub id: String,
    /// The token's secret. Its base64 text is the SCRAM password.
    pub hmac: Bytes,
    pub owner: Principal,
    pub requester: Principal,
    pub renewers: Vec<Principal>,
    pub issue_timestamp_ms: i64,
    pub expiry_timestamp_ms: i64,
    pub max_timestamp_ms: i64,
}

/// Omits the secret.
impl std::fmt::Debug for DelegationToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DelegationToken").field("id", &self.id).finish_non_exhaustive()
    }
}

fn principal(kind: &str, name: &str) -> Principal {
    Principal { kind: kind.into(), name: name.into() }
}

impl Admin {
    pub async fn create_token(&self, token: &NewToken) -> Result<DelegationToken, ClientError> {
        let renewers = token.renewers.iter().map(|renewer| CreatableRenewers {
            principal_type: (&*renewer.kind).into(),
            principal_name: (&*renewer.name).into(),
            ..Default::default()
        });
        let request = CreateDelegationTokenRequest {
            owner_principal_type: token.owner.as_ref().map(|owner| (&*owner.kind).into()),
            owner_principal_name: token.owner.as_ref().map(|owner| (&*owner.name).into()),
            renewers: renewers.collect(),
            max_lifetime_ms: token.max_lifetime_ms.unwrap_or(-1),
            ..Default::default()
        };
        let response = self.cluster.send_to_any(&request).await?;
        check("creating a delegation token", response.error_code, None)?;
        Ok(DelegationToken {
            id: response.token_id.to_string(),
            owner: principal(&response.principal_type, &response.principal_name),
            requester: principal(
                &response.token_requester_principal_type,
                &response.token_requester_principal_name,
            ),
            hmac: response.hmac,
            renewers: token.renewers.clone(),
            issue_timestamp_ms: response.issue_timestamp_ms,
            expiry_timestamp_ms: response.expiry_timestamp_ms,
            max_timestamp_ms: response.max_timestamp_ms,
        })
    }

    /// Returns the tokens of these owners that the caller may see; without owners, of anybody.
    pub async fn describe_tokens(
        &self,
        owners: &[Principal],
    ) -> Result<Vec<DelegationToken>, ClientError> {
        let named = owners.iter().map(|owner| DescribeDelegationTokenOwner {
            principal_type: (&*owner.kind).into(),
            principal_name: (&*owner.name).into(),
            ..Default::default()
        });
        let owners = (!owners.is_empty()).then(|| named.collect());
        let request = DescribeDelegationTokenRequest { owners, ..Default::default() };
        let response = self.cluster.send_to_any(&request).await?;
        check("listing delegation tokens", response.error_code, None)?;
        let tokens = response.tokens.into_iter().map(|token| DelegationToken {
            id: token.token_id.to_string(),
            owner: principal(&token.principal_type, &token.principal_name),
            requester: principal(
                &token.token_requester_principal_type,
                &token.token_requester_principal_name,
            ),
            renewers: (token.renewers.iter())
                .map(|renewer| principal(&renewer.principal_type, &renewer.principal_name))
                .collect(),
            hmac: token.hmac,
            issue_timestamp_ms: token.issue_timestamp,
            expiry_timestamp_ms: token.expiry_timestamp,
            max_timestamp_ms: token.max_timestamp,
        });
        Ok(tokens.collect())
    }

    /// Extends a token, and returns when it expires now. A negative period means the brokers'
    /// default.
    pub async fn renew_token(&self, hmac: Bytes, period_ms: i64) -> Result<i64, ClientError> {
        let request =
            RenewDelegationTokenRequest { hmac, renew_period_ms: period_ms, ..Default::default() };
        let response = self.cluster.send_to_any(&request).await?;
        check("renewing the delegation token", response.error_code, None)?;
        Ok(response.expiry_timestamp_ms)
    }

    /// Lets a token expire after a period, and returns when. A negative period means at once.
    pub async fn expire_token(&self, hmac: Bytes, period_ms: i64) -> Result<i64, ClientError> {
        let request = ExpireDelegationTokenRequest {
            hmac,
            expiry_time_period_ms: period_ms,
            ..Default::default()
        };
        let response = self.cluster.send_to_any(&request).await?;
        check("expiring the delegation token", response.error_code, None)?;
        Ok(response.expiry_timestamp_ms)
    }
}
