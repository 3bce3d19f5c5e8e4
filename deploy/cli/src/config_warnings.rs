//! Warns of configs that a command has set, but that cannot take effect.

use ottla_client::admin::{Admin, ConfigChange, ConfigResource};
use ottla_operations::ineffective;

use crate::output::printable;

pub(crate) async fn after_change(admin: &Admin, resource: &ConfigResource, made: &[ConfigChange]) {
    for warning in ineffective::after_change(admin, resource, made).await {
        eprintln!("Warning: {}", printable(&warning));
    }
}

/// For a user who may create a topic, but not read its configs.
pub(crate) fn unchecked(topic: &str) {
    let reason = format!("you may not read those of {}", printable(topic));
    eprintln!("Warning: not all configs were checked for their effect ({reason})");
}

pub(crate) async fn after_creation(admin: &Admin, topic: &str, configs: &[(String, String)]) {
    let made = Vec::from_iter(configs.iter().map(|(key, value)| ConfigChange::set(key, value)));
    after_change(admin, &ConfigResource::topic(topic), &made).await;
}
