//! The SCRAM credentials of users (KIP-554).

use std::collections::BTreeMap;

use ottla_common::kafka_client::ClientError;
use ottla_common::scram::ScramMechanism;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::alter_user_scram_credentials::AlterUserScramCredentialsRequest;
use ottla_protocol::messages::alter_user_scram_credentials::request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ottla_protocol::messages::describe_user_scram_credentials as describe;
use ottla_protocol::messages::describe_user_scram_credentials::request::UserName;

use super::{Admin, check};

/// The iterations of each mechanism for which a user has a credential.
pub type UserCredentials = BTreeMap<ScramMechanism, i32>;

/// A new credential. The password itself is never sent.
#[derive(Clone, Copy)]
pub struct NewCredential<'a> {
    pub mechanism: ScramMechanism,
    pub password: &'a str,
    pub salt: &'a [u8],
    pub iterations: u32,
}

impl Admin {
    /// Returns the credentials of one user, or of all. A user without any is left out, and so is a
    /// mechanism that this client does not know.
    pub async fn describe_users(
        &self,
        user: Option<&str>,
    ) -> Result<BTreeMap<String, UserCredentials>, ClientError> {
        let users = user.map(|name| vec![UserName { name: name.into(), ..Default::default() }]);
        let request = describe::DescribeUserScramCredentialsRequest { users, ..Default::default() };
        let response = self.cluster.send_to_any(&request).await?;
        check("listing users", response.error_code, response.error_message.as_ref())?;
        let mut described = BTreeMap::new();
        for result in response.results {
            if ErrorCode::from_code(result.error_code) == ErrorCode::ResourceNotFound {
                continue;
            }
            check(&subject(&result.user), result.error_code, result.error_message.as_ref())?;
            let credentials = result.credential_infos.iter().filter_map(|credential| {
                Some((ScramMechanism::from_code(credential.mechanism)?, credential.iterations))
            });
            described.insert(result.user.to_string(), credentials.collect());
        }
        Ok(described)
    }

    /// Creates or replaces a credential. Kafka takes only one for each user and request.
    pub async fn set_credential(
        &self,
        user: &str,
        credential: NewCredential<'_>,
    ) -> Result<(), ClientError> {
        let NewCredential { mechanism, password, salt, iterations } = credential;
        let upsertions = vec![ScramCredentialUpsertion {
            name: user.into(),
            mechanism: mechanism.code(),
            iterations: i32::try_from(iterations).unwrap_or(i32::MAX),
            salt: salt.to_vec().into(),
            salted_password: mechanism
                .salted_password(password.as_bytes(), salt, iterations)
                .into(),
            ..Default::default()
        }];
        self.alter_user(AlterUserScramCredentialsRequest { upsertions, ..Default::default() }).await
    }

    pub async fn delete_credential(
        &self,
        user: &str,
        mechanism: ScramMechanism,
    ) -> Result<(), ClientError> {
        let (name, mechanism) = (user.into(), mechanism.code());
        let deletions = vec![ScramCredentialDeletion { name, mechanism, ..Default::default() }];
        self.alter_user(AlterUserScramCredentialsRequest { deletions, ..Default::default() }).await
    }

    async fn alter_user(
        &self,
        request: AlterUserScramCredentialsRequest,
    ) -> Result<(), ClientError> {
        let mut response = self.cluster.send_to_any(&request).await?;
        // Kafka's brokers in ZooKeeper mode do not forward this request.
        let is_misdirected = |code| ErrorCode::from_code(code) == ErrorCode::NotController;
        if response.results.iter().any(|result| is_misdirected(result.error_code)) {
            self.cluster.refresh(&[]).await?;
            response = self.cluster.send_to_controller(&request).await?;
        }
        response.results.iter().try_for_each(|result| {
            check(&subject(&result.user), result.error_code, result.error_message.as_ref())
        })
    }
}

fn subject(user: &str) -> String {
    format!("user {user:?}")
}
