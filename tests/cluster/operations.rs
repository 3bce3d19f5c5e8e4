//! Dynamic configuration, quotas and monitoring.

mod dynamic_configs;
mod health_page;
mod monitoring;
mod quotas;
mod retention;
