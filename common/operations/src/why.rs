//! Says why a group lags, or what holds up a topic, a client or the cluster: one sentence, the
//! evidence, and the next step.
//!
//! `gather` asks the cluster and fills an `Evidence`; `diagnosis` is a pure function of it. On
//! Ottla the evidence includes the brokers' history. On Kafka it is what two looks at the offsets
//! show, and the answer says what that leaves open.

mod answer;
mod diagnosis;
mod evidence;
mod gather;
mod group_kinds;
mod samples;
mod words;

use std::time::Duration;

pub use answer::{Answer, Cause, Fact, Finding, RecordAddress, Subject, Verdict};
use futures_util::future::BoxFuture;
pub use words::command;

use ottla_client::admin::Admin;

/// The console asks for all that a page could show, so a denial there holds up no application.
pub const CONSOLE_CLIENT_ID: &str = "ottla-console";

/// The default client ID of `ottla`. It reads configs on its own to warn of them.
pub const CLI_CLIENT_ID: &str = "ottla-cli";

#[derive(Clone, Debug)]
pub struct WhyOptions {
    /// For how long a record may wait for its group before that counts as lag. A transaction may
    /// stay open for half of it, and a replica may hold a commit back for a sixth.
    pub patience: Duration,
    /// For how long to watch the offsets if the brokers keep no history of them.
    pub watch: Duration,
    /// The limit of each request, with its retries.
    pub request_timeout: Duration,
}

impl Default for WhyOptions {
    fn default() -> Self {
        Self {
            patience: Duration::from_secs(60),
            // Longer than Kafka's default `auto.commit.interval.ms`.
            watch: Duration::from_secs(6),
            request_timeout: Duration::from_secs(5),
        }
    }
}

/// Never fails: a cluster that does not answer, or a missing right, is part of the answer.
pub fn explain<'a>(
    admin: &'a Admin,
    subject: &'a Subject,
    options: &'a WhyOptions,
) -> BoxFuture<'a, Answer> {
    Box::pin(async move { diagnosis::diagnose(&gather::gather(admin, subject, options).await) })
}
