//! Tells the user what `retention.bytes` adds up to, after a command that changes the total.

use ottla_client::admin::Admin;
use ottla_operations::size_limit::SizeLimit;

use crate::output::printable;

/// The change has been made, so a failure here is only mentioned, and only if the command itself
/// `has_set_limit`.
pub(crate) async fn print_size_limit(admin: &Admin, topics: &[&str], has_set_limit: bool) {
    if topics.is_empty() {
        return;
    }
    match SizeLimit::read(admin, topics, None).await {
        Ok(Some(limit)) => {
            eprintln!("Note: {}", printable(&limit.summary()));
            if let Some(warning) = limit.warning() {
                eprintln!("Warning: {warning}");
            }
        }
        Err(error) if has_set_limit => eprintln!(
            "Note: retention.bytes limits each replica of each partition; the total is unknown: {}",
            printable(&error.to_string())
        ),
        Ok(None) | Err(_) => {}
    }
}
