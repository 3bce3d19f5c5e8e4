//! Writes SCRAM credentials and delegation tokens to the tree.
//!
//! The tree is the coordinator's znode tree; the image is this broker's snapshot of it, which may
//! lag.

use std::sync::atomic::{AtomicBool, Ordering};

use ottla_common::cluster_tree::{ConfigKind, ConfigOverrides, DelegationToken};
use ottla_common::coordination::client::CoordinationClientError;
use ottla_common::coordination::protocol::{CoordinationError, Op, Request};
use ottla_common::principal::Principal;
use ottla_common::scram::{ScramCredential, ScramMechanism, credential_id};
use ottla_common::types::Uuid;
use ottla_metadata::config::Overrides;
use ottla_protocol::error_code::ErrorCode;
use tracing::info;

use super::{AdminError, ClusterAdmin};
use crate::controller::writes::{create_node, is_lost_race};

/// Receives a node's value, and whether an earlier attempt may have succeeded.
pub(super) type Editor<'a> = dyn Fn(Option<&[u8]>, bool) -> Result<Edit, AdminError> + Sync + 'a;

/// What becomes of a node.
pub(super) enum Edit {
    Keep,
    Put(Vec<u8>),
    Delete,
}

impl ClusterAdmin {
    /// Sets a user's credential of one mechanism, or deletes it if `credential` is `None`. The
    /// user's other credential and quotas stay. Its delegation tokens and the rights of its roles
    /// go with its last credential.
    ///
    /// # Errors
    /// `RESOURCE_NOT_FOUND` if there is nothing to delete.
    pub async fn alter_scram_credential(
        &self,
        user: &str,
        mechanism: ScramMechanism,
        credential: Option<&ScramCredential>,
    ) -> Result<(), AdminError> {
        // A former user, whose deletion may have been interrupted or made by an earlier build.
        let is_former = self.image.load().user(user).is_some_and(|it| !has_credential(it));
        if is_former && credential.is_some() {
            self.revoke_tokens(user).await?;
        }
        // First, so that an interrupted deletion leaves no roles to a later user of this name.
        let image = self.image.load();
        let held = ScramMechanism::ALL.into_iter();
        let is_last =
            held.filter(|it| image.scram_credential_id(user, *it).is_some()).eq([mechanism]);
        if is_last && credential.is_none() {
            self.retire_from_roles(user).await?;
        }
        let new_id = Uuid::random()
            .map_err(|error| AdminError::new(ErrorCode::UnknownServerError, error.to_string()))?;
        let (new_id, is_gone) = (new_id.to_string(), AtomicBool::new(false));
        let edit = |data: Option<&[u8]>, may_be_done: bool| {
            let current =
                data.map(ConfigOverrides::decode).transpose().map_err(|_| unreadable())?;
            let mut config = current.unwrap_or_default().config;
            let key = mechanism.name().to_owned();
            if let Some(credential) = credential {
                let id = config.get(&key).map_or(new_id.as_str(), |old| credential_id(old));
                let text = credential.encode_with_id(id);
                config.insert(key, text);
            } else if config.remove(&key).is_none() && !may_be_done {
                let text = "Attempt to delete a user credential that does not exist";
                return Err(AdminError::new(ErrorCode::ResourceNotFound, text));
            }
            is_gone.store(!has_credential(&config), Ordering::Relaxed);
            Ok(Edit::Put(ConfigOverrides::new(config).encode()))
        };
        self.edit(&ConfigOverrides::path(ConfigKind::Users, user), &edit).await?;
        let verb = if credential.is_some() { "set" } else { "deleted" };
        info!(?user, %mechanism, "{verb} a SCRAM credential");
        if is_gone.load(Ordering::Relaxed) {
            self.retire_from_roles(user).await?;
            self.revoke_tokens(user).await?;
        }
        Ok(())
    }

