//! Names under which earlier releases knew the broker's loggers.

/// Each alias with its module, both within `ottla_broker`.
const ALIASES: [(&str, &str); 28] = [
    ("controller::acls", "admin::acls"),
    ("controller::admin", "admin::topics"),
    ("controller::admin_error", "admin::error"),
    ("controller::adoption", "admin::adoption"),
    ("controller::configs", "admin::configs"),
    ("controller::controlled_shutdown", "admin::controlled_shutdown"),
    ("controller::credentials", "admin::credentials"),
    ("controller::deletion", "admin::deletion"),
    ("controller::features", "admin::features"),
    ("controller::partition_admin", "admin::partition_admin"),
    ("controller::quotas", "admin::quotas"),
    ("controller::restoration", "admin::restoration"),
    ("controller::roles", "admin::roles"),
    ("controller::schemas", "admin::schemas"),
    ("controller::unregistration", "admin::unregistration"),
    ("replication::directories", "replication::background::directories"),
    ("replication::disk_watch", "replication::background::disk_watch"),
    ("replication::fetcher", "replication::follower::fetcher"),
    ("replication::housekeeping", "replication::background::housekeeping"),
    ("replication::isr_changes", "replication::background::isr_changes"),
    ("replication::log_audit", "replication::background::log_audit"),
    ("replication::partition::compaction", "replication::partition::preparation"),
    ("replication::partition::deleting", "replication::unified_log::start"),
    ("replication::partition::leadership_status", "replication::partition::transitions"),
    ("replication::partition::reading", "replication::unified_log::reads"),
    ("replication::partition::tier", "replication::partition::preparation"),
    ("replication::partition::transactions", "replication::partition::writing"),
    ("replication::resignation", "replication::background::resignation"),
];

/// The module path of an alias, or of a name below one.
pub(super) fn resolve(logger: &str) -> Option<String> {
    ALIASES.iter().find_map(|(alias, module)| renamed(logger, alias, module))
}

/// The aliases that select this module.
pub fn aliases_of(logger: &str) -> impl Iterator<Item = String> {
    ALIASES.iter().filter_map(|(alias, module)| renamed(logger, module, alias))
}

fn renamed(logger: &str, from: &str, to: &str) -> Option<String> {
    let rest = logger.strip_prefix("ottla_broker::")?.strip_prefix(from)?;
    (rest.is_empty() || rest.starts_with("::")).then(|| format!("ottla_broker::{to}{rest}"))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use tracing::level_filters::LevelFilter;

    use super::*;
    use crate::logging::LogLevels;

    fn covers(logger: &str, module: &str) -> bool {
        let levels: LogLevels = format!("warn,ottla_broker::{logger}=debug").parse().unwrap();
        levels.of(&format!("ottla_broker::{module}")) == LevelFilter::DEBUG
    }

    #[test]
    fn an_alias_and_its_parent_select_a_module_that_exists() {
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("../broker/src");
        for (alias, module) in ALIASES {
            let file = sources.join(module.replace("::", "/")).with_extension("rs");
            assert!(file.exists(), "{module}");
            assert!(covers(alias, module), "{alias}");
            assert!(covers(alias.rsplit_once("::").unwrap().0, module), "the parent of {alias}");
        }
    }

    #[test]
    fn an_alias_covers_submodules_but_not_neighbours() {
        let warnings = "replication::background::log_audit::warnings";
        assert!(covers("replication::log_audit::warnings", warnings));
        assert!(!covers("controller::admin", "admin::acls"));
        assert_eq!(resolve("ottla_broker::controller::administration"), None);
    }
}
