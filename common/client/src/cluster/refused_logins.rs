//! Spaces out the logins that a broker refuses. A mirror has many duties that each connect again
//! on their own, and Amazon MSK counts refused logins against the rate that all its clients share.

use std::collections::HashMap;

use ottla_common::kafka_client::{ClientError, login_backoff};
use ottla_protocol::ErrorCode;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Backoff;

/// The last refusal of each broker, by its address.
#[derive(Default)]
pub(super) struct RefusedLogins(Mutex<HashMap<String, Refusal>>);

struct Refusal {
    error: ClientError,
    backoff: Backoff,
    not_before: Instant,
}

impl RefusedLogins {
    /// Runs `connect`, unless the broker has refused a login and the pause after it lasts. Then
    /// it returns that refusal at once.
    pub(super) async fn attempt<T>(
        &self,
        address: &str,
        connect: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        self.admit(address)?;
        let result = connect.await;
        let mut refusals = self.0.lock();
        match &result {
            Err(error) if error.code() == Some(ErrorCode::SaslAuthenticationFailed) => {
                let refusal = refusals.entry(address.to_owned()).or_insert_with(|| {
                    let mut backoff = login_backoff();
                    let not_before = Instant::now() + backoff.next(fastrand::f64());
                    Refusal { error: error.clone(), backoff, not_before }
                });
                refusal.error.clone_from(error);
            }
            _ => drop(refusals.remove(address)),
        }
        result
    }

    /// Begins the next pause with the attempt, so that only one caller makes it.
    fn admit(&self, address: &str) -> Result<(), ClientError> {
        if let Some(refusal) = self.0.lock().get_mut(address) {
            if Instant::now() < refusal.not_before {
                return Err(refusal.error.clone());
            }
            refusal.not_before = Instant::now() + refusal.backoff.next(fastrand::f64());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_refused_login_is_repeated_only_after_a_pause() {
        let (logins, code) = (RefusedLogins::default(), ErrorCode::SaslAuthenticationFailed);
        let refused = Err(ClientError::Refused { subject: "login".into(), code, message: None });
        let attempt = |address, result| logins.attempt(address, std::future::ready(result));
        assert_eq!(attempt("a:1", refused.clone()).await, refused);
        tokio::time::advance(Duration::from_millis(999)).await;
        assert_eq!(attempt("a:1", Ok(())).await, refused);
        assert_eq!(attempt("b:1", Ok(())).await, Ok(()));

        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(attempt("a:1", refused.clone()).await, refused);
        tokio::time::advance(Duration::from_millis(1_999)).await;
        assert_eq!(attempt("a:1", Ok(())).await, refused, "the second pause is longer");

        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(attempt("a:1", Ok(())).await, Ok(()));
        assert_eq!(attempt("a:1", Err(ClientError::Closed)).await, Err(ClientError::Closed));
        assert_eq!(attempt("a:1", Ok(())).await, Ok(()), "other failures cause no pause");
    }
}
