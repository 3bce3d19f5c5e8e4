//! Says on standard error what a command waits for, so that none is silent for long.

use std::pin::pin;
use std::time::Duration;

use ottla_client::cluster::Cluster;
use ottla_common::kafka_client::ClientError;
use ottla_common::text::with_causes;

use crate::output::{client_error, printable, prints};

/// How long a command may be silent.
pub(crate) const SILENCE_MAX: Duration = Duration::from_millis(1_500);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) fn announce(subject: &str) {
    eprintln!("Waiting for {}", printable(subject));
}

/// Runs `work`, and names `subject` if it takes a while and prints no result meanwhile.
pub async fn announced<T>(subject: impl FnOnce() -> String, work: impl Future<Output = T>) -> T {
    let (mut work, printed) = (pin!(work), prints());
    if let Ok(done) = tokio::time::timeout(SILENCE_MAX, &mut work).await {
        return done;
    }
    if prints() == printed {
        announce(&subject());
    }
    work.await
}

/// Repeats one round of a command that has no end while the brokers are away, and says so.
pub async fn outlasting<T>(mut round: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let mut notices = Notices::default();
    loop {
        match round().await {
            Err(error) if client_error(&error).is_some_and(ClientError::is_retriable) => {
                notices.update(Some(format!("the cluster: {}", with_causes(&*error))));
                tokio::time::sleep(SILENCE_MAX).await;
            }
            done => return done,
        }
    }
}

/// Announces what a lasting wait is for, once for each subject.
#[derive(Default)]
pub(crate) struct Notices {
    announced: Vec<String>,
}

impl Notices {
    /// `None`: nothing is waited for any more.
    pub(crate) fn update(&mut self, subject: Option<String>) {
        match subject {
            Some(subject) if self.announced.contains(&subject) => {}
            Some(subject) => {
                announce(&subject);
                self.announced.push(subject);
            }
            None => self.announced.clear(),
        }
    }
}

/// Announces the slow operations of this client until the runtime ends.
pub(crate) fn watch(cluster: Cluster) {
    tokio::spawn(async move {
        let mut notices = Notices::default();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            notices.update(cluster.waits_for(SILENCE_MAX));
        }
    });
}
