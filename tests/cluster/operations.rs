//! Dynamic configuration, quotas and monitoring.

mod dynamic_configs;
mod monitoring;
mod quotas;
