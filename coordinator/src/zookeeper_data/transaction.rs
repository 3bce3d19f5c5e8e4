//! Decodes the transactions in ZooKeeper's logs, which [`super::take_over`] replays to start a
//! member from the files of a ZooKeeper server. They contain the result of a change, not the
//! request: the name of a sequential node already has its number.

use ottla_common::coordination::protocol::Acl;

use crate::frontends::zookeeper::jute::{JuteError, Reader, records};
use crate::frontends::zookeeper::messages;

/// ZooKeeper's types of transactions.
mod kind {
    pub(crate) const CREATE: i32 = 1;
    pub(crate) const DELETE: i32 = 2;
    pub(crate) const SET_DATA: i32 = 5;
    pub(crate) const SET_ACL: i32 = 7;
    pub(crate) const CHECK: i32 = 13;
    pub(crate) const MULTI: i32 = 14;
    pub(crate) const CREATE2: i32 = 15;
    pub(crate) const RECONFIG: i32 = 16;
    pub(crate) const CREATE_CONTAINER: i32 = 19;
    pub(crate) const DELETE_CONTAINER: i32 = 20;
    pub(crate) const CREATE_TTL: i32 = 21;
    pub(crate) const ERROR: i32 = -1;
    pub(crate) const CREATE_SESSION: i32 = -10;
    pub(crate) const CLOSE_SESSION: i32 = -11;
}

/// Newer versions append a digest of the tree, which is not checked.
const DIGEST_SIZE: usize = 12;

records! {
    /// Precedes each transaction.
    Header {
        client_id: i64,
        cxid: i32,
        zxid: i64,
        time: i64,
        kind: i32,
    }
}

#[derive(Debug, PartialEq)]
pub(crate) struct Transaction {
    pub zxid: i64,
    /// Time of the transaction, in milliseconds since 1970.
    pub time_ms: i64,
    /// The session that sent the request.
    pub session_id: i64,
    /// The changes, in order.
    pub changes: Vec<LoggedChange>,
}

/// One change of the state.
#[derive(Debug, PartialEq)]
pub(crate) enum LoggedChange {
    Create(Created),
    Delete(String),
    SetData {
        path: String,
        data: Option<Vec<u8>>,
        version: i32,
    },
    SetAcl {
        path: String,
        acl: Vec<Acl>,
        version: i32,
    },
    OpenSession {
        timeout_ms: i32,
    },
    /// With the session's ephemeral nodes, if this version of ZooKeeper lists them.
    CloseSession(Vec<String>),
}

/// A created node.
#[derive(Debug, PartialEq)]
pub(crate) struct Created {
    pub path: String,
    pub data: Option<Vec<u8>>,
    pub acl: Vec<Acl>,
    /// ZooKeeper's `ephemeralOwner`.
    pub owner: i64,
    /// The number of children that the parent has ever had, including this one; -1 if this version
    /// does not record it.
    pub siblings_created: i32,
}

impl Transaction {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, JuteError> {
        let mut reader = Reader::new(bytes);
        let header: Header = reader.read()?;
        let session_id = header.client_id;
        let mut changes = Vec::new();
        if header.kind == kind::MULTI {
            let parts = parts(&mut reader)?;
            // If one part failed, none was applied.
            if parts.iter().all(|part| part.kind != kind::ERROR) {
                for part in parts {
                    changes.extend(change(part.kind, session_id, &mut Reader::new(part.content))?);
                }
            }
        } else {
            changes.extend(change(header.kind, session_id, &mut reader)?);
        }
        Ok(Self { zxid: header.zxid, time_ms: header.time, session_id, changes })
    }
}

struct Part<'a> {
    kind: i32,
    content: &'a [u8],
}

fn parts<'a>(reader: &mut Reader<'a>) -> Result<Vec<Part<'a>>, JuteError> {
    let count: i32 = reader.read()?;
    let part = |_| Ok(Part { kind: reader.read()?, content: reader.slice()?.unwrap_or_default() });
    (0..count).map(part).collect()
}

fn change(
    kind: i32,
    session_id: i64,
    reader: &mut Reader<'_>,
) -> Result<Option<LoggedChange>, JuteError> {
    Ok(Some(match kind {
        kind::CREATE | kind::CREATE2 | kind::CREATE_CONTAINER | kind::CREATE_TTL => {
            LoggedChange::Create(created(kind, session_id, reader)?)
        }
        kind::DELETE | kind::DELETE_CONTAINER => LoggedChange::Delete(reader.read()?),
        kind::SET_DATA | kind::RECONFIG => LoggedChange::SetData {
            path: reader.read()?,
            data: reader.read()?,
            version: reader.read()?,
        },
        kind::SET_ACL => {
            let (path, acl) = (reader.read()?, acl_of(reader.read()?));
            LoggedChange::SetAcl { path, acl, version: reader.read()? }
        }
        kind::CREATE_SESSION => LoggedChange::OpenSession { timeout_ms: reader.read()? },
        kind::CLOSE_SESSION => LoggedChange::CloseSession(paths_to_delete(*reader)),
        kind::CHECK | kind::ERROR => return Ok(None),
        type_code => return Err(JuteError::Type { type_code }),
    }))
}

fn created(kind: i32, session_id: i64, reader: &mut Reader<'_>) -> Result<Created, JuteError> {
    let (path, data, acl) = (reader.read()?, reader.read()?, acl_of(reader.read()?));
    let is_ephemeral = matches!(kind, kind::CREATE | kind::CREATE2) && reader.read()?;
    // Versions before 3.4 end here.
    let siblings_created = if reader.left().is_empty() { -1 } else { reader.read()? };
    // ZooKeeper marks containers and nodes with a TTL by special owners; the low bits of the latter
    // hold the TTL.
    let owner = match kind {
        kind::CREATE_CONTAINER => i64::MIN,
        kind::CREATE_TTL => (0xff << 56) | reader.read::<i64>()?,
        _ if is_ephemeral => session_id,
        _ => 0,
    };
    Ok(Created { path, data, acl, owner, siblings_created })
}

/// The ephemeral nodes that are deleted with a session. Versions before 3.6 do not list them.
/// Whether the bytes are a list or a digest shows only in their length.
fn paths_to_delete(mut reader: Reader<'_>) -> Vec<String> {
    match reader.read() {
        Ok(paths) if [0, DIGEST_SIZE].contains(&reader.left().len()) => paths,
        _ => Vec::new(),
    }
}

fn acl_of(entries: Vec<messages::Acl>) -> Vec<Acl> {
    let entries = entries.into_iter().map(|entry| Acl {
        permissions: entry.perms.cast_unsigned(),
        scheme: entry.id.scheme,
        id: entry.id.id,
    });
    entries.collect()
}
