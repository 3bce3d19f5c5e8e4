//! Secure random bytes, for session passwords and nonces.

use std::fmt;
use std::sync::Arc;

use ottla_common::coordination::protocol::CoordinationError;

type Fill = dyn Fn(&mut [u8]) -> Result<(), getrandom::Error> + Send + Sync;

/// A source of randomness. Clones share it.
#[derive(Clone)]
pub struct Secrets(Arc<Fill>);

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secrets")
    }
}

impl Default for Secrets {
    /// The operating system's source.
    fn default() -> Self {
        Self(Arc::new(getrandom::fill))
    }
}

impl Secrets {
    /// Takes the bytes from `fill`, so that a simulator can reproduce them.
    pub fn deterministic(fill: impl Fn(&mut [u8]) + Send + Sync + 'static) -> Self {
        Self(Arc::new(move |bytes| {
            fill(bytes);
            Ok(())
        }))
    }

    /// Fails with [`CoordinationError::Unavailable`] if the system has no randomness.
    pub fn random_bytes<const SIZE: usize>(&self) -> Result<[u8; SIZE], CoordinationError> {
        let mut bytes = [0; SIZE];
        (self.0)(&mut bytes).map_err(|error| {
            tracing::error!(%error, "cannot get random bytes from the system");
            CoordinationError::Unavailable
        })?;
        Ok(bytes)
    }
}
