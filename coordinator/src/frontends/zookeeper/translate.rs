//! Translates ZooKeeper's requests into the coordinator's own.

use ottla_common::coordination::protocol::{
    self, CoordinationError, CreateMode, Op, Request as Common,
};
use ottla_common::types::Zxid;

use super::jute::{JuteError, Reader};
use super::messages::{self, MultiRequest, Request, RequestHeader, error_code};
use crate::requests::{ClientRequest, Reconfiguration, WatchesToSet};
use crate::watches::WatchKind;

/// How to answer a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Expected {
    pub xid: i32,
    pub op: i32,
    /// When the request was read, in milliseconds of a monotonic clock.
    pub received_ms: u64,
    /// What follows the reply's header.
    pub shape: Shape,
}

/// The record after the header of a successful reply.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    Empty,
    /// Empty, and the header has no zxid.
    Auth,
    /// An error code of 0.
    Zero,
    /// The path of the created node.
    Path,
    /// The path and the stat of the created node.
    PathAndStat,
    /// The path in the request.
    SamePath(String),
    /// The stat of a changed node.
    Stat,
    /// The stat of a node that may not exist.
    ExistingStat,
    /// Data and stat.
    Data,
    /// Data and stat of the node that lists the members.
    Config,
    Children,
    /// The children and the node's stat.
    ChildrenAndStat,
    /// The ACL and the node's stat.
    Acl,
    Ephemerals,
    Count,
    Identities,
    /// A SASL token, and the header has no zxid.
    Token,
    /// The results of these operations.
    Multi(Vec<Shape>),
    /// The results of these reads.
    ReadMany(Vec<Shape>),
    /// This error code, whatever the actual error is.
    Refused(i32),
}

impl Shape {
    /// Whether this is the result of reading a node.
    pub(crate) fn is_of_a_node(&self) -> bool {
        matches!(
            self,
            Self::ExistingStat
                | Self::Data
                | Self::Children
                | Self::ChildrenAndStat
                | Self::Acl
                | Self::Count
        )
    }
}

/// Parses a request. Fails only if the header is malformed: then the connection is unusable.
pub(crate) fn request(
    message: &[u8],
    received_ms: u64,
) -> Result<(Expected, ClientRequest), JuteError> {
    let mut reader = Reader::new(message);
    let RequestHeader { xid, op } = reader.read()?;
    let (shape, request) = match Request::decode(op, &mut reader) {
        Ok(Some(request)) => translate(request),
        Ok(None) => refused(error_code::UNIMPLEMENTED),
        Err(error) => {
            tracing::debug!(op, %error, "request cannot be read");
            refused(error_code::MARSHALLING_ERROR)
        }
    };
    Ok((Expected { xid, op, received_ms, shape }, request))
}

/// A request that gets this error code, in order with other replies. The error in the
/// `ClientRequest` is a placeholder: the shape decides what is sent.
fn refused(code: i32) -> (Shape, ClientRequest) {
    (Shape::Refused(code), ClientRequest::Refused(CoordinationError::Unimplemented))
}

