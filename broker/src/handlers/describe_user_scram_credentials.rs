//! DescribeUserScramCredentials (key 50), version 0 (KIP-554).
//!
//! Behaviour:
//! - Lists the mechanisms and iterations of the named users, or of all if none is named. Salts and
//!   keys are never shown.
//! - RESOURCE_NOT_FOUND for a user without credentials, DUPLICATE_RESOURCE for one named twice.
//!
//! Missing: nothing.

use ottla_common::scram::ScramMechanism;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_user_scram_credentials::response::{
    CredentialInfo, DescribeUserScramCredentialsResult as UserResult,
};
use ottla_protocol::messages::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::dedup::keep_first;

pub(crate) fn handle(
    context: &Context,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let mut names: Vec<&str> = request.users.iter().flatten().map(|user| &*user.name).collect();
    let duplicates = keep_first(&mut names, |name| *name);
    if !context.is_authorized(Operation::Describe, Resource::Cluster) {
        let (code, text) = (ErrorCode::ClusterAuthorizationFailed, "Cluster authorization failed.");
        return DescribeUserScramCredentialsResponse {
            error_code: code.code(),
            error_message: Some(text.into()),
            results: names.iter().map(|name| failed(name, code, text)).collect(),
            ..DescribeUserScramCredentialsResponse::default()
        };
    }
    let named = |name: &&str| {
        if duplicates.contains(name) {
            let text =
                "Cannot describe SCRAM credentials for the same user twice in a single request";
            return failed(name, ErrorCode::DuplicateResource, &about(text, name));
        }
        described(context, name).unwrap_or_else(|| {
            let text = "Attempt to describe a user credential that does not exist";
            failed(name, ErrorCode::ResourceNotFound, &about(text, name))
        })
    };
    let results = if names.is_empty() {
        context.image.users().filter_map(|(name, _)| described(context, name)).collect()
    } else {
        names.iter().map(named).collect()
    };
    DescribeUserScramCredentialsResponse { results, ..Default::default() }
}

/// A message with the user's name, which is cut off where a response could not hold it.
fn about(text: &str, name: &str) -> String {
    format!("{text}: {name:.1024}")
}

fn described(context: &Context, name: &str) -> Option<UserResult> {
    let infos = ScramMechanism::ALL.into_iter().filter_map(|mechanism| {
        let iterations = context.image.scram_credential(name, mechanism)?.iterations;
        Some(CredentialInfo {
            mechanism: mechanism.code(),
            iterations: i32::try_from(iterations).unwrap_or(i32::MAX),
            ..CredentialInfo::default()
        })
    });
    let result =
        UserResult { user: name.into(), credential_infos: infos.collect(), ..Default::default() };
    (!result.credential_infos.is_empty()).then_some(result)
}

fn failed(name: &str, code: ErrorCode, text: &str) -> UserResult {
    UserResult {
        user: name.into(),
        error_code: code.code(),
        error_message: Some(text.into()),
        ..UserResult::default()
    }
}
