//! Reports the logins of clients and of other members: failures to a metric and the process's log,
//! and both kinds to the audit log.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::audit::{AuditKind, AuditLog, shortened};
use ottla_common::log_throttle::KeyedLogThrottle;
use ottla_common::types::MemberId;
use serde::Serialize;

use crate::metrics::Counter;

const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Clones share it. The default has no audit log.
#[derive(Clone, Debug)]
pub struct LoginLog(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    member_id: MemberId,
    audit: Option<AuditLog>,
    failures: Counter,
    warnings: KeyedLogThrottle<IpAddr>,
}

/// Who has tried to log in, and how.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct LoginAttempt<'a> {
    pub host: IpAddr,
    /// `digest`, `sasl`, `x509`, or `peer` for another member.
    pub mechanism: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<&'a str>,
}

#[derive(Serialize)]
struct Event<'a> {
    coordinator: MemberId,
    #[serde(flatten)]
    attempt: LoginAttempt<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
}

impl Default for LoginLog {
    fn default() -> Self {
        Self::new(MemberId(1), None)
    }
}

impl LoginLog {
    pub(crate) fn new(member_id: MemberId, audit: Option<AuditLog>) -> Self {
        let warnings = KeyedLogThrottle::new(WARNING_INTERVAL);
        Self(Arc::new(Shared { member_id, audit, failures: Counter::default(), warnings }))
    }

    pub(crate) fn succeeded(&self, attempt: LoginAttempt<'_>) {
        self.audit(AuditKind::Login, attempt, None);
    }

    /// Counts and audits a failure, and logs a warning.
    pub(crate) fn failed(&self, attempt: LoginAttempt<'_>, reason: &str) {
        self.count_failure(attempt, reason);
        let LoginAttempt { host, mechanism, user } = attempt;
        if let Some(failures) = self.0.warnings.count(host) {
            let (mechanism, user) = (shortened(mechanism), user.map(shortened));
            tracing::warn!(%host, mechanism, user, failures, "login failed: {reason}");
        }
    }

    /// Like `failed`, for callers that log a warning of their own.
    pub(crate) fn count_failure(&self, attempt: LoginAttempt<'_>, reason: &str) {
        self.0.failures.add_one();
        self.audit(AuditKind::LoginFailure, attempt, Some(reason));
    }

    pub(crate) fn failures(&self) -> u64 {
        self.0.failures.get()
    }

    pub(crate) fn dropped_lines(&self) -> u64 {
        self.0.audit.as_ref().map_or(0, AuditLog::dropped_lines)
    }

    pub(crate) fn audit_problem(&self) -> Option<String> {
        self.0.audit.as_ref().and_then(AuditLog::problem)
    }

    /// Waits until the audit log has all its lines.
    pub(crate) async fn flush(&self) {
        if let Some(log) = &self.0.audit {
            log.flush().await;
        }
    }

    fn audit(&self, kind: AuditKind, attempt: LoginAttempt<'_>, reason: Option<&str>) {
        let Some(log) = &self.0.audit else { return };
        let (host, user) = (attempt.host.to_canonical(), attempt.user.map(shortened));
        let attempt = LoginAttempt { host, user, mechanism: shortened(attempt.mechanism) };
        let reason = reason.map(shortened);
        log.record(kind, || Event { coordinator: self.0.member_id, attempt, reason });
    }
}
