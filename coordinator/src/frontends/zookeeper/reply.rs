//! Encodes replies and events for ZooKeeper's clients, directly from the nodes of the tree.

use bytes::{BufMut, BytesMut};
use ottla_common::coordination::protocol::{
    Acl, CoordinationError, OpResult, WatchEvent, WatchEventKind,
};
use ottla_common::types::Zxid;

use super::jute::{Jute, put_length, put_message, put_slice};
use super::messages::{
    ReplyHeader, Stat, error_code, opcode, put_multi_end, put_multi_error, put_multi_header, xid,
};
use super::translate::{Expected, Shape};
use crate::limits::MULTI_READ_SIZE_MAX;
use crate::tree::{Identity, Node, acl};
use crate::watches::Answer;

/// The connection state in events: connected.
const SYNC_CONNECTED: i32 = 3;

/// Appends the reply to a request.
pub(crate) fn put_reply(
    expected: &Expected,
    zxid: Zxid,
    result: Result<Answer, CoordinationError>,
    out: &mut BytesMut,
) {
    let Expected { xid, shape, .. } = expected;
    // As in ZooKeeper, replies to auth and SASL requests carry no zxid.
    let zxid = if matches!(shape, Shape::Auth | Shape::Token) { 0 } else { zxid.0 };
    put_message(out, |out| match (shape, result) {
        (Shape::Refused(code), _) => ReplyHeader { xid: *xid, zxid, err: *code }.encode(out),
        (Shape::Multi(shapes), Err(CoordinationError::MultiFailed { index, error })) => {
            ReplyHeader { xid: *xid, zxid, err: 0 }.encode(out);
            put_failed_multi(shapes, index, &error, out);
        }
        (_, Ok(Answer::Exists(None))) => {
            ReplyHeader { xid: *xid, zxid, err: error_code::NO_NODE }.encode(out);
        }
        (shape, Err(error)) => {
            ReplyHeader { xid: *xid, zxid, err: code_of(shape, &error) }.encode(out);
        }
        (shape, Ok(answer)) => {
            ReplyHeader { xid: *xid, zxid, err: error_code::OK }.encode(out);
            put_answer(shape, answer, out);
        }
    });
}

pub(crate) fn put_event(event: &WatchEvent, out: &mut BytesMut) {
    put_message(out, |out| {
        ReplyHeader { xid: xid::WATCH_EVENT, zxid: event.zxid.0, err: 0 }.encode(out);
        let kind = match event.kind {
            WatchEventKind::NodeCreated => 1,
            WatchEventKind::NodeDeleted => 2,
            WatchEventKind::NodeDataChanged => 3,
            WatchEventKind::NodeChildrenChanged => 4,
        };
        out.put_i32(kind);
        out.put_i32(SYNC_CONNECTED);
        put_slice(event.path.as_bytes(), out);
    });
}

fn put_answer(shape: &Shape, answer: Answer, out: &mut BytesMut) {
    match (shape, answer) {
        (Shape::Zero, _) => out.put_i32(0),
        (Shape::SamePath(path), _) => put_slice(path.as_bytes(), out),
        (shape, Answer::Written(result)) => put_result(shape, &result, out),
        (Shape::Multi(shapes), Answer::Multi(results)) => {
            for (shape, result) in shapes.iter().zip(&results) {
                put_multi_header(op_of(shape, result), out);
                put_result(shape, result, out);
            }
            put_multi_end(out);
        }
        (Shape::ReadMany(shapes), Answer::Many(answers)) => {
            let start = out.len();
            for (shape, answer) in shapes.iter().zip(answers) {
                match answer {
                    Ok(_) if out.len() - start >= MULTI_READ_SIZE_MAX => {
                        put_multi_error(error_code::SYSTEM_ERROR, out);
                    }
                    Ok(answer) => {
                        put_multi_header(read_op(shape), out);
                        put_answer(shape, answer, out);
                    }
                    Err(error) => put_multi_error(code_of(shape, &error), out),
                }
            }
            put_multi_end(out);
        }
        (_, Answer::Data(node)) => {
            match node.data_if_any() {
                Some(data) => put_slice(data, out),
                None => out.put_i32(-1),
            }
            Stat::from(node.stat()).encode(out);
        }
        (_, Answer::Exists(Some(stat))) => Stat::from(stat).encode(out),
        (shape, Answer::Children(node)) => {
            put_names(&node, out);
            if *shape == Shape::ChildrenAndStat {
                Stat::from(node.stat()).encode(out);
            }
        }
        (_, Answer::Acl(acl, stat)) => {
            put_acl(&acl, out);
            Stat::from(stat).encode(out);
        }
        (_, Answer::Ephemerals(paths)) => paths.encode(out),
        (_, Answer::Token(token)) => put_slice(&token, out),
        (Shape::Token, Answer::Done) => out.put_i32(-1),
        (_, Answer::Count(count)) => out.put_i32(i32::try_from(count).unwrap_or(i32::MAX)),
        (_, Answer::Identities(identities)) => put_identities(&identities, out),
        _ => {}
    }
}

