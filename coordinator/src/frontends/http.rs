//! The HTTP pages for monitoring, see [`ottla_common::http::monitoring`]. A member is healthy
//! while its log accepts writes. It is ready if there is a leader and this member has applied
//! everything that is committed.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use ottla_common::http::monitoring::{HttpAccess, Pages};
use ottla_common::net::Listener;
use ottla_common::shutdown::Shutdown;

use self::disk_space::DiskSpace;
use self::exposition::Exposition;
use super::FrontEnds;

pub(crate) mod disk_space;
mod exposition;
mod zookeeper;

struct MemberPages {
    front_ends: Arc<FrontEnds>,
    disk: DiskSpace,
}

impl Pages for MemberPages {
    fn metrics(&self) -> Result<String, fmt::Error> {
        Exposition::new(&self.front_ends, &self.disk).text()
    }

    fn health(&self) -> Result<(), String> {
        self.front_ends.service().health()
    }

    fn warnings(&self) -> Vec<String> {
        let options = self.front_ends.service().options();
        let (problems, open) = (options.metrics.problems.sentences(), &options.protected_mode);
        let audit = options.login_log.audit_problem();
        let troubles = self.disk.warning().into_iter().chain(self.front_ends.words().refusals());
        troubles.chain(problems).chain(audit).chain(open.warning()).collect()
    }

    fn readiness(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(self.front_ends.service().readiness())
    }
}

/// Serves the pages until the member stops.
pub(crate) async fn serve(
    listener: Listener,
    front_ends: Arc<FrontEnds>,
    disk: DiskSpace,
    access: HttpAccess,
    shutdown: Shutdown,
) {
    let pages = Arc::new(MemberPages { front_ends, disk });
    ottla_common::http::monitoring::serve(listener, pages, access, shutdown).await;
}
