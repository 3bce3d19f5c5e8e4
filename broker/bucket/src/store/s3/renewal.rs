//! Fetches temporary credentials again when the store refuses them.
//!
//! `object_store` keeps them until they expire by this machine's clock, which may be behind or have
//! stood still. It cannot be told to drop them, so the client is built again.

use std::time::{Duration, Instant};

use object_store::aws::{AmazonS3, AmazonS3Builder};
use parking_lot::Mutex;

pub(super) struct RenewableClient {
    /// `None` if the credentials are fixed.
    builder: Option<AmazonS3Builder>,
    current: Mutex<CurrentClient>,
}

#[derive(Clone)]
pub(super) struct CurrentClient {
    pub client: AmazonS3,
    renewed_at: Option<Instant>,
}

impl RenewableClient {
    pub(super) fn new(builder: AmazonS3Builder, is_temporary: bool) -> object_store::Result<Self> {
        let current =
            Mutex::new(CurrentClient { client: builder.clone().build()?, renewed_at: None });
        Ok(Self { builder: is_temporary.then_some(builder), current })
    }

    pub(super) fn get(&self) -> CurrentClient {
        self.current.lock().clone()
    }

    /// Has the next call fetch new credentials, at most once in `interval`. Returns whether another
    /// attempt has newer ones than the call that has failed, which may have begun before a renewal.
    pub(super) fn renew(&self, refused: &CurrentClient, interval: Duration) -> bool {
        let Some(builder) = &self.builder else { return false };
        let mut current = self.current.lock();
        if current.renewed_at == refused.renewed_at
            && current.renewed_at.is_none_or(|at| at.elapsed() >= interval)
            && let Ok(client) = builder.clone().build()
        {
            *current = CurrentClient { client, renewed_at: Some(Instant::now()) };
        }
        current.renewed_at != refused.renewed_at
    }
}
