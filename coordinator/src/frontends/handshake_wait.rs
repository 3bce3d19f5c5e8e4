//! Waits for the write that opens or resumes a session, which takes as long as the disks do.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::coordination::protocol::{CoordinationError, SessionRequest};

use crate::requests::{Granted, Opening, Service};
use crate::watches::Outbox;

/// Well within `disconnect.grace.ms`, which may be all that is left of a session.
const KEEP_ALIVE: Duration = Duration::from_millis(100);

/// [`Service::open_session`], which keeps a session alive while it is being resumed. Gives up if
/// this member stalls meanwhile.
pub(super) async fn open_session(
    service: &Arc<Service>,
    opening: Opening,
    outbox: Outbox,
) -> Result<Granted, CoordinationError> {
    let request = opening.session.clone();
    let mut opening = Box::pin(service.open_session(opening, outbox));
    loop {
        if let Ok(opened) = tokio::time::timeout(KEEP_ALIVE, &mut opening).await {
            return opened;
        }
        if service.ensemble().is_stalled() {
            return Err(CoordinationError::Unavailable);
        }
        if let SessionRequest::Resume { session_id, password } = &request
            && service.is_password(*session_id, password)
        {
            service.touch(*session_id);
        }
    }
}