/// Appends the result of one write.
fn put_result(shape: &Shape, result: &OpResult, out: &mut BytesMut) {
    match result {
        OpResult::Created { path, stat } => {
            put_slice(path.as_bytes(), out);
            if *shape == Shape::PathAndStat {
                Stat::from(*stat).encode(out);
            }
        }
        OpResult::Set { stat } => Stat::from(*stat).encode(out),
        OpResult::Deleted | OpResult::Checked => {}
    }
}

/// The opcode for a result in the reply to a multi.
fn op_of(shape: &Shape, result: &OpResult) -> i32 {
    match result {
        OpResult::Created { .. } if *shape == Shape::PathAndStat => opcode::CREATE2,
        OpResult::Created { .. } => opcode::CREATE,
        OpResult::Set { .. } => opcode::SET_DATA,
        OpResult::Deleted => opcode::DELETE,
        OpResult::Checked => opcode::CHECK,
    }
}

fn read_op(shape: &Shape) -> i32 {
    if *shape == Shape::Data { opcode::GET_DATA } else { opcode::GET_CHILDREN }
}

/// Appends the results of a multi that failed: no error for the operations before the failure, and
/// for those after it, that they were not tried.
fn put_failed_multi(
    shapes: &[Shape],
    failed: usize,
    error: &CoordinationError,
    out: &mut BytesMut,
) {
    for (index, shape) in shapes.iter().enumerate() {
        put_multi_error(
            match (index.cmp(&failed), shape) {
                (std::cmp::Ordering::Less, _) => error_code::OK,
                (std::cmp::Ordering::Equal, Shape::Refused(code)) => *code,
                (std::cmp::Ordering::Equal, _) => code(error),
                (std::cmp::Ordering::Greater, _) => error_code::RUNTIME_INCONSISTENCY,
            },
            out,
        );
    }
    put_multi_end(out);
}

fn put_names(node: &Node, out: &mut BytesMut) {
    put_length(node.children.len(), out);
    node.children.each_name(&mut |name| put_slice(name.as_bytes(), out));
}

fn put_acl(acl: &[Acl], out: &mut BytesMut) {
    put_length(acl.len(), out);
    for entry in acl {
        out.put_i32(entry.permissions.cast_signed());
        put_slice(entry.scheme.as_bytes(), out);
        put_slice(entry.id.as_bytes(), out);
    }
}

/// Appends the identities of a connection, without password hashes.
fn put_identities(identities: &[Identity], out: &mut BytesMut) {
    let shown = || identities.iter().filter(|identity| identity.scheme != acl::SUPER);
    put_length(shown().count(), out);
    for Identity { scheme, id } in shown() {
        let user = match id.split_once(':') {
            Some((user, _)) if scheme == "digest" => user,
            _ => id,
        };
        put_slice(scheme.as_bytes(), out);
        put_slice(user.as_bytes(), out);
    }
}

/// ZooKeeper's code for an error, depending on the request.
fn code_of(shape: &Shape, error: &CoordinationError) -> i32 {
    match error {
        // ZooKeeper does not validate the path in a read.
        CoordinationError::BadArguments { .. } if shape.is_of_a_node() => error_code::NO_NODE,
        error => code(error),
    }
}

/// ZooKeeper's code for an error.
pub(crate) fn code(error: &CoordinationError) -> i32 {
    match error {
        CoordinationError::NoNode { .. } => error_code::NO_NODE,
        CoordinationError::NodeExists { .. } => error_code::NODE_EXISTS,
        CoordinationError::BadVersion { .. } => error_code::BAD_VERSION,
        CoordinationError::NotEmpty { .. } => error_code::NOT_EMPTY,
        CoordinationError::NoChildrenForEphemerals { .. } => error_code::NO_CHILDREN_FOR_EPHEMERALS,
        CoordinationError::NoAuth { .. } => error_code::NO_AUTH,
        CoordinationError::NoWatch { .. } => error_code::NO_WATCHER,
        CoordinationError::InvalidAcl => error_code::INVALID_ACL,
        CoordinationError::BadArguments { .. } => error_code::BAD_ARGUMENTS,
        CoordinationError::MultiFailed { error, .. } => code(error),
        CoordinationError::QuotaExceeded { .. } => error_code::QUOTA_EXCEEDED,
        CoordinationError::SessionExpired => error_code::SESSION_EXPIRED,
        CoordinationError::SessionMoved => error_code::SESSION_MOVED,
        CoordinationError::AuthFailed => error_code::AUTH_FAILED,
        CoordinationError::ReadOnly => error_code::NOT_READ_ONLY,
        CoordinationError::ReconfigDisabled => error_code::RECONFIG_DISABLED,
        CoordinationError::ReconfigInProgress => error_code::RECONFIG_IN_PROGRESS,
        CoordinationError::NewConfigNoQuorum => error_code::NEW_CONFIG_NO_QUORUM,
        CoordinationError::SaslRequired => error_code::SESSION_CLOSED_REQUIRE_SASL_AUTH,
        CoordinationError::Unimplemented => error_code::UNIMPLEMENTED,
        CoordinationError::MemberBehind | CoordinationError::Unavailable => {
            error_code::CONNECTION_LOSS
        }
        CoordinationError::LimitReached { .. } | CoordinationError::UnsupportedVersion => {
            error_code::SYSTEM_ERROR
        }
    }
}