fn translate(request: Request) -> (Shape, ClientRequest) {
    let (linearizable, common) = (false, ClientRequest::Common);
    match request {
        Request::Create(_)
        | Request::Create2(_)
        | Request::CreateContainer(_)
        | Request::CreateTtl(_)
        | Request::Delete(_)
        | Request::SetData(_) => match write(request) {
            Ok((shape, op)) => (shape, common(Common::Write(op))),
            Err(code) => refused(code),
        },
        Request::SetAcl(request) => {
            let op = Op::SetAcl {
                path: request.path,
                acl: acl(request.acl),
                version: version(request.version),
            };
            (Shape::Stat, common(Common::Write(op)))
        }
        Request::Multi(request) => multi(request),
        Request::MultiRead(request) => read_many(request),
        Request::GetData(_) | Request::GetChildren(_) => match read(request) {
            Some((shape, request)) => (shape, common(request)),
            None => refused(error_code::UNIMPLEMENTED),
        },
        Request::Exists(request) => {
            let (path, watch) = (request.path, request.watch);
            if path.contains('\0') {
                return refused(error_code::BAD_ARGUMENTS);
            }
            (Shape::ExistingStat, common(Common::Exists { path, watch, linearizable }))
        }
        Request::GetChildren2(request) => {
            let (path, watch) = (request.path, request.watch);
            (Shape::ChildrenAndStat, common(Common::GetChildren { path, watch, linearizable }))
        }
        Request::GetAcl(request) => (Shape::Acl, common(Common::GetAcl { path: request.path })),
        Request::Sync(request) => (Shape::SamePath(request.path), common(Common::Sync)),
        Request::Ping => (Shape::Empty, common(Common::Ping)),
        Request::CloseSession => (Shape::Empty, common(Common::CloseSession)),
        Request::Auth(request) => {
            let credential = request.auth.unwrap_or_default();
            (Shape::Auth, common(Common::Auth { scheme: request.scheme, credential }))
        }
        Request::GetEphemerals(request) => {
            (Shape::Ephemerals, ClientRequest::EphemeralsFrom { prefix: request.path })
        }
        Request::GetAllChildrenNumber(request) => {
            (Shape::Count, ClientRequest::DescendantCount { path: request.path })
        }
        Request::WhoAmI => (Shape::Identities, ClientRequest::WhoAmI),
        // Only ZooKeeper's servers send the first, and the second is only allowed in a multi.
        Request::DeleteContainer(_) | Request::Check(_) => refused(error_code::UNIMPLEMENTED),
        Request::Reconfig(request) => {
            let wanted = Reconfiguration {
                joining: request.joining_servers,
                leaving: request.leaving_servers,
                new_members: request.new_members,
                from_version: (request.cur_config_id != -1).then_some(request.cur_config_id),
            };
            (Shape::Config, ClientRequest::Reconfigure(Box::new(wanted)))
        }
        Request::Sasl(request) => {
            (Shape::Token, ClientRequest::Sasl(request.token.unwrap_or_default()))
        }
        Request::SetWatches(_)
        | Request::SetWatches2(_)
        | Request::AddWatch(_)
        | Request::CheckWatches(_)
        | Request::RemoveWatches(_) => watching(request),
    }
}

/// Translates the requests about watches.
fn watching(request: Request) -> (Shape, ClientRequest) {
    match request {
        Request::SetWatches(request) => {
            let watches = WatchesToSet {
                seen: Zxid(request.relative_zxid),
                data: request.data_watches,
                absent: request.exist_watches,
                children: request.child_watches,
                ..WatchesToSet::default()
            };
            (Shape::Empty, ClientRequest::SetWatches(Box::new(watches)))
        }
        Request::SetWatches2(request) => {
            let watches = WatchesToSet {
                seen: Zxid(request.relative_zxid),
                data: request.data_watches,
                absent: request.exist_watches,
                children: request.child_watches,
                persistent: request.persistent_watches,
                recursive: request.persistent_recursive_watches,
            };
            (Shape::Empty, ClientRequest::SetWatches(Box::new(watches)))
        }
        Request::AddWatch(request) => match request.mode {
            mode @ (0 | 1) => {
                (Shape::Zero, ClientRequest::AddWatch { path: request.path, recursive: mode == 1 })
            }
            _ => refused(error_code::MARSHALLING_ERROR),
        },
        Request::CheckWatches(request) => match watch_kinds(request.kind) {
            Some(kinds) => {
                (Shape::Empty, ClientRequest::CheckWatches { path: request.path, kinds })
            }
            None => refused(error_code::MARSHALLING_ERROR),
        },
        Request::RemoveWatches(request) => match watch_kinds(request.kind) {
            Some(kinds) => {
                (Shape::Empty, ClientRequest::RemoveWatches { path: request.path, kinds })
            }
            None => refused(error_code::MARSHALLING_ERROR),
        },
        _ => refused(error_code::UNIMPLEMENTED),
    }
}

/// The kinds of watches for ZooKeeper's watcher type.
fn watch_kinds(kind: i32) -> Option<&'static [WatchKind]> {
    Some(match kind {
        1 => &[WatchKind::Child],
        2 => &[WatchKind::Data],
        3 => &WatchKind::ALL,
        4 => &[WatchKind::Persistent],
        5 => &[WatchKind::Recursive],
        _ => return None,
    })
}