    /// Deletes the tokens that a user owns or has requested. Also takes the user off the renewers
    /// of others, since a renewer can read a token's secret.
    async fn revoke_tokens(&self, user: &str) -> Result<(), AdminError> {
        let principal = Principal::user(user);
        let edit = |data: Option<&[u8]>, _| {
            let Some(Ok(mut token)) = data.map(DelegationToken::decode) else {
                return Ok(Edit::Keep);
            };
            if token.owner == principal || token.requester == principal {
                return Ok(Edit::Delete);
            }
            token.renewers.retain(|renewer| *renewer != principal);
            Ok(Edit::Put(token.encode()))
        };
        let image = self.image.load();
        for (id, token) in &image.delegation_tokens {
            if token.value.is_managed_by(&principal) {
                self.edit(&DelegationToken::path(id), &edit).await?;
                info!(?user, token = id.as_str(), "took a delegation token from a deleted user");
            }
        }
        Ok(())
    }

    pub async fn create_token(&self, token: &DelegationToken) -> Result<(), AdminError> {
        self.edit(&DelegationToken::path(&token.id), &|_, _| Ok(Edit::Put(token.encode()))).await
    }

    /// Moves a token's expiry, or deletes the token if there is no new time.
    ///
    /// # Errors
    /// `DELEGATION_TOKEN_NOT_FOUND` if the token to be changed is gone.
    pub(crate) async fn set_token_expiry(
        &self,
        id: &str,
        at_ms: Option<i64>,
    ) -> Result<(), AdminError> {
        let edit = |data: Option<&[u8]>, _| match (data, at_ms) {
            (_, None) => Ok(Edit::Delete),
            (Some(data), Some(expires_at_ms)) => {
                let token = DelegationToken::decode(data).map_err(|_| unreadable())?;
                Ok(Edit::Put(DelegationToken { expires_at_ms, ..token }.encode()))
            }
            (None, Some(_)) => Err(AdminError::new(ErrorCode::DelegationTokenNotFound, "")),
        };
        self.edit(&DelegationToken::path(id), &edit).await
    }

    /// Deletes the tokens that have expired, unless they were renewed meanwhile.
    pub(crate) async fn delete_expired_tokens(&self, now_ms: i64) -> Result<(), AdminError> {
        let edit = |data: Option<&[u8]>, _| match data.map(DelegationToken::decode) {
            Some(Ok(token)) if token.has_expired(now_ms) => Ok(Edit::Delete),
            _ => Ok(Edit::Keep),
        };
        let image = self.image.load();
        for (id, token) in &image.delegation_tokens {
            if token.value.has_expired(now_ms) {
                self.edit(&DelegationToken::path(id), &edit).await?;
            }
        }
        Ok(())
    }

    /// Changes a node by compare-and-set, and waits until the image shows that.
    pub(super) async fn edit(&self, path: &str, edit: &Editor<'_>) -> Result<(), AdminError> {
        let mut may_be_done = false;
        loop {
            let found = self.client.get(path).await?;
            let version = found.as_ref().map(|(_, stat)| stat.version);
            let (value, path) = (found.as_ref().map(|(data, _)| &data[..]), path.to_owned());
            let op = match (edit(value, may_be_done)?, version) {
                (Edit::Keep, _) | (Edit::Delete, None) => return Ok(()),
                (Edit::Delete, Some(_)) => Op::Delete { path, version },
                (Edit::Put(data), Some(_)) => Op::SetData { path, data, version },
                (Edit::Put(data), None) => create_node(path, data),
            };
            match self.client.request_with_zxid(Request::Multi(vec![op])).await {
                Ok((zxid, _)) => {
                    self.shown_at(zxid).await;
                    return Ok(());
                }
                Err(CoordinationClientError::Unknown) => may_be_done = true,
                // Without its parent, a node can never be created.
                Err(error) if version.is_none() && is_missing(&error) => {
                    return Err(AdminError::from_client(&error));
                }
                Err(error) if is_lost_race(&error) => {}
                Err(error) => return Err(AdminError::from_client(&error)),
            }
        }
    }
}

fn has_credential(configs: &Overrides) -> bool {
    ScramMechanism::ALL.iter().any(|mechanism| configs.contains_key(mechanism.name()))
}

fn is_missing(error: &CoordinationClientError) -> bool {
    matches!(error.refusal_in_multi(), Some(CoordinationError::NoNode { .. }))
}

/// Does not quote the cause, which may contain part of a credential.
fn unreadable() -> AdminError {
    AdminError::new(
        ErrorCode::UnknownServerError,
        "The value in the coordinator's tree is invalid.",
    )
}
