//! The parts of the broker that the registry's port uses.

use std::sync::Arc;

use ottla_common::audit::AuditLog;
use ottla_common::problems::Problems;
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::watcher::ImageHandle;

use crate::metrics::Metrics;
use crate::network::descriptors::Descriptors;
use crate::schemas::Schemas;
use crate::security::authorizer::Authorizer;
use crate::security::sessions::Logins;

/// Logins, ACLs and the audit log are those of the Kafka listeners.
pub(crate) struct RegistryParts {
    pub config: Arc<BrokerConfig>,
    pub image: ImageHandle,
    pub schemas: Arc<Schemas>,
    pub logins: Arc<Logins>,
    pub authorizer: Option<Arc<Authorizer>>,
    pub audit: Option<AuditLog>,
    pub metrics: Arc<Metrics>,
    pub problems: Problems,
    pub descriptors: Descriptors,
}
