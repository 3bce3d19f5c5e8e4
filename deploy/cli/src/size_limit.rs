//! Tells the user what `retention.bytes` adds up to, after a command that changes the total.

use ottla_client::admin::Admin;
use ottla_operations::size_limit::{RETENTION_BYTES, SizeLimit};

use crate::output::printable;

/// `new_limit` is the value that the command has set, which not every broker may know yet. The
/// change has been made, so a failure here is at most mentioned.
pub(crate) async fn print_size_limit(admin: &Admin, topics: &[&str], new_limit: Option<i64>) {
    if topics.is_empty() {
        return;
    }
    match SizeLimit::read(admin, topics, new_limit).await {
        Ok(Some(limit)) => {
            eprintln!("Note: {}", printable(&limit.summary()));
            if let Some(warning) = limit.warning() {
                eprintln!("Warning: {warning}");
            }
        }
        Err(error) if new_limit >= Some(0) => eprintln!(
            "Note: retention.bytes limits each replica of each partition; the total is unknown: {}",
            printable(&error.to_string())
        ),
        Ok(None) | Err(_) => {}
    }
}

/// The `retention.bytes` among the configs of a command line.
pub(crate) fn limit_among(configs: &[(String, String)]) -> Option<i64> {
    configs.iter().rfind(|(key, _)| key == RETENTION_BYTES)?.1.trim().parse().ok()
}
