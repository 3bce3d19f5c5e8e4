//! The broker's authorizer. The ACLs are part of the metadata image and `ottla_common::acl`
//! decides; this adds the broker's policy and reports denials in the log.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::acl::{Access, AclPolicy, Requester, Verdict};
use ottla_common::log_throttle::LogThrottle;
use ottla_common::principal::Principal;
use ottla_metadata::config::broker::AuthorizationConfig;
use tracing::{debug, info, warn};

/// A denied client usually retries without end. The audit log has every denial.
const DENIAL_LOG_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Authorizer {
    policy: Arc<AclPolicy>,
    denials: LogThrottle,
}

impl Authorizer {
    /// `None` if every client may do everything.
    pub fn new(config: &AuthorizationConfig) -> Option<Self> {
        match (config.is_enabled, config.policy == AclPolicy::default()) {
            (true, true) => warn!(
                "the authorizer is on and super.users is empty: only clients that existing ACLs \
                 allow can do anything, including creating ACLs. Set super.users=User:NAME"
            ),
            (false, false) => warn!(
                "super.users and allow.everyone.if.no.acl.found have no effect without \
                 authorizer.class.name: every client has full access"
            ),
            _ => {}
        }
        for flaw in config.policy.super_users.iter().filter_map(Principal::flaw) {
            warn!("an entry of super.users has no effect: {flaw}");
        }
        config.is_enabled.then(|| Self {
            policy: Arc::new(config.policy.clone()),
            denials: LogThrottle::new(DENIAL_LOG_INTERVAL),
        })
    }

    pub fn policy(&self) -> &Arc<AclPolicy> {
        &self.policy
    }

    /// Logs denials at INFO, at most one for each interval, and all other decisions at DEBUG.
    pub fn log(&self, request: &str, who: Requester<'_>, access: Access<'_>, rule: Verdict<'_>) {
        let Access { operation, resource_type, name } = access;
        let (host, is_allowed) = (who.host, rule.is_allowed());
        let principal = || who.principal.to_string();
        match (!is_allowed).then(|| self.denials.count()).flatten() {
            Some(denials) => info!(
                principal = ?principal(), %host, %operation, %resource_type, ?name, request,
                denials,
                "access denied: {rule}"
            ),
            None => debug!(
                principal = ?principal(), %host, %operation, %resource_type, ?name, request,
                is_allowed, "access decided: {rule}"
            ),
        }
    }
}
