//! The requests of a connection: those that both protocols have, and those that only ZooKeeper's
//! has.

use ottla_common::coordination::protocol::{CoordinationError, Request};
use ottla_common::types::Zxid;

use super::reconfig::Reconfiguration;
use crate::metrics::RequestKind;
use crate::watches::WatchKind;

/// A request of either protocol.
#[derive(Debug)]
pub enum ClientRequest {
    /// A request that the native protocol has too.
    Common(Request),
    /// An invalid request, which gets its error in order, like any other reply.
    Refused(CoordinationError),
    /// Several reads (of data or children), each with its own result.
    ReadMany(Vec<Request>),
    /// Adds a persistent watch. The node need not exist, nor be readable: clients that may not read
    /// it get no events.
    AddWatch {
        path: String,
        /// Whether to watch all nodes below as well.
        recursive: bool,
    },
    /// Restores the watches that a client had on its previous connection.
    SetWatches(Box<WatchesToSet>),
    /// Fails unless the connection has a watch of one of these kinds on the path.
    CheckWatches {
        path: String,
        /// One of these is enough.
        kinds: &'static [WatchKind],
    },
    /// Removes the connection's watches of these kinds on the path. Fails if there are none.
    RemoveWatches {
        path: String,
        /// All of these are removed.
        kinds: &'static [WatchKind],
    },
    DescendantCount {
        /// Counts all nodes below this one.
        path: String,
    },
    EphemeralsFrom {
        /// Lists the session's ephemeral nodes whose paths start with this, even if it ends within
        /// a name.
        prefix: String,
    },
    /// A ping that is answered only when the session is certain to be alive.
    ConfirmedPing,
    /// Lists the identities that the connection has proved.
    WhoAmI,
    /// Changes the ensemble's members. The reply lists the new ones.
    Reconfigure(Box<Reconfiguration>),
    /// The client's token in an exchange of SASL.
    Sasl(Vec<u8>),
}

/// The watches of a client's previous connection, and what the client had seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchesToSet {
    /// The highest zxid that the client has seen. If a node changed later, its watch fires
    /// immediately.
    pub seen: Zxid,
    /// Data watches, on nodes that existed.
    pub data: Vec<String>,
    /// Watches on nodes that did not exist.
    pub absent: Vec<String>,
    /// Child watches.
    pub children: Vec<String>,
    /// Persistent watches.
    pub persistent: Vec<String>,
    /// Persistent recursive watches.
    pub recursive: Vec<String>,
}

impl ClientRequest {
    /// The kind that metrics count it as.
    pub fn kind(&self) -> RequestKind {
        match self {
            Self::Common(request) => RequestKind::of(request),
            Self::ReadMany(_) => RequestKind::Multi,
            Self::AddWatch { .. }
            | Self::SetWatches(_)
            | Self::CheckWatches { .. }
            | Self::RemoveWatches { .. } => RequestKind::Watch,
            _ => RequestKind::OtherRead,
        }
    }

    /// Whether it is written to the log.
    pub fn is_write(&self) -> bool {
        matches!(self, Self::Common(Request::Write(_) | Request::Multi(_) | Request::CloseSession))
    }

    /// Whether a client may send it before the authentication that is required of it.
    pub(crate) fn is_for_all(&self) -> bool {
        matches!(self, Self::Sasl(_) | Self::Common(Request::Auth { .. } | Request::CloseSession))
    }

    /// Whether this member must first apply everything that was committed before the request.
    pub(crate) fn needs_barrier(&self) -> bool {
        match self {
            Self::Common(
                Request::Get { linearizable, .. }
                | Request::Exists { linearizable, .. }
                | Request::GetChildren { linearizable, .. },
            ) => *linearizable,
            Self::Common(Request::Sync) => true,
            _ => false,
        }
    }
}
