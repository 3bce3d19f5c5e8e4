//! AlterUserScramCredentials (key 51), version 0 (KIP-554).
//!
//! Behaviour:
//! - Sets or deletes one credential of each user. The request carries the salted password; only
//!   the keys derived from it are stored. All live brokers know the change when this one replies.
//! - Deleting a credential closes the connections that logged in with it. Replacing one does not.
//!   Deleting a user's last one deletes its delegation tokens too.
//! - DUPLICATE_RESOURCE for a user named twice, RESOURCE_NOT_FOUND for deleting a missing one,
//!   UNSUPPORTED_SASL_MECHANISM, and UNACCEPTABLE_CREDENTIAL for an invalid name, salt, salted
//!   password or number of iterations.
//!
//! Missing: a user named `<default>`. Credentials are stored with the user's quotas in the
//! coordinator's node `/config/users/<name>`, and that name holds the defaults for all users.

use ottla_common::cluster_tree::DEFAULT_ENTITY;
use ottla_common::scram::{ITERATIONS, ScramCredential, ScramMechanism};
use ottla_metadata::features::MetadataKind;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::alter_user_scram_credentials::request::ScramCredentialUpsertion;
use ottla_protocol::messages::alter_user_scram_credentials::response;
use ottla_protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
};
use serde_json::json;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::dedup::keep_first;
use crate::admin::AdminError;

type UserResult = response::AlterUserScramCredentialsResult;

/// The longest name and the longest salt, in bytes.
const FIELD_SIZE_MAX: usize = 1024;

struct Change<'a> {
    user: &'a str,
    mechanism: i8,
    /// `None` for a deletion.
    upsertion: Option<&'a ScramCredentialUpsertion>,
}

pub(crate) async fn handle(
    context: Context,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let mut changes = Vec::new();
    for deletion in &request.deletions {
        changes.push(Change {
            user: &deletion.name,
            mechanism: deletion.mechanism,
            upsertion: None,
        });
    }
    for new in &request.upsertions {
        changes.push(Change { user: &new.name, mechanism: new.mechanism, upsertion: Some(new) });
    }
    let duplicates = keep_first(&mut changes, |change| change.user);
    let is_authorized = context.is_authorized(Operation::Alter, Resource::Cluster);
    let mut results = Vec::with_capacity(changes.len());
    for change in &changes {
        let altered = if !is_authorized {
            let code = ErrorCode::ClusterAuthorizationFailed;
            Err(AdminError::new(code, "Cluster authorization failed."))
        } else if duplicates.contains(change.user) {
            let text = "A user credential cannot be altered twice in the same request";
            Err(AdminError::new(ErrorCode::DuplicateResource, text))
        } else if let (Some(_), Err(text)) =
            (change.upsertion, context.image.features.allows(MetadataKind::ScramUsers))
        {
            Err(AdminError::new(ErrorCode::UnsupportedVersion, text))
        } else {
            alter(&context, change).await
        };
        let error = altered.err();
        results.push(UserResult {
            user: change.user.into(),
            error_code: error.as_ref().map_or(ErrorCode::None, |error| error.code).code(),
            error_message: error.map(|error| error.message.into()),
            ..UserResult::default()
        });
    }
    AlterUserScramCredentialsResponse { results, ..AlterUserScramCredentialsResponse::default() }
}

async fn alter(context: &Context, change: &Change<'_>) -> Result<(), AdminError> {
    let user = change.user;
    if user.is_empty() {
        return Err(unacceptable("Username must not be empty"));
    }
    if user == DEFAULT_ENTITY || user.len() > FIELD_SIZE_MAX {
        return Err(unacceptable("Username must not be <default> or longer than 1024 bytes"));
    }
    let mechanism = ScramMechanism::from_code(change.mechanism).ok_or_else(|| {
        AdminError::new(ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism")
    })?;
    let credential = change.upsertion.map(|new| credential(mechanism, new)).transpose()?;
    context.parts.admin.alter_scram_credential(user, mechanism, credential.as_ref()).await?;
    context.audit(
        Operation::Alter,
        Resource::Cluster,
        || json!({"user": user, "mechanism": mechanism.name(), "deleted": credential.is_none()}),
    );
    Ok(())
}

fn credential(
    mechanism: ScramMechanism,
    new: &ScramCredentialUpsertion,
) -> Result<ScramCredential, AdminError> {
    let iterations = u32::try_from(new.iterations).unwrap_or(0);
    if !ITERATIONS.contains(&iterations) {
        let amount = if iterations < *ITERATIONS.start() { "few" } else { "many" };
        return Err(unacceptable(&format!("Too {amount} iterations")));
    }
    if !(1..=FIELD_SIZE_MAX).contains(&new.salt.len()) {
        return Err(unacceptable("The salt must have 1 to 1024 bytes"));
    }
    // A salted password is as long as the hash (RFC 5802). Keys can be derived from any other
    // length too, so without this check we would store a credential that no password matches.
    if new.salted_password.len() != mechanism.key_size() {
        return Err(unacceptable("The salted password does not have the length of the hash"));
    }
    let salt = new.salt.to_vec();
    Ok(ScramCredential::from_salted_password(mechanism, &new.salted_password, salt, iterations))
}

fn unacceptable(text: &str) -> AdminError {
    AdminError::new(ErrorCode::UnacceptableCredential, text)
}