/// Translates an operation that is allowed in a multi. The error is the code for the client.
fn write(request: Request) -> Result<(Shape, Op), i32> {
    let op = match request {
        Request::Create(request) => {
            return Ok((Shape::Path, create(request, Mode::Plain)?));
        }
        Request::Create2(request) => {
            return Ok((Shape::PathAndStat, create(request, Mode::Plain)?));
        }
        Request::CreateContainer(request) => {
            return Ok((Shape::PathAndStat, create(request, Mode::Container)?));
        }
        Request::CreateTtl(request) => {
            let messages::CreateTtlRequest { path, data, acl, flags, ttl } = request;
            let request = messages::CreateRequest { path, data, acl, flags };
            return Ok((Shape::PathAndStat, create(request, Mode::Ttl(ttl))?));
        }
        Request::Delete(request) => {
            let op = Op::Delete { path: request.path, version: version(request.version) };
            return Ok((Shape::Empty, op));
        }
        Request::SetData(messages::SetDataRequest { path, data, version: asked }) => {
            let version = version(asked);
            match data {
                Some(data) => Op::SetData { path, data, version },
                None => Op::ClearData { path, version },
            }
        }
        Request::Check(request) => {
            let (path, version) = (request.path, version(request.version));
            return Ok((Shape::Empty, Op::Check { path, version, czxid: None }));
        }
        _ => return Err(error_code::UNIMPLEMENTED),
    };
    Ok((Shape::Stat, op))
}

/// Which of the create requests it is.
#[derive(Clone, Copy)]
enum Mode {
    Plain,
    Container,
    Ttl(i64),
}

fn create(request: messages::CreateRequest, asked: Mode) -> Result<Op, i32> {
    let ttl = || match asked {
        Mode::Ttl(ttl) => u64::try_from(ttl).map_err(|_| error_code::BAD_ARGUMENTS),
        Mode::Plain | Mode::Container => Err(error_code::BAD_ARGUMENTS),
    };
    // A TTL is valid only with the flags 5 and 6.
    if request.flags <= 4 && ttl().is_ok() {
        return Err(error_code::BAD_ARGUMENTS);
    }
    let mode = match request.flags {
        0 => CreateMode::Persistent,
        1 => CreateMode::Ephemeral,
        2 => CreateMode::PersistentSequential,
        3 => CreateMode::EphemeralSequential,
        4 => CreateMode::Container,
        5 => CreateMode::PersistentWithTtl { ttl_ms: ttl()? },
        6 => CreateMode::PersistentSequentialWithTtl { ttl_ms: ttl()? },
        _ => return Err(error_code::BAD_ARGUMENTS),
    };
    let (path, acl) = (request.path, acl(request.acl));
    Ok(match request.data {
        Some(data) => Op::Create { path, data, mode, acl },
        None => Op::CreateWithoutData { path, mode, acl },
    })
}

/// Translates a read that is allowed in a `multiRead`.
fn read(request: Request) -> Option<(Shape, Common)> {
    let linearizable = false;
    match request {
        Request::GetData(request) => {
            let (path, watch) = (request.path, request.watch);
            Some((Shape::Data, Common::Get { path, watch, linearizable }))
        }
        Request::GetChildren(request) => {
            let (path, watch) = (request.path, request.watch);
            Some((Shape::Children, Common::GetChildren { path, watch, linearizable }))
        }
        _ => None,
    }
}

fn multi(request: MultiRequest) -> (Shape, ClientRequest) {
    let mut shapes = Vec::with_capacity(request.ops.len());
    let mut ops = Vec::with_capacity(request.ops.len());
    for request in request.ops {
        let (shape, op) = match write(request) {
            Ok(op) => op,
            Err(error_code::UNIMPLEMENTED) => return refused(error_code::MARSHALLING_ERROR),
            // An earlier operation may fail for another reason. This one fails in its turn, because
            // of its empty path.
            Err(code) => {
                let (path, version, czxid) = (String::new(), None, None);
                (Shape::Refused(code), Op::Check { path, version, czxid })
            }
        };
        shapes.push(shape);
        ops.push(op);
    }
    (Shape::Multi(shapes), ClientRequest::Common(Common::Multi(ops)))
}

fn read_many(request: MultiRequest) -> (Shape, ClientRequest) {
    let unwatched = |mut request| {
        // As in ZooKeeper, a `multiRead` sets no watches.
        if let Request::GetData(asked) | Request::GetChildren(asked) = &mut request {
            asked.watch = false;
        }
        read(request)
    };
    match request.ops.into_iter().map(unwatched).collect::<Option<Vec<_>>>() {
        Some(reads) => {
            let (shapes, reads) = reads.into_iter().unzip();
            (Shape::ReadMany(shapes), ClientRequest::ReadMany(reads))
        }
        None => refused(error_code::MARSHALLING_ERROR),
    }
}

fn version(version: i32) -> Option<i32> {
    (version != -1).then_some(version)
}

fn acl(acl: Vec<messages::Acl>) -> Vec<protocol::Acl> {
    let entry = |messages::Acl { perms, id }| protocol::Acl {
        permissions: i32::cast_unsigned(perms),
        scheme: id.scheme,
        id: id.id,
    };
    acl.into_iter().map(entry).collect()
}
