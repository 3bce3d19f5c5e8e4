//! Runs the library's blocking calls beside the async workers, a bounded number at a time.

use std::sync::Arc;

use tokio::sync::{Semaphore, oneshot};

#[derive(Debug)]
pub(super) struct Calls(Arc<Semaphore>);

impl Calls {
    pub(super) fn new(count_max: usize) -> Self {
        Self(Arc::new(Semaphore::new(count_max)))
    }

    /// Waits for a turn, and for the result. A call cannot be interrupted, so it keeps its turn if
    /// the caller gives up. It has a thread of its own, because a runtime that stops would wait for
    /// one of its pool, and so for a silent KDC.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, String> {
        let turn = Arc::clone(&self.0).acquire_owned().await;
        let (sender, result) = oneshot::channel();
        let thread = std::thread::Builder::new().name("kerberos".to_owned()).spawn(move || {
            let _turn = turn;
            let _ = sender.send(call());
        });
        thread.map_err(|error| format!("cannot start a thread for Kerberos: {error}"))?;
        result.await.map_err(|_| "the thread for Kerberos has failed".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn an_abandoned_call_keeps_its_turn_until_it_returns() {
        let (calls, (release, released)) = (Calls::new(1), std::sync::mpsc::channel::<()>());
        assert!(calls.run(move || released.recv()).now_or_never().is_none());
        assert_eq!(calls.0.available_permits(), 0);
        drop(release);
        assert_eq!(calls.run(|| 7).await, Ok(7));
    }
}
