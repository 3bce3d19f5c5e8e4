//! The fields of the broker's lines in the audit log, which `ottla_common::audit` writes. No field
//! may contain a secret.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ottla_common::audit::{AuditConfig, AuditLog};
use ottla_common::panics::PanicAlarm;
use ottla_metadata::config::BrokerConfig;
use serde::Serialize;
use serde_json::Value;

use crate::error::Error;

/// `None` if `audit.log.file` is not set.
pub(crate) fn start(config: &BrokerConfig, panics: &PanicAlarm) -> Result<Option<AuditLog>, Error> {
    let Some(file) = config.authorization.audit_log_file.clone() else { return Ok(None) };
    let events = config.authorization.audit_log_events.clone();
    let started = AuditLog::start(&AuditConfig { file, events }, panics);
    started.map(Some).map_err(|error| Error::Config(error.to_string()))
}

/// A change, a denial or an allowed operation.
#[derive(Debug, Serialize)]
pub(crate) struct AuditEvent<'a> {
    pub broker: i32,
    pub principal: String,
    pub host: IpAddr,
    pub listener: &'a str,
    pub client_id: Option<&'a str>,
    pub request: &'a str,
    pub operation: &'a str,
    pub resource_type: &'a str,
    pub resource: &'a str,
    /// What was changed, or the rule that decided.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub details: Value,
}

/// A login, successful or not.
#[derive(Debug, Serialize)]
pub(super) struct LoginEvent<'a> {
    pub broker: i32,
    /// Of a successful login.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// Of a successful login with an OAuth token.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub groups: BTreeSet<String>,
    /// The name that a failed login has claimed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<&'a str>,
    pub host: IpAddr,
    pub listener: &'a str,
    pub client_id: Option<&'a str>,
    pub mechanism: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<&'a str>,
}
