//! What can still be read of a native request from a newer client: enough to answer it.

use serde::Deserialize;
use serde::de::IgnoredAny;

/// A frame with a request that this member does not know.
#[derive(Deserialize)]
pub(super) struct UnknownRequest {
    pub(super) xid: u64,
    #[serde(rename = "request")]
    _request: IgnoredAny,
}
